"""A member over their message quota gets a clear error, can still read, and can send again once space is freed."""

import asyncio
import os
from pathlib import Path

import pytest

from tests.support.bus import run_bus
from tests.support.clients import TIMEOUT, tail
from unibus import Room
from unibus.errors import QuotaExceededError
from unibus.server.daemon.config.broker import NatsLimits

STORE_SIZE, MESSAGE_SIZE = 64 << 20, 500_000


async def send_forever(room: Room) -> None:
    while True:
        await room.send("more")


async def test_quota_blocks_sending_until_retention_frees_space(data_dir: Path) -> None:
    small_store = NatsLimits(store=STORE_SIZE)
    async with run_bus(data_dir, nats_limits=small_store) as endpoint, asyncio.timeout(TIMEOUT):
        await endpoint.bootstrap("bob")
        async with endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
            room = await ada.create_room("ops")
            await room.add("bob")
            bob_room = await bob.room("ops")
            for _ in range(STORE_SIZE // 2 // MESSAGE_SIZE + 2):
                await bob_room.send(os.urandom(MESSAGE_SIZE))
            with pytest.raises(QuotaExceededError, match="message quota exceeded"):
                await send_forever(bob_room)
            async with tail(bob_room, "now") as reader:
                while not reader.messages:  # only a received message proves that the consumer exists
                    await room.send("we hear you no more")
            await room.set_retention(max_age=None, max_bytes=1 << 20)
            while True:
                try:
                    await bob_room.send("there is room again")
                    break
                except QuotaExceededError:
                    await asyncio.sleep(0.1)
