"""A member over their message quota gets a clear error, can still read, and can send again once space is freed."""

import asyncio
import os
from dataclasses import replace
from pathlib import Path

import pytest

from tests.support.node_options import options
from tests.support.people import WAIT, Place, tail
from unibus import Room
from unibus.errors import QuotaExceededError
from unibus.server.daemon.config.broker import NatsLimits
from unibus.server.daemon.node import open_node

STORE, MESSAGE = 64 << 20, 500_000


async def send_on(room: Room) -> None:
    while True:
        await room.send("more")


async def test_who_fills_the_bus_is_told_so_and_goes_on_once_there_is_room(data_dir: Path) -> None:
    small = replace(options(data_dir), nats_limits=NatsLimits(store=STORE))
    async with open_node(small) as node, asyncio.timeout(WAIT):
        place = Place(f"http://127.0.0.1:{node.http_port}", data_dir)
        await place.found("bob")
        async with place.enter("ada") as ada, place.enter("bob") as bob:
            room = await ada.create_room("ops")
            await room.add("bob")
            theirs = await bob.room("ops")
            for _ in range(STORE // 2 // MESSAGE + 2):
                await theirs.send(os.urandom(MESSAGE))
            with pytest.raises(QuotaExceededError, match="message quota exceeded"):
                await send_on(theirs)
            async with tail(theirs, "now") as reading:
                await room.send("we hear you no more")
                await reading.until(1)
            await room.set_retention(max_age=None, max_bytes=1 << 20)
            while True:
                try:
                    await theirs.send("there is room again")
                    break
                except QuotaExceededError:
                    await asyncio.sleep(0.1)
