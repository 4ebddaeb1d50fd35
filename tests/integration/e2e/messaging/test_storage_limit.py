"""A full message store is reported to senders and in `/healthz`."""

import asyncio
import os
from dataclasses import replace
from pathlib import Path

import pytest

from tests.support.clients import TIMEOUT, BusEndpoint
from tests.support.node_options import node_options
from unibus._errors import StorageUnavailableError
from unibus.server.daemon.config.broker import NatsLimits
from unibus.server.daemon.node import open_node

STORE_SIZE, MESSAGE_SIZE = 4 << 20, 500_000


async def test_full_store_fails_sends_and_degrades_health(data_dir: Path) -> None:
    # With authorization off there is no per-user quota, which could stop the sender first.
    small_store = replace(node_options(data_dir, "off"), nats_limits=NatsLimits(store=STORE_SIZE))
    async with open_node(small_store) as node, asyncio.timeout(TIMEOUT):
        endpoint = BusEndpoint(f"http://127.0.0.1:{node.http_port}", data_dir)
        await endpoint.bootstrap()
        async with endpoint.connect_as("ada") as ada:
            room = await ada.create_room("ops")
            for _ in range(STORE_SIZE // MESSAGE_SIZE):
                await room.send(os.urandom(MESSAGE_SIZE))
            with pytest.raises(StorageUnavailableError, match="out of storage for messages"):
                await asyncio.gather(*(room.send(os.urandom(MESSAGE_SIZE)) for _ in range(4)))
        while not any("nearly full" in reason for reason in (await node.health.report()).reasons):  # noqa: ASYNC110 - polling
            await asyncio.sleep(0.2)
