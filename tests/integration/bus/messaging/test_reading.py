"""Headers, history, durable cursors and events, on one shared daemon."""

import asyncio
import io
import pickle
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import aclosing
from datetime import UTC, datetime
from pathlib import Path
from unittest.mock import patch

import pytest
from pydantic import BaseModel

from tests.support.builders import identity
from tests.support.bus import run_bus_sync
from tests.support.clients import BusEndpoint
from tests.support.internals import context_of, session_of
from unibus import Client, Event, Message, RejectedFrame, Room
from unibus._errors import FrameInvalidError
from unibus.client._reading import reader
from unibus.client._sending.batching import MAX_MESSAGE_BYTES
from unibus.client._sending.idempotency import RECENT_MESSAGES
from unibus.client._sending.key_index import KEY_LIFETIME
from unibus.client.messages import StartPosition
from unibus.crypto.frames import MessageWithHeaders
from unibus.errors import CursorInUseError, InvalidInputError, KeyStoreError, UnknownUserError
from unibus.model.records import room_log


class Reading(BaseModel):
    celsius: float


@pytest.fixture(scope="module")
def bus(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BusEndpoint]:
    with run_bus_sync(tmp_path_factory.mktemp("daemon")) as endpoint:
        asyncio.run(endpoint.bootstrap("bob", "cyd"))
        yield endpoint


@pytest.fixture
async def ada(bus: BusEndpoint, tmp_path: Path) -> AsyncIterator[Client]:
    async with bus.connect_as("ada", tmp_path / "state") as client:
        yield client


@pytest.fixture
async def room(ada: Client, tmp_path: Path) -> Room:
    return await ada.create_room(tmp_path.name)  # the tests share one bus


async def test_headers_arrive_and_are_encrypted(bus: BusEndpoint, room: Room) -> None:
    blob = await room.put_blob(io.BytesIO(b"12345"), "secret-name.txt")
    room.send_nowait("plain")
    room.send_nowait({"a": [1]}, headers={"title": "secret-title"})
    room.send_nowait(Reading(celsius=21.5))
    await room.send(b"\xff", content_type="image/png", attachment=blob)
    plain, mapping, model, binary = await room.history()
    assert (plain.text, plain.headers) == ("plain", {})
    assert (plain.content_type, plain.reply_to, plain.attachment) == (None, None, None)
    assert (mapping.json(), mapping.headers) == ({"a": [1]}, {"title": "secret-title"})
    assert (model.json(), model.content_type) == ({"celsius": 21.5}, "application/json")
    assert (binary.data, binary.content_type) == (b"\xff", "image/png")
    assert binary.attachment is not None
    assert binary.attachment.model_dump() == {"id": blob.id, "name": "secret-name.txt", "size": 5}
    assert pickle.loads(pickle.dumps(binary)) == binary  # noqa: S301 - our own data
    with pytest.raises(InvalidInputError, match="from ada is not valid JSON"):
        plain.json()
    await mapping.reply("seen", attachment=binary.attachment)
    (reply,) = await room.history(1)
    assert (reply.text, reply.reply_to, reply.attachment) == ("seen", mapping.id, binary.attachment)
    assert reply.reply_hint == mapping.position
    assert b"secret-" not in bus.bytes_on_disk()


async def test_malformed_headers_reject_only_their_frame(room: Room) -> None:
    await room.send("before")
    bad = await session_of(room).outbox.enqueue(MessageWithHeaders(b"\x00\x02[]"))
    await room.send("after")
    rejected = list[RejectedFrame]()
    assert [message.text for message in await room.history(2, on_rejected=rejected.append)] == ["before", "after"]
    assert [(item.sequence, type(item.error)) for item in rejected] == [(bad.sequence, FrameInvalidError)]


async def test_history_pages_through_frames_and_epochs(ada: Client, room: Room) -> None:
    other = await ada.create_room("busy")
    assert await room.history() == []
    sent = []
    for size in (1, 1, 17, 1, 1, 1, 1, 1, 1, 1, 1, 5, 1):
        sent += [await future for future in [room.send_nowait("x") for _ in range(size)]]
        for _ in range(size):
            await other.send("noise")
        if size > 1:
            await room.rotate()
    rejected, before, remaining = list[RejectedFrame](), None, sent
    while page := await room.history(4, before, on_rejected=rejected.append):
        assert [message.position for message in page] == remaining[-4:]
        before, remaining = page[0].position, remaining[:-4]
    assert remaining == []
    assert [item.position async for item in room.messages("start", follow=False, on_rejected=rejected.append)] == sent
    assert rejected == []


