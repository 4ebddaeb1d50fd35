"""A deleted frame is erased on every replica."""

import asyncio
from pathlib import Path

import pytest

from tests.support.cluster import TIMEOUT, Cluster, open_cluster
from tests.support.stored_frames import files_containing
from unibus.model.subjects import STREAM


def copies(cluster: Cluster, frame: bytes) -> list[Path]:
    return [path for node in cluster.nodes for path in files_containing(node.data_dir, frame)]


@pytest.mark.timeout(180)
async def test_every_replica_erases_the_frame(tmp_path: Path) -> None:
    async with open_cluster(tmp_path) as cluster:
        await cluster.start()
        await cluster.bootstrap()
        async with cluster.connect_as("ada") as ada:
            room = await ada.create_room("ops")
            await room.send("kept")
            (message,) = await room.frame_messages(await room.send("secret"))
            # Members never see a frame's bytes, but the last one ends the stream's block, before an 8-byte checksum.
            leader = await cluster.leader("messages")
            (block,) = leader.data_dir.glob(f"**/streams/{STREAM}/msgs/*.blk")
            frame = block.read_bytes()[:-8]
            async with asyncio.timeout(TIMEOUT):
                while sum(STREAM in path.parts for path in copies(cluster, frame)) < 3:  # noqa: ASYNC110 - no event
                    await asyncio.sleep(0.1)
                await message.delete()
                while any(STREAM in path.parts for path in copies(cluster, frame)):  # noqa: ASYNC110 - no event
                    await asyncio.sleep(0.1)
            assert [message.text for message in await room.history()] == ["kept"]
            await cluster.wait_healthy()
