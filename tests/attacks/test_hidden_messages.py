"""Messages with a `kind` cannot make the search for a room's last messages long, or empty its result."""

from collections.abc import AsyncIterator
from typing import Any

import pytest
import pytest_asyncio

from tests.support.clients import BusEndpoint
from tests.support.internals import session_of
from unibus import RejectedFrame, Room
from unibus.apps.gateway.feed import open_feed
from unibus.apps.pager.changes import Changes
from unibus.apps.pager.preferences.file import Preferences
from unibus.apps.ui.session.timeline import RoomTimeline
from unibus.apps.ui.session.trust import Warnings
from unibus.client import messages
from unibus.client._reading.history import HIDDEN_BUDGET
from unibus.errors import LimitReachedError
from unibus.model.headers import QUEUE_EVENT, add_headers, split_frame_headers

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(loop_scope="module")
async def rooms(shared_bus: BusEndpoint, room_name: str) -> AsyncIterator[tuple[Room, Room]]:
    """Ada's and Bob's views of a room that has one message of each."""
    async with shared_bus.connect_as("ada") as ada, shared_bus.connect_as("bob") as bob:
        room = await ada.create_room(room_name)
        await room.add("bob")
        bobs = await bob.room(room_name)
        await room.send("first")
        await bobs.send("second")
        yield room, bobs


async def flood(room: Room, kind: str, frames: int, per_frame: int = 1, size: int = 0) -> None:
    message, outbox = add_headers({"kind": kind}, bytes(size)), session_of(room).outbox
    for _ in range(frames):
        for _ in range(per_frame):
            outbox.enqueue(message)
        await outbox.flush()


@pytest.mark.parametrize("kind", ["future", QUEUE_EVENT])
async def test_flood_is_skipped_and_its_sender_named(
    rooms: tuple[Room, Room], kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    (room, bobs), rejected, parsed = rooms, list[RejectedFrame](), list[None]()
    await flood(bobs, kind, 50, 4096)
    await room.send("last")

    def count(data: list[bytes]) -> Any:
        parsed.extend([None] * len(data))
        return split_frame_headers(data)

    monkeypatch.setattr(messages, "split_frame_headers", count)
    assert [item.text for item in await room.history(10, on_rejected=rejected.append)] == ["first", "second", "last"]
    assert len(parsed) < 60_000
    (report,) = rejected
    assert isinstance(report.error, LimitReachedError)
    assert f"bob sent so many hidden messages of the kind '{kind}'" in report.error.message

    await room.send("newer")
    assert len(await room.history(2, on_rejected=rejected.append)) == 2
    assert rejected == [report], "the flood is older than this page"


async def test_outbox_gives_messages_with_a_kind_their_own_frames(rooms: tuple[Room, Room]) -> None:
    outbox = session_of(rooms[0]).outbox
    hidden = add_headers({"headers": {"a": "b"}, "kind": "future"}, b"")
    lookalike = add_headers({"headers": {"kind": "future"}}, b"")
    futures = [outbox.enqueue(message) for message in (b"plain", lookalike, hidden, hidden, bytes(hidden), hidden)]
    assert [(await future).offset for future in futures] == [0, 1, 0, 1, 0, 0]


async def test_deleted_first_message_does_not_hide_a_flood(
    rooms: tuple[Room, Room], monkeypatch: pytest.MonkeyPatch
) -> None:
    (room, bobs), rejected = rooms, list[RejectedFrame]()
    monkeypatch.setattr("unibus.client._sending.batching.has_kind", lambda _: False)  # an attacker's client mixes them
    outbox, hidden = session_of(bobs).outbox, add_headers({"kind": "future"}, b"")
    cover, *_, last = [outbox.enqueue(message) for message in (b"cover", *[hidden] * 2 * HIDDEN_BUDGET)]
    assert (await cover).sequence == (await last).sequence
    await (await bobs.history(1))[0].delete()
    await room.send("last")
    assert [item.text for item in await room.history(10, on_rejected=rejected.append)] == ["first", "second", "last"]
    assert ["bob sent" in rejection.error.message for rejection in rejected] == [True]


async def test_search_stops_but_never_with_an_empty_page(
    shared_bus: BusEndpoint, rooms: tuple[Room, Room], monkeypatch: pytest.MonkeyPatch
) -> None:
    (room, bobs), rejected = rooms, list[RejectedFrame]()
    monkeypatch.setattr("unibus.client._reading.history.HIDDEN_BUDGET", 0)
    await flood(bobs, "future", 200)
    assert [message.text for message in await room.history(1)] == ["second"]
    last = await room.send("last")
    assert [message.text for message in await room.history(3, on_rejected=rejected.append)] == ["last"]
    assert "bob sent" in rejected[0].error.message
    assert [message.text for message in await room.history(3, last)] == ["first", "second"]

    latest = await open_feed([room], "latest")
    assert [message.text async for message in latest.messages(rejected.append, follow=False)] == ["last"]
    async with shared_bus.connect_as("ada") as ada:
        feed = RoomTimeline(ada, room, Preferences(), warnings := Warnings(), Changes())
        await feed.close()
        assert [message.text for message in await feed.history.fetch(3)] == ["first", "second", "last"]
        assert ["bob sent" in warning.detail for warning in warnings.active.values()] == [True]


async def test_large_messages_count_by_size_and_queue_events_count_less(
    rooms: tuple[Room, Room], monkeypatch: pytest.MonkeyPatch
) -> None:
    (room, bobs), rejected = rooms, list[RejectedFrame]()
    await flood(bobs, QUEUE_EVENT, 20, HIDDEN_BUDGET, 100)
    await room.send("last")
    assert (len(await room.history(10, on_rejected=rejected.append)), rejected) == (3, [])
    monkeypatch.setattr("unibus.client._reading.history.HIDDEN_BUDGET", 0)
    await room.send("newer")
    await flood(bobs, "future", 3, size=900_000)
    assert (len(await room.history(10, on_rejected=rejected.append)), len(rejected)) == (4, 1)