async def test_history_of_largest_messages(room: Room) -> None:
    sent = [await room.send(bytes(MAX_MESSAGE_BYTES)) for _ in range(4)]
    assert [message.position for message in await room.history(3)] == sent[1:]


async def test_history_omits_messages_from_before_joining(bus: BusEndpoint, ada: Client) -> None:
    room = await ada.create_room("private", "since-join")
    for _ in range(5):
        await room.send("earlier")
    await room.add("bob")
    await room.send("later")
    async with bus.connect_as("bob") as bob:
        assert [message.text for message in await (await bob.room(room.id)).history(2)] == ["later"]


async def test_read_since_time(room: Room) -> None:
    await room.send("old")
    await asyncio.sleep(0.002)  # times are sent in milliseconds
    middle = datetime.now(UTC)
    await room.send("new")
    for since, expected in ((middle, ["new"]), (middle.replace(1904), ["old", "new"]), (middle.replace(9004), [])):
        assert [message.text async for message in room.messages(since, follow=False)] == expected


async def read_durable(room: Room, name: str = "worker", limit: int | None = None) -> list[str]:
    return [message.text async for message in room.messages(durable=name, follow=False, limit=limit)]


async def test_durable_cursor_repeats_only_the_unfinished_message(room: Room) -> None:
    await room.send("before the cursor")
    assert await read_durable(room) == []
    await asyncio.gather(*(room.send(text) for text in "abcd"))
    async with aclosing(room.messages(durable="worker")) as messages:
        assert [(await anext(messages)).text for _ in range(2)] == ["a", "b"]
        with pytest.raises(CursorInUseError, match="'worker' is in use"):
            await read_durable(room)
        assert await read_durable(room, "other") == []
    assert await read_durable(room, limit=2) == ["b", "c"]
    assert await read_durable(room) == ["d"]
    assert await read_durable(room) == []


async def test_invalid_cursor_is_an_error(room: Room, tmp_path: Path) -> None:
    with pytest.raises(InvalidInputError, match="invalid durable name"):
        await read_durable(room, "../escape")
    await read_durable(room)
    (path,) = (tmp_path / "state.cursors").glob("*.json")
    path.write_text("[1")
    for _ in range(2):  # the lock is released
        with pytest.raises(KeyStoreError, match="is damaged"):
            await read_durable(room)
    assert path.read_text() == "[1"


async def next_event(events: AsyncIterator[Event], room: Room) -> tuple[str, str | None, str]:
    async with asyncio.timeout(30):
        event = await anext(events)
    assert event.room_id == room.id
    return event.kind, event.handle, event.actor


@pytest.mark.changes_bus
async def test_events_follow_membership(bus: BusEndpoint, ada: Client, room: Room) -> None:
    for name in ("dan", "eve"):
        await ada.admin.add_user(name, identity(name).card())
    await (await ada.create_room("known")).add("dan")
    await room.add("eve")
    async with bus.connect_as("dan") as dan, aclosing(dan.events()) as events:
        await dan.rooms()
        await room.add("dan")  # before the iterator has started
        assert await next_event(events, room) == ("added", "dan", "ada")
        await room.set_role("eve", "reader")
        assert await next_event(events, room) == ("role_changed", "eve", "ada")
        await ada.admin.revoke_user("eve")
        assert await next_event(events, room) == ("removed", "eve", "ada")
        announced = await ada.create_room("announced")
        await announced.add("dan")
        assert await next_event(events, announced) == ("added", "dan", "ada")
        await room.remove("dan")
        assert await next_event(events, room) == ("removed", "dan", "ada")
        await room.add("bob")  # while dan is not a member
        await room.add("dan")
        assert await next_event(events, room) == ("added", "dan", "ada")
        await ada.admin.revoke_user("dan")
        with pytest.raises(UnknownUserError):
            await next_event(events, room)


async def test_events_survive_forged_and_lost_announcements(bus: BusEndpoint, ada: Client, room: Room) -> None:
    foreign = await ada.create_room("foreign")
    async with bus.connect_as("cyd") as cyd, aclosing(cyd.events()) as events:
        await cyd.rooms()
        await room.add("cyd")
        await next_event(events, room)
        context = context_of(cyd)
        context.follower.on_announcement({"log": room_log(foreign.id)})
        await room.set_role("cyd", "reader")
        assert await next_event(events, room) == ("role_changed", "cyd", "ada")
        connection = await context.connections.acquire()
        for subscription in list(connection.nats._subs.values()):  # noqa: SLF001 - loses the next announcement
            await subscription.unsubscribe()
        await foreign.add("cyd")
        await connection.close()
        assert await next_event(events, foreign) == ("added", "cyd", "ada")


