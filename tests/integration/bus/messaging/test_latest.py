"""`Room.latest`, also with hostile members and a hostile node."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from typing import Any

import pytest
import pytest_asyncio

from tests.support.builders import user
from tests.support.bus import RunningBus
from tests.support.frame_injection import inject_frame
from tests.support.internals import context_of
from tests.support.stored_frames import read_frame
from unibus import Client, RejectedFrame, Room
from unibus.client._http.api import ControlApi
from unibus.errors import NotFoundError, VerificationError
from unibus.model.api.schemas import LatestPage
from unibus.server.broker.stream import latest
from unibus.server.store.jetstream import JetStream

pytestmark = pytest.mark.asyncio(loop_scope="module")

Clients = dict[str, Client]
Rooms = dict[str, Room]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def clients(shared_bus: RunningBus) -> AsyncIterator[Clients]:
    async with AsyncExitStack() as stack:
        names = ("ada", "bob", "eve", "mallory")
        yield {name: await stack.enter_async_context(shared_bus.connect_as(name)) for name in names}


@pytest_asyncio.fixture(loop_scope="module")
async def rooms(clients: Clients, room_name: str) -> Rooms:
    """One room as ada, bob and eve see it."""
    room = await clients["ada"].create_room(room_name, "since-join")
    await room.add("bob")
    await room.add("eve")
    return {name: await clients[name].room(room.id) for name in ("ada", "bob", "eve")}


def fail_on_rejection(rejection: RejectedFrame) -> None:
    raise AssertionError(rejection)


async def read_latest(room: Room) -> dict[str, str]:
    return {handle: message.text for handle, message in (await room.latest(on_rejected=fail_on_rejection)).items()}


async def test_follows_deletions_and_membership(clients: Clients, rooms: Rooms) -> None:
    ada, bob, eve = rooms.values()
    assert await ada.latest() == {}
    await eve.send("old")
    await eve.send("eve")
    await asyncio.gather(bob.send_nowait("first"), bob.send_nowait("second"))
    assert list((await read_latest(ada)).items()) == [("eve", "eve"), ("bob", "second")]
    await bob.delete_message((await bob.latest())["bob"])
    await ada.remove("eve")
    assert await read_latest(ada) == {"bob": "first"}
    await ada.add("mallory")
    await ada.send("welcome")
    assert await read_latest(await clients["mallory"].room(ada.id)) == {"ada": "welcome"}


async def test_queue_events_do_not_hide_a_workers_report(rooms: Rooms, monkeypatch: pytest.MonkeyPatch) -> None:
    async def start_and_stop_worker(room: Room, queue: str) -> None:
        stop = asyncio.Event()
        await room.queue(queue).work(lambda _: asyncio.sleep(0), since="now", stop=stop, on_ready=stop.set)

    ada, bob, eve = rooms.values()
    await bob.send("starting")
    await bob.send("healthy")
    await start_and_stop_worker(eve, "silent")
    for number in range(20):  # more than the first pages of the search hold
        await ada.send(str(number))
    await start_and_stop_worker(bob, "q")
    assert list((await read_latest(ada)).items()) == [("bob", "healthy"), ("ada", "19")]

    await bob.queue("q").enqueue("a hidden message", delay=3600)
    assert (await ada.latest(on_unknown=pytest.fail))["bob"].text == "healthy"
    monkeypatch.setattr("unibus.client._reading.latest._MAX_SEARCHED_MESSAGES", 5)
    unknown: list[str] = []
    assert list(await ada.latest(on_unknown=unknown.append)) == ["ada"]
    assert unknown == ["bob", "eve"]


async def test_other_readers_lose_nothing(rooms: Rooms) -> None:
    ada, bob, _ = rooms.values()
    # A reader relies on the saved order only if it resumes neither at the start nor at a frame of the same session.
    await ada.send("first")
    await ada.send("second")
    _, start = [message async for message in ada.messages("start", follow=False)]
    sent = [await bob.send(str(number)) for number in range(20)]
    newest = (await ada.latest())["bob"]
    sent.append(await bob.send("later"))
    for since, expected in ((start, sent), (newest, sent[-1:])):
        messages = ada.messages(since, follow=False, on_rejected=fail_on_rejection)
        assert [message.position async for message in messages] == expected


async def test_large_frames_get_a_page_each(clients: Clients, rooms: Rooms) -> None:
    for room in rooms.values():
        await room.send(bytes(999_000))
    assert len((await context_of(clients["ada"]).api.get_latest(rooms["ada"].id, "")).frames) == 1
    assert list(await rooms["ada"].latest()) == list(rooms)


async def test_replayed_copied_and_malformed_frames_are_reported(shared_bus: RunningBus, rooms: Rooms) -> None:
    ada, bob, _ = rooms.values()
    old = await read_frame(shared_bus.node, (await bob.send("healthy")).sequence)
    assert old is not None
    await bob.send("failing")
    await ada.history()
    for sender, frame in (("bob", old), ("eve", old), ("ada", b"")):
        await inject_frame(shared_bus.node, ada.id, user(sender), frame)
    rejected: list[RejectedFrame] = []
    assert await ada.latest(on_rejected=rejected.append) == {}
    assert [item.error.code for item in rejected] == ["frame-replayed", "frame-invalid", "frame-invalid"]


async def test_outsiders_cause_no_lookup(clients: Clients, rooms: Rooms, monkeypatch: pytest.MonkeyPatch) -> None:
    room = rooms["ada"]
    await room.remove("eve")
    monkeypatch.delattr(latest.LatestFrames, "read_page")
    errors = set()
    for name, room_id in (("eve", room.id), ("mallory", room.id), ("mallory", "a" * 26)):
        with pytest.raises(NotFoundError) as caught:
            await context_of(clients[name]).api.get_latest(room_id, "")
        errors.add(caught.value.message)
    assert len(errors) == 1
    with pytest.raises(NotFoundError):
        await rooms["eve"].latest()


async def test_member_removed_during_the_lookups_gets_nothing(rooms: Rooms, monkeypatch: pytest.MonkeyPatch) -> None:
    read_page = latest.LatestFrames.read_page

    async def remove_and_read(*arguments: Any) -> object:
        await rooms["ada"].remove("eve")
        return await read_page(*arguments)

    monkeypatch.setattr(latest.LatestFrames, "read_page", remove_and_read)
    with pytest.raises(NotFoundError):
        await rooms["eve"].latest()


async def test_repeated_requests_take_turns_on_a_slow_store(
    clients: Clients, rooms: Rooms, monkeypatch: pytest.MonkeyPatch
) -> None:
    request = JetStream.request_or_none
    in_flight: list[object] = []
    peaks = []

    async def read_slowly(js: JetStream, call: str, body: Any = None) -> object:
        if "last_by_subj" in (body or {}):
            in_flight.append(body)
            peaks.append(len(in_flight))
            await asyncio.sleep(0.05)
            in_flight.remove(body)
        return await request(js, call, body)

    monkeypatch.setattr(JetStream, "request_or_none", read_slowly)
    room = rooms["ada"].id
    flood = [asyncio.create_task(context_of(clients["eve"]).api.get_latest(room, "")) for _ in range(20)]
    await asyncio.wait(flood, return_when=asyncio.FIRST_COMPLETED)
    await context_of(clients["bob"]).api.get_latest(room, "")
    assert not all(task.done() for task in flood)
    await asyncio.gather(*flood)
    assert max(peaks) <= latest.CONCURRENT_LOOKUPS
    assert len(peaks) == 21 * len(rooms)


async def test_endless_pages(rooms: Rooms, monkeypatch: pytest.MonkeyPatch) -> None:
    page = LatestPage(frames=[], next=user("ada"), log=0)
    monkeypatch.setattr(ControlApi, "get_latest", lambda *_: asyncio.sleep(0, page))
    with pytest.raises(VerificationError, match="does not end"):
        await rooms["ada"].latest()
