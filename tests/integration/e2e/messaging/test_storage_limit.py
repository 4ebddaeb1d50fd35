"""A full message store is reported to senders and in `/healthz`."""

import asyncio
import os
from dataclasses import replace
from pathlib import Path

import pytest

from tests.support.node_options import options
from tests.support.people import WAIT, Place
from unibus.errors import StorageUnavailableError
from unibus.server.daemon.config.broker import NatsLimits
from unibus.server.daemon.node import open_node

ROOM_FOR, MESSAGE = 4 << 20, 500_000


async def test_a_message_that_finds_no_room_fails_by_name_and_the_node_says_so(data_dir: Path) -> None:
    # With authorization off there is no per-user quota, which could stop the sender first.
    full = replace(options(data_dir, "off"), nats_limits=NatsLimits(store=ROOM_FOR))
    async with open_node(full) as node, asyncio.timeout(WAIT):
        place = Place(f"http://127.0.0.1:{node.http_port}", data_dir)
        await place.found()
        async with place.enter("ada") as ada:
            room = await ada.create_room("ops")
            for _ in range(ROOM_FOR // MESSAGE):
                await room.send(os.urandom(MESSAGE))
            with pytest.raises(StorageUnavailableError, match="out of storage for messages"):
                await asyncio.gather(*(room.send(os.urandom(MESSAGE)) for _ in range(4)))
        while not any("nearly full" in reason for reason in (await node.health.report()).reasons):  # noqa: ASYNC110 - polling
            await asyncio.sleep(0.2)
