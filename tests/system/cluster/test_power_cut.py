"""All nodes lose power in a cluster's first minutes, which leaves zeros behind their streams and Raft logs."""

import asyncio
from pathlib import Path

import pytest

from tests.support.cluster import Cluster, open_cluster
from tests.support.disk_damage import extend_last_blocks
from tests.support.polling import eventually

pytestmark = pytest.mark.slow


async def send(cluster: Cluster, numbers: range) -> None:
    async with cluster.connect_as("ada") as ada:
        room = await ada.room("ops")
        for number in numbers:
            await room.send(str(number))


async def kill_all(cluster: Cluster) -> None:
    await asyncio.gather(*(node.kill() for node in cluster.nodes))


async def test_no_acknowledged_message_is_lost(tmp_path: Path) -> None:
    async with open_cluster(tmp_path / "cluster") as cluster:
        await cluster.start()
        await asyncio.gather(*(node.stop() for node in cluster.nodes))  # saves the empty indexes
        await cluster.start()
        await eventually(cluster.token_path("n1").exists)
        await cluster.bootstrap()
        async with cluster.connect_as("ada") as ada:
            await ada.create_room("ops")
        await send(cluster, range(25))
        await kill_all(cluster)
        for node in cluster.nodes:
            extend_last_blocks(node.data_dir)

        await cluster.start()
        await send(cluster, range(25, 45))
        await kill_all(cluster)

        await cluster.start()
        async with cluster.connect_as("ada") as ada:
            room = await ada.room("ops")
            assert [int(message.text) async for message in room.messages("start", follow=False)] == list(range(45))
