"""One sender's messages stay in order while the stream is scaled from one replica to three."""

import asyncio
from pathlib import Path

import pytest

from tests.support.cluster import cluster
from tests.support.internals import context_of
from tests.support.people import tail
from unibus import PublishFuture

pytestmark = pytest.mark.slow


async def test_order_is_kept_while_scaling_to_three_replicas(tmp_path: Path) -> None:
    async with cluster(tmp_path / "cluster") as nodes:
        for node in nodes.nodes:
            node.variables["UNIBUS_KV_REPLICAS"] = "1"
        await nodes.start()
        await nodes.found()
        async with nodes.enter("ada") as ada:
            room = await ada.create_room("ops")
            await room.send("start")

            async def scale() -> None:
                await context_of(ada).api.keep_on(3)
                await nodes.until(lambda health: health["status"] == "ok" and health["cluster"]["ha"])

            sent: list[PublishFuture] = []
            async with asyncio.TaskGroup() as tasks:
                scaling = tasks.create_task(scale())
                while not scaling.done():
                    sent.append(room.send_nowait(str(len(sent))))
                    await asyncio.sleep(0.001)
            positions = [await message for message in sent]
            assert positions == sorted(set(positions))
            async with tail(room) as reader:
                assert await reader.until(len(sent) + 1) == ["start", *map(str, range(len(sent)))]
                assert reader.refused == []
