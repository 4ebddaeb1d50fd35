"""A client that starts many readers at once does no work twice."""

import asyncio
from collections import Counter
from pathlib import Path

import pytest

from tests.support.bus import run_bus
from unibus.client._logs.replica import LogReplica
from unibus.client._nats.connection import BrokerConnection
from unibus.server.broker.consumers.manager import MAX_USER_REQUESTS

READERS = 2 * MAX_USER_REQUESTS


async def test_start_repeats_no_request(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    calls: Counter[str] = Counter()

    def count(owner: type, name: str) -> None:
        original = getattr(owner, name)

        def counted(*arguments: object) -> object:
            calls[name] += 1
            return original(*arguments)

        monkeypatch.setattr(owner, name, counted)

    async with run_bus(tmp_path, users=["ada"]) as bus:
        async with bus.connect_as("ada") as client:
            await (await client.create_room("ops")).send("hello")
        async with bus.connect_as("ada") as client:
            (room,) = await client.rooms()
            count(BrokerConnection, "request")
            count(LogReplica, "_sync_room")

            async def read() -> list[str]:
                return [message.text async for message in room.messages("start", limit=1)]

            events = asyncio.ensure_future(anext(client.events()))
            assert await asyncio.gather(*(read() for _ in range(READERS))) == [["hello"]] * READERS
            assert calls == {"request": READERS, "_sync_room": 1}
            events.cancel()
