"""The message quota is enforced on every node and does not affect other members."""

import os
from pathlib import Path

import pytest

from tests.support.cluster import open_cluster
from unibus import Room
from unibus.errors import QuotaExceededError
from unibus.server.broker.connections.quota import QUOTA_EXCEEDED

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180)]
SHARE, MESSAGE_BYTES = 32 << 20, 500_000


async def send_forever(room: Room) -> None:
    while True:
        await room.send("more")


async def test_quota_is_enforced_on_every_node(tmp_path: Path) -> None:
    async with open_cluster(tmp_path / "cluster") as nodes:
        for node in nodes.nodes:
            node.env["UNIBUS_NATS_MAX_STORE"] = "64M"
            node.env["UNIBUS_NATS_BLOB_PERCENT"] = "1"
        await nodes.start()
        await nodes.bootstrap("mallory")
        async with nodes.connect_as("ada", "n1") as ada:
            room = await ada.create_room("flood")
            await room.add("mallory")
            async with nodes.connect_as("mallory", "n2") as mallory:
                mallory_room = await mallory.room("flood")
                for _ in range(SHARE // 2 // MESSAGE_BYTES + 2):
                    await mallory_room.send(os.urandom(MESSAGE_BYTES))
            await nodes.wait_for(lambda health: QUOTA_EXCEEDED in health["reasons"])
            for name in ("n1", "n2", "n3"):
                async with nodes.connect_as("mallory", name) as mallory:
                    with pytest.raises(QuotaExceededError):
                        await send_forever(await mallory.room("flood"))
            await room.send("others go on")
