"""A full message store is reported to senders and in `/healthz`."""

import asyncio
import os
from pathlib import Path

import pytest

from tests.support.bus import run_bus
from tests.support.clients import TIMEOUT
from unibus._errors import StorageUnavailableError
from unibus.server.daemon.config.broker import NatsLimits

STORE_SIZE, MESSAGE_SIZE = 4 << 20, 500_000


async def test_full_store_fails_sends_and_degrades_health(data_dir: Path) -> None:
    # With authorization off there is no per-user quota, which could stop the sender first.
    small_store = NatsLimits(store=STORE_SIZE)
    async with run_bus(data_dir, bus_auth="off", nats_limits=small_store) as endpoint, asyncio.timeout(TIMEOUT):
        await endpoint.bootstrap()
        async with endpoint.connect_as("ada") as ada:
            room = await ada.create_room("ops")
            for _ in range(STORE_SIZE // MESSAGE_SIZE):
                await room.send(os.urandom(MESSAGE_SIZE))
            with pytest.raises(StorageUnavailableError, match="out of storage for messages"):
                await asyncio.gather(*(room.send(os.urandom(MESSAGE_SIZE)) for _ in range(4)))
        while not any("nearly full" in reason for reason in (await endpoint.node.health.report()).reasons):  # noqa: ASYNC110 - polling
            await asyncio.sleep(0.2)
