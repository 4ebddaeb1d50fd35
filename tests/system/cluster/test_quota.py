"""The message quota is enforced on every node and does not affect other members."""

import os
from pathlib import Path

import pytest

from tests.support.cluster import cluster
from unibus import Room
from unibus.errors import QuotaExceededError
from unibus.server.broker.connections.quota import EXCEEDED

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180)]
SHARE, MESSAGE = 32 << 20, 500_000


async def send_on(room: Room) -> None:
    while True:
        await room.send("more")


async def test_who_fills_a_cluster_is_stopped_on_every_node(tmp_path: Path) -> None:
    async with cluster(tmp_path / "cluster") as made:
        for node in made.nodes:
            node.variables["UNIBUS_NATS_MAX_STORE"] = "64M"
        await made.start()
        await made.found("mallory")
        async with made.enter("ada", "n1") as ada:
            room = await ada.create_room("flood")
            await room.add("mallory")
            async with made.enter("mallory", "n2") as mallory:
                theirs = await mallory.room("flood")
                for _ in range(SHARE // 2 // MESSAGE + 2):
                    await theirs.send(os.urandom(MESSAGE))
            await made.until(lambda told: EXCEEDED in told["reasons"])
            for name in ("n1", "n2", "n3"):
                async with made.enter("mallory", name) as mallory:
                    with pytest.raises(QuotaExceededError):
                        await send_on(await mallory.room("flood"))
            await room.send("others go on")
