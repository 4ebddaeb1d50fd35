"""Helpers that check a daemon before and after a fault."""

import asyncio
import contextlib
from collections.abc import Callable
from typing import Any

import aiohttp
import pytest

from tests.support.clients import BusEndpoint, tail
from tests.support.daemon import Daemon
from tests.support.processes import TIMEOUT

MESSAGE_COUNT = 200


async def get_health(daemon: Daemon) -> dict[str, Any]:
    """Fetch `/healthz` and check that the HTTP status matches the body."""
    async with aiohttp.ClientSession() as session, session.get(f"{daemon.url}/healthz") as response:
        report: dict[str, Any] = await response.json()
    assert response.status == (200 if report["status"] == "ok" else 503)
    return report


async def wait_for_health(
    daemon: Daemon, predicate: Callable[[dict[str, Any]], bool], timeout: float = TIMEOUT
) -> dict[str, Any]:
    """Poll `/healthz` until `predicate` is true, and return that report."""
    report: dict[str, Any] = {}
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout):
            while True:
                report = await get_health(daemon)
                if predicate(report):
                    return report
                await asyncio.sleep(0.02)
    pytest.fail(f"/healthz still reports {report.get('reasons')}")


def is_broker_down(report: dict[str, Any]) -> bool:
    return report["broker"]["ready"] is False


def is_healthy(report: dict[str, Any]) -> bool:
    return str(report["status"]) == "ok"


async def assert_serving(daemon: Daemon) -> None:
    """Assert that sending works and that the messages from `populate_bus` are intact."""
    endpoint = BusEndpoint(daemon.url, daemon.data_dir)
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada:
        room = await ada.room("ops")
        position = await room.send("and on")
        async with tail(room) as reader:
            while not reader.positions or reader.positions[-1] != position:
                await reader.wait_for(len(reader.messages) + 1)
            assert reader.texts[:MESSAGE_COUNT] == [str(number) for number in range(MESSAGE_COUNT)]


async def populate_bus(daemon: Daemon) -> None:
    """Create a bus with one room and `MESSAGE_COUNT` messages."""
    endpoint = BusEndpoint(daemon.url, daemon.data_dir)
    await endpoint.bootstrap()
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada:
        room = await ada.create_room("ops")
        for number in range(MESSAGE_COUNT):
            room.send_nowait(str(number))
            if number % 10 == 9:
                await room.flush()
    assert is_healthy(await get_health(daemon))
