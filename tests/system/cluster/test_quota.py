"""The message quota leaves space for other members, even if a user tries every node."""

import asyncio
import os
from pathlib import Path

import pytest

from tests.support.cluster import open_cluster
from unibus import Room
from unibus.errors import QuotaExceededError
from unibus.server.broker.ingest.quota import QUOTA_EXCEEDED

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180)]
MESSAGE_BYTES = 200_000


async def send_forever(room: Room) -> None:
    while True:
        await room.send(os.urandom(MESSAGE_BYTES))
        await asyncio.sleep(0.1)  # the quota is checked once per second, and this store is tiny


async def test_one_user_cannot_fill_the_store_through_all_nodes(tmp_path: Path) -> None:
    async with open_cluster(tmp_path / "cluster") as nodes:
        for node in nodes.nodes:
            node.env["UNIBUS_NATS_MAX_STORE"] = "128M"
            node.env["UNIBUS_NATS_BLOB_PERCENT"] = "1"
        await nodes.start()
        await nodes.bootstrap("mallory")
        async with nodes.connect_as("ada", "n1") as ada:
            room = await ada.create_room("flood")
            await room.add("mallory")
            for name, mebibytes in (("n1", 30), ("n2", 12), ("n3", 4)):  # each time, nearly half of what is left
                async with nodes.connect_as("mallory", name) as mallory:
                    mallory_room = await mallory.room("flood")
                    for _ in range((mebibytes << 20) // MESSAGE_BYTES):
                        await mallory_room.send(os.urandom(MESSAGE_BYTES))
                    with pytest.raises(QuotaExceededError):
                        await send_forever(mallory_room)
            await nodes.wait_for(lambda health: QUOTA_EXCEEDED in health["reasons"])
            await room.send(os.urandom(MESSAGE_BYTES))
