"""A client that starts many readers at once does no work twice."""

import asyncio
from collections import Counter
from pathlib import Path

import pytest

from tests.support.bus import run_bus
from unibus.client._logs.replica import LogReplica
from unibus.client._nats.connection import BrokerConnection
from unibus.client._state import trust_store
from unibus.server.broker.consumers.manager import MAX_USER_REQUESTS

READERS = 2 * MAX_USER_REQUESTS


async def test_start_repeats_no_request(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    calls: Counter[str] = Counter()

    def count(owner: type, name: str) -> None:
        original = getattr(owner, name)

        def counted(*arguments: object, **options: object) -> object:
            calls[name] += 1
            return original(*arguments, **options)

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


async def test_second_listing_fetches_only_the_changed_room(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    fetched = []
    sync_room = LogReplica._sync_room  # noqa: SLF001 - it makes the requests

    async def record(replica: LogReplica, room: str, *, save: bool) -> None:
        fetched.append(room)
        await sync_room(replica, room, save=save)

    async with run_bus(tmp_path, users=["ada", "bob"]) as bus, bus.connect_as("ada") as ada:
        rooms = [await ada.create_room(name) for name in ("changed", "same")]
        for room in rooms:
            await room.add("bob")
        async with bus.connect_as("bob") as bob:
            await bob.rooms()
            await rooms[0].archive()
            monkeypatch.setattr(LogReplica, "_sync_room", record)
            assert [room.archived for room in await bob.rooms()] == [True, False]
            assert set(fetched) == {rooms[0].id}


async def test_listing_saves_the_state_file_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    state = tmp_path / "listing.state"
    writes = []
    replace = trust_store.replace

    def record(path: Path, content: bytes) -> None:
        writes.append(path)
        replace(path, content)

    async with run_bus(tmp_path, users=["ada"]) as bus, bus.connect_as("ada") as ada:
        ids = {(await ada.create_room(name)).id for name in ("a", "b", "c")}
        async with bus.connect_as("ada", state) as client:
            monkeypatch.setattr(trust_store, "replace", record)
            await client.rooms()
            assert writes.count(state) == 1
            assert trust_store.TrustStore(state).joined_rooms() == ids
