"""A cluster of three nodes survives the loss of one, and its clients move to another by themselves."""

from pathlib import Path

import pytest

from tests.support.clients import tail
from tests.support.cluster import open_cluster


@pytest.mark.timeout(300)
async def test_conversation_continues_after_the_leader_dies(tmp_path: Path) -> None:
    async with open_cluster(tmp_path) as cluster:
        await cluster.start()
        await cluster.bootstrap("bob")
        leader = await cluster.leader("messages")
        survivors = cluster.others(leader.name)

        async with cluster.connect_as("ada", leader.name) as ada, cluster.connect_as("bob", leader.name) as bob:
            room = await ada.create_room("ops")
            await room.add("bob")
            async with tail(await bob.room("ops")) as reader:
                await room.send("before")
                await reader.wait_for(1)

                await leader.kill()

                await room.send("after")
                assert await reader.wait_for(2) == ["before", "after"]

            # The survivors report the loss. They are a majority, so they still accept changes.
            await cluster.wait_for(lambda health: health["status"] == "degraded", survivors)
            await cluster.wait_for(lambda health: health["store"]["quorum"], survivors)
            await ada.create_room("postmortem")
            assert [message.text for message in await room.history()] == ["before", "after"]
