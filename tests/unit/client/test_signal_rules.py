"""Signal format and limits, the dropping queue, and pinning of subscribed rooms."""

import asyncio

import pytest

from tests.support.builders import user
from tests.support.connections import StubBus
from unibus._errors import BrokerUnavailableError, FrameInvalidError, SignalStaleError
from unibus.client._nats.dialer import NatsAddress
from unibus.client._nats.manager import MAX_PINNED_ROOMS, MAX_ROOMS_PER_CONNECTION
from unibus.client._signals.dropping_queue import DroppingQueue
from unibus.client._signals.rules import (
    ID_BYTES,
    MAX_SIGNAL_AGE,
    MAX_SIGNAL_BYTES,
    MAX_SIGNAL_FRAME_BYTES,
    REPLY,
    REQUEST,
    DirectSignal,
    check_fresh,
    check_recipient,
    check_size,
    parse_recipient,
    read_direct_signal,
    read_signal,
)
from unibus.crypto.frames import FrameContent, seal_frame, signal_purpose
from unibus.crypto.heads import EMPTY_HEAD
from unibus.crypto.identity import IdentityKeys
from unibus.crypto.roomkey import EpochRef
from unibus.errors import LimitReachedError, TooLargeError
from unibus.model.subjects import ALL, room_signals

ADA = IdentityKeys.from_secret(bytes(32))
NOW = 1_800_000_000.0
REQUEST_ID = bytes(ID_BYTES)


def content(*parts: bytes, sent_at: float = NOW) -> FrameContent:
    """Build frame content. `sent_at` is in Unix seconds."""
    return FrameContent(int(sent_at * 1000), EMPTY_HEAD, EMPTY_HEAD, parts)


@pytest.mark.parametrize("age", [-MAX_SIGNAL_AGE, 0, MAX_SIGNAL_AGE])
def test_recent_signal_is_accepted(age: float) -> None:
    check_fresh(content(b"x", sent_at=NOW - age), NOW, "ada")


@pytest.mark.parametrize(
    ("sent_at", "expected"),
    [
        (NOW - 31, "31 s ago: .* too busy to read it"),
        (NOW + 31, "31 s in the future: a clock is wrong"),
        (0, "ago"),
        (2**60, "in the future"),
    ],
)
def test_old_or_future_signal_is_rejected(sent_at: float, expected: str) -> None:
    with pytest.raises(SignalStaleError, match=expected):
        check_fresh(content(b"x", sent_at=sent_at), NOW, "ada")


def test_broadcast_format() -> None:
    assert read_signal(content(b"")) == b""
    assert read_signal(content(check_size(bytes(MAX_SIGNAL_BYTES)))) == bytes(MAX_SIGNAL_BYTES)
    for parts in ((b"a", b"b"), (bytes(MAX_SIGNAL_BYTES + 1),), (REQUEST, REQUEST_ID, b"")):
        with pytest.raises(FrameInvalidError):
            read_signal(content(*parts))
    with pytest.raises(TooLargeError):
        check_size(bytes(MAX_SIGNAL_BYTES + 1))


def test_direct_signal_format() -> None:
    expected = DirectSignal(REPLY, REQUEST_ID, bytes(MAX_SIGNAL_BYTES))
    assert read_direct_signal(content(*expected)) == expected
    for parts in (
        (b"x",),
        (REQUEST, REQUEST_ID),
        (REQUEST, REQUEST_ID[1:], b""),
        (REQUEST, REQUEST_ID + b"0", b""),
        (REQUEST, REQUEST_ID, bytes(MAX_SIGNAL_BYTES + 1)),
        (REQUEST, REQUEST_ID, b"", b""),
    ):
        with pytest.raises(FrameInvalidError):
            read_direct_signal(content(*parts))


def test_largest_signal_matches_frame_limit() -> None:
    ref, parts = EpochRef("bus", "room", 1), DirectSignal(REQUEST, REQUEST_ID, bytes(MAX_SIGNAL_BYTES))
    frame = seal_frame(ADA.signing, bytes(32), ref, bytes(16), 0, content(*parts), signal_purpose(user("ada"))).data
    assert len(frame) == MAX_SIGNAL_FRAME_BYTES


def test_recipient_must_be_self_or_all() -> None:
    assert parse_recipient(room_signals("room", "UADA")) == ALL
    assert parse_recipient(room_signals("room", "UADA", "UBOB")) == "UBOB"
    check_recipient(ALL, "UBOB")
    check_recipient("UBOB", "UBOB")
    with pytest.raises(FrameInvalidError):
        check_recipient("UADA", "UBOB")


async def test_full_queue_drops_oldest() -> None:
    queue: DroppingQueue[int] = DroppingQueue(3)
    for number in range(5):
        queue.put(number)
    assert [await queue.get() for _ in range(3)] == [2, 3, 4]
    assert queue.dropped == 2
    getter = asyncio.create_task(queue.get())
    await asyncio.sleep(0)
    queue.put(5)
    queue.fail(BrokerUnavailableError("over"))
    assert await getter == 5
    with pytest.raises(BrokerUnavailableError, match="over"):
        await queue.get()


async def test_pinned_rooms_are_not_displaced() -> None:
    async def never_called() -> list[NatsAddress]:
        raise AssertionError("nothing connects here")

    manager = StubBus(never_called).create_manager()
    for number in range(MAX_PINNED_ROOMS):
        manager.pin_room(f"heard {number}")
    manager.pin_room("heard 0")
    with pytest.raises(LimitReachedError, match="at most 100 rooms"):
        manager.pin_room("one more")
    for number in range(MAX_ROOMS_PER_CONNECTION):
        manager.add_room(f"written {number}")
    assert len(manager.rooms) == MAX_ROOMS_PER_CONNECTION
    assert {f"heard {number}" for number in range(MAX_PINNED_ROOMS)} < set(manager.rooms)
    manager.unpin_room("heard 0")
    manager.pin_room("one more")
    assert "heard 0" not in manager.rooms
