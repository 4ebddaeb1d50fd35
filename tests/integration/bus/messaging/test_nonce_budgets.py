"""Keys are replaced before they reach their usage limits, and nonces are never reused."""

import asyncio
import os
from contextlib import aclosing
from itertools import pairwise

import pytest

from tests.support.builders import identity, seal_chunks
from tests.support.clients import TIMEOUT, BusEndpoint, tail
from tests.support.internals import context_of, new_sealer, session_of
from unibus.client._nats.connection import CONNECT_TIMEOUT
from unibus.client._sending.sealer import SenderSession
from unibus.crypto.blobs import CHUNK_BYTES, MAX_CHUNKS, chunk_count
from unibus.crypto.frames import (
    MAX_COUNTER,
    MAX_FRAME_BYTES,
    MAX_SESSION_BYTES,
    FrameContent,
    read_envelope,
    seal_frame,
)
from unibus.crypto.heads import EMPTY_HEAD
from unibus.crypto.roomkey import EpochRef
from unibus.errors import InvalidInputError, TooLargeError
from unibus.model.subjects import room_signals

EPOCH = EpochRef("b" * 43, "r" * 26, 1)


async def test_sessions_roll_over_without_nonce_reuse(endpoint: BusEndpoint) -> None:
    """With a budget of three large frames, ten frames need four sessions."""
    await endpoint.bootstrap()
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada:
        room = await ada.create_room("ops")
        sealer = new_sealer(ada, room, session_bytes=3 * MAX_FRAME_BYTES)
        frames = [(await sealer.prepare(force_sync=False))([bytes(900_000)]).data for _ in range(10)]
        nonces = [(frame.session, frame.counter) for frame in map(read_envelope, frames)]
        assert len(set(nonces)) == 10
        assert len({session for session, _ in nonces}) == 4
        assert all(current[0] != previous[0] or current[1] == previous[1] + 1 for previous, current in pairwise(nonces))
        connection = await context_of(ada).connections.acquire(room.id)
        for frame in frames:
            await connection.nats.publish(f"room.{room.id}.msg.{ada.user_id}", frame)
        async with tail(room) as reader:
            assert [len(text) for text in await reader.wait_for(10)] == [900_000] * 10
            assert reader.rejected == []


@pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")
async def test_forks_and_threads_cannot_reuse_nonces(endpoint: BusEndpoint) -> None:
    """A fork inherits the nonce counter, and `multiprocessing` forks by default before Python 3.14."""
    await endpoint.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        room = await ada.create_room("ops")
        await room.add("bob")
        frames = list[bytes]()
        connection = await context_of(bob).connections.acquire((await bob.room(room.id)).id)
        await connection.nats.listen(room_signals(room.id), lambda msg: frames.append(msg.data))
        await connection.flush(CONNECT_TIMEOUT)
        await room.signal("before")
        child = os.fork()
        if child == 0:
            rejected = False
            try:
                asyncio.run(room.signal("from the fork"))
            except InvalidInputError:
                rejected = True
            finally:
                os._exit(0 if rejected else 1)
        _, status = await asyncio.to_thread(os.waitpid, child, 0)
        with pytest.raises(InvalidInputError, match="thread"):
            await asyncio.to_thread(asyncio.run, room.signal("from a thread"))
        await room.signal("after")
        for peer in (await context_of(ada).connections.acquire(room.id), connection):
            await peer.flush(5)
        assert [read_envelope(frame).counter for frame in frames] == [0, 1]
        assert os.waitstatus_to_exitcode(status) == 0


@pytest.mark.parametrize(
    ("counter", "size", "exhausted"),
    [
        (0, 0, False),
        (MAX_COUNTER - 1, 0, False),
        (MAX_COUNTER, 0, True),
        (1, MAX_SESSION_BYTES - MAX_FRAME_BYTES, False),
        (1, MAX_SESSION_BYTES - MAX_FRAME_BYTES + 1, True),
    ],
)
def test_session_is_exhausted_before_either_limit(counter: int, size: int, exhausted: bool) -> None:
    session = SenderSession(1, MAX_SESSION_BYTES)
    session.counter, session.bytes = counter, size
    assert session.exhausted is exhausted


def test_session_ids_are_unique() -> None:
    assert len({SenderSession(1, MAX_SESSION_BYTES).id for _ in range(1000)}) == 1000


def test_sealing_beyond_a_limit_fails() -> None:
    content, key = FrameContent(0, EMPTY_HEAD, EMPTY_HEAD, (b"x",)), bytes(32)
    seal_frame(identity("ada").signing, key, EPOCH, bytes(16), MAX_COUNTER - 1, content)
    with pytest.raises(TooLargeError, match="start a new session"):
        seal_frame(identity("ada").signing, key, EPOCH, bytes(16), MAX_COUNTER, content)
    seal_chunks(key, b"x", MAX_CHUNKS - 1, final=True)
    with pytest.raises(TooLargeError, match="2\\^32 chunks"):
        seal_chunks(key, b"x", MAX_CHUNKS, final=True)
    with pytest.raises(TooLargeError):
        chunk_count(MAX_CHUNKS * CHUNK_BYTES + 1)


def test_limits_give_the_documented_security_bounds() -> None:
    assert (MAX_COUNTER, MAX_SESSION_BYTES) == (2**32, 2**40)
    # The birthday bound for n 16-byte blocks under one key is n^2 / 2^129.
    assert (MAX_SESSION_BYTES // 16) ** 2 / 2**129 == 2**-57
    assert (MAX_CHUNKS * CHUNK_BYTES // 16) ** 2 / 2**129 == 2**-41


async def test_a_client_that_returns_to_a_snapshot_starts_new_sessions(endpoint):
    await endpoint.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), endpoint.connect_as("ada") as ada, endpoint.connect_as("bob") as bob:
        room = await ada.create_room("ops")
        await room.add("bob")
        bobs_room = await bob.room("ops")
        signals = bobs_room.signals()

        async def send(text):
            received = asyncio.ensure_future(anext(signals))
            await bobs_room.listen()
            await room.send(text)
            await room.signal(text)
            assert (await received).text == text

        async with tail(bobs_room) as reader, aclosing(signals):
            await send("before the snapshot")
            sealers = session_of(room).sealer, session_of(room).signals.sealer
            snapshot = [(sealer._session, sealer._session.counter) for sealer in sealers]  # noqa: SLF001 - its memory
            await send("after the snapshot")
            for session, counter in snapshot:
                session.counter = counter
            await (await context_of(ada).connections.acquire(room.id)).close()
            await send("after the return")

            assert await reader.wait_for(3) == ["before the snapshot", "after the snapshot", "after the return"]
            assert reader.rejected == []
