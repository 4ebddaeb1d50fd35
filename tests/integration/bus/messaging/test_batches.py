"""`Room.batches` yields what has arrived, and its durable cursor moves only past a finished batch."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing
from pathlib import Path

import pytest
import pytest_asyncio

import unibus.sync
from tests.support.builders import identity
from tests.support.bus import RunningBus
from tests.support.internals import session_of
from tests.support.polling import eventually
from unibus import Room
from unibus.client._reading import grouping
from unibus.errors import InvalidInputError, UnavailableError

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(loop_scope="module")
async def room(shared_bus: RunningBus, room_name: str, tmp_path: Path) -> AsyncIterator[Room]:
    async with shared_bus.connect_as("ada", tmp_path / "state") as ada:
        yield await ada.create_room(room_name)


async def send_together(room: Room, texts: str) -> None:
    await asyncio.gather(*map(room.send_nowait, texts))


def join(batch: list[unibus.Message]) -> str:
    return "".join(message.text for message in batch)


async def read(room: Room, **options) -> list[str]:
    return [join(batch) async for batch in room.batches("start", follow=False, durable="store", **options)]


async def wait_until_buffered(room: Room, frames: int) -> None:
    (reader,) = session_of(room).readers
    buffered = reader._inbox._messages  # noqa: SLF001 - the only sign that the frames have arrived
    await eventually(lambda: sum(bool(message.data) for message in buffered) == frames)
    for heartbeat in [message for message in buffered if not message.data]:
        buffered.remove(heartbeat)


async def test_cursor_stays_before_an_unfinished_batch(room: Room) -> None:
    await send_together(room, "abcdefg")
    async with aclosing(room.batches("start", durable="store", max_messages=3)) as batches:
        (await anext(batches)).clear()
        assert join(await anext(batches)) == "def"
    assert await read(room, max_messages=2, limit=3) == ["de", "f"]
    assert await read(room) == ["g"]
    assert await read(room) == []


async def test_batch_has_what_has_arrived_and_waits_for_no_more(room: Room) -> None:
    await room.send("a")
    async with aclosing(room.batches("start")) as batches:
        assert join(await anext(batches)) == "a"
        for text in "bcd":
            await room.send(text)
        await room.queue("mail").enqueue("hidden", delay=60)
        await wait_until_buffered(room, 4)
        assert join(await anext(batches)) == "bcd"


async def test_batch_is_bounded_in_bytes(room: Room, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(grouping, "MAX_BATCH_BYTES", 2)
    await send_together(room, "abcde")
    assert await read(room) == ["ab", "cd", "e"]


async def test_messages_before_an_error_are_delivered(room: Room, monkeypatch: pytest.MonkeyPatch) -> None:
    await room.send("a")
    async with aclosing(room.batches("start")) as batches:
        await anext(batches)
        await room.send("b")
        last = await room.send("c")
        await wait_until_buffered(room, 2)
        (reader,) = session_of(room).readers
        process = reader._process_with_retry  # noqa: SLF001 - the fault

        async def fail_at_last(frame):
            if frame.sequence == last.sequence:
                raise UnavailableError
            return await process(frame)

        monkeypatch.setattr(reader, "_process_with_retry", fail_at_last)
        assert join(await anext(batches)) == "b"
        with pytest.raises(UnavailableError):
            await anext(batches)


async def test_blocking_batches_repeat_a_batch_after_an_exception(
    shared_bus: RunningBus, room: Room, tmp_path: Path
) -> None:
    def consume(fail_at: str) -> list[str]:
        done = []
        with unibus.sync.connect(shared_bus.url, identity("ada"), state=tmp_path / "blocking") as client:
            for batch in client.room(room.id).batches("start", follow=False, durable="store", max_messages=2):
                assert isinstance(batch[0], unibus.sync.Message)
                if join(batch) == fail_at:
                    raise OSError
                done.append(join(batch))
        return done

    await send_together(room, "abcde")
    with pytest.raises(OSError):  # noqa: PT011 - the consumer's own error
        await asyncio.to_thread(consume, "cd")
    assert await asyncio.to_thread(consume, "") == ["cd", "e"]


async def test_wrong_arguments_say_what_to_pass(room: Room) -> None:
    with pytest.raises(InvalidInputError, match="max_messages must be at least 1"):
        await anext(room.batches(max_messages=0))
    for read_from in (room.messages, room.batches):
        with pytest.raises(InvalidInputError, match=r"'2027-01-09'.* datetime\.fromisoformat"):
            await anext(read_from("2027-01-09"))
    with pytest.raises(TypeError, match=r"send_nowait\(\) takes no idempotency_key.* use send\(\)"):
        room.send_nowait("a", idempotency_key="a")
    with pytest.raises(TypeError, match="no option 'titel'"):
        room.send_nowait("a", titel="a")
