"""One sender's messages stay in order while the stream is scaled from one replica to three."""

import asyncio
from pathlib import Path

import pytest

from tests.support.clients import tail
from tests.support.cluster import open_cluster
from tests.support.internals import context_of
from unibus import PublishFuture

pytestmark = pytest.mark.slow


async def test_order_is_kept_while_scaling_to_three_replicas(tmp_path: Path) -> None:
    async with open_cluster(tmp_path / "cluster") as nodes:
        for node in nodes.nodes:
            node.env["UNIBUS_KV_REPLICAS"] = "1"
        await nodes.start()
        await nodes.bootstrap()
        async with nodes.connect_as("ada") as ada:
            room = await ada.create_room("ops")
            await room.send("start")

            async def scale() -> None:
                await context_of(ada).api.set_replicas(3)
                await nodes.wait_for(lambda health: health["status"] == "ok" and health["cluster"]["ha"])

            sent: list[PublishFuture] = []
            async with asyncio.TaskGroup() as tasks:
                scaling = tasks.create_task(scale())
                while not scaling.done():
                    sent.append(room.send_nowait(str(len(sent))))
                    await asyncio.sleep(0.001)
            positions = [await message for message in sent]
            assert positions == sorted(set(positions))
            async with tail(room) as reader:
                assert await reader.wait_for(len(sent) + 1) == ["start", *map(str, range(len(sent)))]
                assert reader.rejected == []
