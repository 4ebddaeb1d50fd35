"""Batching of messages into frames."""

import asyncio

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.builders import identity
from unibus._errors import BrokerUnavailableError
from unibus.client._sending.batching import MAX_GROUP_BYTES, MAX_MESSAGE_BYTES, MAX_MESSAGES_PER_FRAME, Batcher
from unibus.client.messages import Position
from unibus.crypto.frames import MAX_FRAME_BYTES, MESSAGE_OVERHEAD, FrameContent, seal_frame
from unibus.crypto.heads import EMPTY_HEAD
from unibus.crypto.roomkey import EpochRef
from unibus.errors import TooLargeError

SIZES = st.integers(0, 40) | st.sampled_from(
    [MAX_GROUP_BYTES // 2, MAX_GROUP_BYTES - MESSAGE_OVERHEAD, MAX_GROUP_BYTES, MAX_MESSAGE_BYTES]
)
BATCH_LIMITS = st.sampled_from([1, MAX_GROUP_BYTES, 3 * MAX_GROUP_BYTES, MAX_MESSAGE_BYTES])


@given(st.lists(st.lists(SIZES, max_size=12), max_size=6), BATCH_LIMITS)
def test_batches_preserve_order_and_size_limit(bursts: list[list[int]], max_bytes: int) -> None:
    loop = asyncio.new_event_loop()
    try:
        batcher = Batcher(loop)
        inputs: list[bytes] = []
        outputs: list[bytes] = []
        for burst in bursts:
            for size in burst:
                message = len(inputs).to_bytes(4, "big") + bytes(max(0, min(size, MAX_MESSAGE_BYTES) - 4))
                inputs.append(message)
                batcher.add(message)
            batch = batcher.take(max_bytes)
            outputs += batch.messages if batch else []
        while batch := batcher.take(max_bytes):
            size = sum(len(message) + MESSAGE_OVERHEAD for message in batch.messages)
            assert batch.messages
            assert size <= max(max_bytes, MAX_GROUP_BYTES) or len(batch.messages) == 1
            outputs += batch.messages
        assert outputs == inputs
        assert batcher.size == 0
    finally:
        loop.close()


async def test_message_count_is_limited() -> None:
    batcher = Batcher(asyncio.get_running_loop())
    for _ in range(MAX_MESSAGES_PER_FRAME + 1):
        batcher.add(b"")
    first, second = batcher.take(MAX_MESSAGE_BYTES), batcher.take(MAX_MESSAGE_BYTES)
    assert first is not None
    assert second is not None
    assert (len(first.messages), len(second.messages)) == (MAX_MESSAGES_PER_FRAME, 1)


async def test_message_size_limit_matches_frame_size() -> None:
    batcher = Batcher(asyncio.get_running_loop())
    with pytest.raises(TooLargeError, match=f"at most {MAX_MESSAGE_BYTES} bytes"):
        batcher.add(bytes(MAX_MESSAGE_BYTES + 1))
    assert batcher.size == 0
    batcher.add(bytes(MAX_MESSAGE_BYTES))
    batch = batcher.take(MAX_MESSAGE_BYTES)
    assert batch is not None
    content = FrameContent(0, EMPTY_HEAD, EMPTY_HEAD, tuple(batch.messages))
    epoch = EpochRef("A" * 43, "a" * 26, 1)
    assert len(seal_frame(identity("ada").signing, bytes(32), epoch, bytes(16), 0, content).data) <= MAX_FRAME_BYTES


async def test_take_respects_max_bytes() -> None:
    batcher = Batcher(asyncio.get_running_loop())
    for _ in range(8):
        batcher.add(bytes(MAX_GROUP_BYTES - MESSAGE_OVERHEAD))
    outputs = [
        batcher.take(max_bytes)
        for max_bytes in (
            MAX_GROUP_BYTES,
            3 * MAX_GROUP_BYTES,
            1,
            2 * MAX_GROUP_BYTES - 1,
            8 * MAX_GROUP_BYTES,
            MAX_GROUP_BYTES,
        )
    ]
    assert [len(batch.messages) if batch else 0 for batch in outputs] == [1, 3, 1, 1, 2, 0]


async def test_positions_survive_a_cancelled_waiter() -> None:
    batcher = Batcher(asyncio.get_running_loop())
    futures = [batcher.add(bytes(MAX_GROUP_BYTES // 2 + 1)) for _ in range(3)]
    batch = batcher.take(MAX_MESSAGE_BYTES)
    assert batch is not None
    assert len(batch.groups) == 3
    waiter = asyncio.ensure_future(futures[1])
    await asyncio.sleep(0)
    waiter.cancel()
    await asyncio.gather(waiter, return_exceptions=True)
    batch.settle(17)
    assert [await future for future in futures] == [Position(17, 0), Position(17, 1), Position(17, 2)]


async def test_only_old_messages_expire() -> None:
    batcher = Batcher(asyncio.get_running_loop())
    batcher.add(b"one")
    batcher.add(b"two")
    assert batcher.take_expired(10, cutoff=0) is None
    batcher.add(b"three")
    assert batcher.take_expired(11, cutoff=1) is None
    batcher.add(b"four")
    expired = batcher.take_expired(20, cutoff=10)
    assert expired is not None
    assert expired.messages == [b"one", b"two"]
    assert batcher.take_expired(21, cutoff=10) is None
    remaining = batcher.take(MAX_MESSAGE_BYTES)
    assert remaining is not None
    assert remaining.messages == [b"three", b"four"]
    assert batcher.size == 0


async def test_failure_reaches_every_message() -> None:
    batcher = Batcher(asyncio.get_running_loop())
    futures = [batcher.add(b"x") for _ in range(2)]
    (batch,) = batcher.take_all()
    assert batcher.take(MAX_MESSAGE_BYTES) is None
    batch.settle(BrokerUnavailableError("gone"))
    for future in futures:
        with pytest.raises(BrokerUnavailableError, match="gone"):
            await future
