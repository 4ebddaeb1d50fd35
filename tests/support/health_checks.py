"""Helpers that check a daemon before and after a fault."""

import asyncio
import contextlib
from collections.abc import Callable
from typing import Any

import aiohttp
import pytest

from tests.support.daemon import Daemon
from tests.support.people import Place, tail
from tests.support.processes import WAIT

TOTAL = 200


async def health(daemon: Daemon) -> dict[str, Any]:
    """Fetch `/healthz` and check that the HTTP status matches the body."""
    async with aiohttp.ClientSession() as session, session.get(f"{daemon.url}/healthz") as response:
        found: dict[str, Any] = await response.json()
    assert response.status == (200 if found["status"] == "ok" else 503)
    return found


async def health_where(daemon: Daemon, holds: Callable[[dict[str, Any]], bool], within: float = WAIT) -> dict[str, Any]:
    """Poll `/healthz` until `predicate` is true, and return that report."""
    found: dict[str, Any] = {}
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(within):
            while True:
                found = await health(daemon)
                if holds(found):
                    return found
                await asyncio.sleep(0.02)
    pytest.fail(f"/healthz still reports {found.get('reasons')}")


def down(found: dict[str, Any]) -> bool:
    return found["broker"]["ready"] is False


def well(found: dict[str, Any]) -> bool:
    return str(found["status"]) == "ok"


async def serves(daemon: Daemon) -> None:
    """Assert that sending works and that the messages from `populate_bus` are intact."""
    place = Place(daemon.url, daemon.data_dir)
    async with asyncio.timeout(WAIT), place.enter("ada") as ada:
        room = await ada.room("ops")
        position = await room.send("and on")
        async with tail(room) as reading:
            while not reading.positions or reading.positions[-1] != position:
                await reading.until(len(reading.got) + 1)
            assert reading.texts[:TOTAL] == [str(number) for number in range(TOTAL)]


async def begin(daemon: Daemon) -> None:
    """Create a bus with one room and `MESSAGE_COUNT` messages."""
    place = Place(daemon.url, daemon.data_dir)
    await place.found()
    async with asyncio.timeout(WAIT), place.enter("ada") as ada:
        room = await ada.create_room("ops")
        for number in range(TOTAL):
            room.send_nowait(str(number))
            if number % 10 == 9:
                await room.flush()
    assert well(await health(daemon))