async def test_idempotency_key_stores_a_message_once(bus: BusEndpoint, room: Room) -> None:
    await room.add("bob")
    async with bus.connect_as("bob") as bob:
        await (await bob.room(room.id)).send("imitation", idempotency_key="order-17")
    first, *repeats = await asyncio.gather(*(room.send(f"try {n}", idempotency_key="order-17") for n in range(3)))
    for _ in range(RECENT_MESSAGES):
        room.send_nowait("filler")
    await room.flush()
    async with bus.connect_as("ada") as restarted:
        repeats.append(await (await restarted.room(room.id)).send("again", idempotency_key="order-17"))
    assert {(receipt, receipt.id) for receipt in repeats} == {(first, first.id)}
    keyed = [message async for message in room.messages("start", follow=False) if message.text != "filler"]
    assert [(message.handle, message.idempotency_key) for message in keyed] == [
        ("bob", "order-17"),
        ("ada", "order-17"),
    ]


async def test_key_is_found_although_an_earlier_read_is_still_running(bus: BusEndpoint, room: Room) -> None:
    at_end = asyncio.Event()
    resume = asyncio.Event()
    reads: list[list[str]] = []

    async def read_slowly(since: StartPosition, **options) -> AsyncGenerator[Message]:
        reads.append([])
        async for message in Room.messages(room, since, **options):
            reads[-1].append(message.text)
            yield message
        at_end.set()
        await resume.wait()

    await room.send("earlier")
    async with bus.connect_as("ada") as other:
        with patch.object(room, "messages", read_slowly):
            loading = asyncio.create_task(room.idempotent_sender().load())
            await at_end.wait()
            stored = await (await other.room(room.id)).send("first", idempotency_key="a")
            sends = asyncio.gather(*(room.send(key, idempotency_key=key) for key in "abcd"))
            resume.set()
            await loading
            assert (await sends)[0] == stored
    assert [message.text for message in await room.history(4)] == ["first", "b", "c", "d"]
    assert reads[1:] == [["first"]]  # the sends shared one read, of only what was new


async def test_repeat_does_not_bring_back_a_deleted_message(room: Room) -> None:
    first = await room.send("first", idempotency_key="once")
    (message,) = await room.frame_messages(first)
    await message.delete()
    assert await room.send("second", idempotency_key="once") == first


async def test_idempotency_key_expires_and_is_validated(room: Room) -> None:
    first = await room.send("first", idempotency_key="daily")
    await room.idempotent_sender().load(catch_up=True)  # a later read would restore the real time
    attempts = session_of(room).get_sent_keys().attempts
    attempts["daily"] = attempts["daily"]._replace(used_at=attempts["daily"].used_at - KEY_LIFETIME - 1)
    assert await room.send("second", idempotency_key="daily") > first
    for key in ("", "a b", "a" * 65, "a\n"):
        with pytest.raises(InvalidInputError, match="invalid idempotency_key"):
            await room.send("x", idempotency_key=key)
    with pytest.raises(TypeError, match="titel"):
        await room.send("x", titel="x")  # type: ignore[call-arg]  # deliberate


async def test_open_items_reads_a_large_frame_in_one_piece(room: Room) -> None:
    for number in range(4000):
        room.send_nowait(str(number), status=None if number % 250 else "firing")
    await room.flush()
    with patch.object(Room, "history", autospec=True, side_effect=Room.history) as history:
        items = await room.open_items()
    assert [int(state.message.text) for state in items.alerts.values()] == list(range(0, 4000, 250))
    assert history.call_count <= 3


async def test_paging_reads_little_more_than_it_returns(room: Room) -> None:
    sent = [await room.send("alone") for _ in range(12)]
    for _ in range(12):
        sent += await asyncio.gather(*[room.send_nowait("together") for _ in range(10)])
    newest = await room.history(20)
    with patch.object(reader, "iter_frame_messages", wraps=reader.iter_frame_messages) as unpack:
        messages = await room.history(20, newest[0].position) + newest
    assert unpack.call_count <= 4

    while page := await room.history(20, messages[0].position):
        assert len(page) == min(20, len(sent) - len(messages))
        messages = page + messages
    assert [message.position for message in messages] == sent
