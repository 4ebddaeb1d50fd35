"""Keys are replaced before they reach their usage limits, and nonces are never reused."""

import asyncio
import os
from itertools import pairwise

import pytest

from tests.support.builders import identity, seal_chunks
from tests.support.internals import context_of, new_sealer
from tests.support.people import WAIT, Place, tail
from unibus.client._sending.sealer import Session
from unibus.crypto.blobs import CHUNK, MAX_CHUNKS, chunks
from unibus.crypto.frames import MAX_COUNTER, MAX_FRAME, SESSION_BYTES, Content, read_envelope, seal_frame
from unibus.crypto.heads import EMPTY
from unibus.crypto.roomkey import EpochRef
from unibus.errors import InvalidInputError, TooLargeError
from unibus.model.subjects import room_signals

EPOCH = EpochRef("b" * 43, "r" * 26, 1)


async def test_a_session_ends_before_its_budget_and_no_nonce_is_used_twice(place: Place) -> None:
    """With a budget of three large frames, ten frames need four sessions."""
    await place.found()
    async with asyncio.timeout(WAIT), place.enter("ada") as ada:
        room = await ada.create_room("ops")
        sealer = new_sealer(ada, room, session_bytes=3 * MAX_FRAME)
        frames = [(await sealer.ready(doubt=False))([bytes(900_000)]) for _ in range(10)]
        nonces = [(frame.session, frame.counter) for frame in map(read_envelope, frames)]
        assert len(set(nonces)) == 10
        assert len({session for session, _ in nonces}) == 4
        assert all(now[0] != then[0] or now[1] == then[1] + 1 for then, now in pairwise(nonces))
        connection = await context_of(ada).link.connection(room.id)
        for frame in frames:
            await connection.nats.publish(f"room.{room.id}.msg.{ada.user}", frame)
        async with tail(room) as reading:
            assert [len(text) for text in await reading.until(10)] == [900_000] * 10
            assert reading.refused == []


async def test_neither_a_fork_nor_another_thread_takes_a_programs_nonces(place: Place) -> None:
    """A fork inherits the nonce counter, and `multiprocessing` forks by default."""
    await place.found("bob")
    async with asyncio.timeout(WAIT), place.enter("ada") as ada, place.enter("bob") as bob:
        room = await ada.create_room("ops")
        await room.add("bob")
        frames = list[bytes]()
        connection = await context_of(bob).link.connection((await bob.room(room.id)).id)
        await connection.nats.listen(room_signals(room.id), lambda msg: frames.append(msg.data))
        await connection.subscribed()
        await room.signal("before")
        child = os.fork()
        if child == 0:
            refused = False
            try:
                asyncio.run(room.signal("from the fork"))
            except InvalidInputError:
                refused = True
            finally:
                os._exit(0 if refused else 1)
        _, status = await asyncio.to_thread(os.waitpid, child, 0)
        with pytest.raises(InvalidInputError, match="thread"):
            await asyncio.to_thread(asyncio.run, room.signal("from a thread"))
        await room.signal("after")
        for way in (await context_of(ada).link.connection(room.id), connection):
            await way.flush(5)
        assert [read_envelope(frame).counter for frame in frames] == [0, 1]
        assert os.waitstatus_to_exitcode(status) == 0


@pytest.mark.parametrize(
    ("counter", "size", "spent"),
    [
        (0, 0, False),
        (MAX_COUNTER - 1, 0, False),
        (MAX_COUNTER, 0, True),
        (1, SESSION_BYTES - MAX_FRAME, False),
        (1, SESSION_BYTES - MAX_FRAME + 1, True),
    ],
)
def test_a_session_is_spent_when_another_frame_might_exceed_either_budget(counter: int, size: int, spent: bool) -> None:
    session = Session(1, SESSION_BYTES)
    session.counter, session.bytes = counter, size
    assert session.spent is spent


def test_each_session_has_an_id_of_its_own() -> None:
    assert len({Session(1, SESSION_BYTES).id for _ in range(1000)}) == 1000


def test_nothing_is_sealed_beyond_a_budget() -> None:
    content, key = Content(0, EMPTY, EMPTY, (b"x",)), bytes(32)
    seal_frame(identity("ada").signing, key, EPOCH, bytes(16), MAX_COUNTER - 1, content)
    with pytest.raises(TooLargeError, match="start a new session"):
        seal_frame(identity("ada").signing, key, EPOCH, bytes(16), MAX_COUNTER, content)
    seal_chunks(key, b"x", MAX_CHUNKS - 1, ends=True)
    with pytest.raises(TooLargeError, match="2\\^32 chunks"):
        seal_chunks(key, b"x", MAX_CHUNKS, ends=True)
    with pytest.raises(TooLargeError):
        chunks(MAX_CHUNKS * CHUNK + 1)


def test_the_budgets_are_those_that_are_written_down() -> None:
    assert (MAX_COUNTER, SESSION_BYTES) == (2**32, 2**40)
    # The birthday bound for n 16-byte blocks under one key is n^2 / 2^129.
    assert (SESSION_BYTES // 16) ** 2 / 2**129 == 2**-57
    assert (MAX_CHUNKS * CHUNK // 16) ** 2 / 2**129 == 2**-41
