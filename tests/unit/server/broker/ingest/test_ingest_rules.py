"""The pure parts of the ingest service: validation, rate limits and fair queueing."""

import json

import pytest

from unibus.server.broker.connections.traffic import MESSAGE_BURST, TrafficCounters, TrafficLimiter
from unibus.server.broker.ingest.admission import (
    BYTE_BURST,
    FLOOD_BURST,
    FRAME_BURST,
    SenderRateLimiter,
    is_valid_reply_subject,
)
from unibus.server.broker.ingest.fair_queue import (
    NODE_IN_FLIGHT,
    NODE_PENDING,
    USER_IN_FLIGHT,
    USER_PENDING,
    FairQueue,
    PendingFrame,
)
from unibus.server.broker.ingest.group_commit import MIN_BATCH_FRAMES, form_group
from unibus.server.broker.ingest.overload import OverloadDetector

MIB = 1 << 20


def frame(user: str, data: bytes = b"") -> PendingFrame:
    return PendingFrame(user, "room", data, "", 0.0)


@pytest.mark.parametrize(
    "suffix", ["", ".", "X.a", ".*", ".>", ".a.*.b", "..a", ".a\rb", ".a\n", ".é", "." + "a" * 256]
)
def test_reply_must_be_a_literal_subject_in_the_senders_inbox(suffix: str) -> None:
    assert is_valid_reply_subject("_INBOX_U.a.b-_1", "U")
    assert not is_valid_reply_subject("_INBOX_U" + suffix, "U")


@pytest.mark.parametrize(
    ("size", "burst", "limit"),
    [(1, FRAME_BURST, "1500 frames per second"), (MIB, BYTE_BURST // MIB, "256 MiB per second")],
)
def test_rate_limit_is_per_user_and_names_itself(size: int, burst: int, limit: str) -> None:
    limits = SenderRateLimiter()
    assert not any(limits.acquire("a", size, 0.0) for _ in range(burst))
    rejection = limits.acquire("a", size, 0.0)
    assert rejection is not None
    error = json.loads(rejection.encode())["error"]
    assert (error["code"], error["type"]) == (429, "rate-limited")
    assert limit in error["description"]
    assert limits.acquire("b", size, 0.0) is None
    assert limits.acquire("a", size, error["retry_after"]) is None


def test_large_rejected_frames_count_more_towards_a_flood() -> None:
    limits = SenderRateLimiter()
    assert all(limits.try_acquire_unstored("a", 1, 0.0) for _ in range(FLOOD_BURST))
    assert not limits.try_acquire_unstored("a", 1, 0.0)
    assert not all(limits.try_acquire_unstored("b", MIB, 0.0) for _ in range(FLOOD_BURST // 8))


def test_ingested_frames_do_not_count_as_other_traffic() -> None:
    traffic = TrafficLimiter()
    for _ in range(100):
        traffic.exempt("a", 1)
    traffic.count(1, "a", TrafficCounters(40, 40), 0.0)
    traffic.count(2, "a", TrafficCounters(MESSAGE_BURST + 60, 60), 0.0)
    assert traffic.users_over_limit(0.0) == []
    traffic.count(1, "a", TrafficCounters(41, 40), 0.0)
    assert traffic.users_over_limit(0.0) == ["a"]


def test_users_are_served_round_robin_and_keep_their_order() -> None:
    queue = FairQueue()
    for name in ("a1", "a2", "a3", "b1", "b2", "c1"):
        queue.put(frame(name[0], name.encode()))
    assert [pending.data for pending in iter(queue.take, None)] == [b"a1", b"b1", b"c1", b"a2", b"b2", b"a3"]


@pytest.mark.parametrize(
    ("size", "pending", "in_flight"),
    [(1, USER_PENDING.frames, USER_IN_FLIGHT.frames), (MIB, USER_PENDING.bytes // MIB, USER_IN_FLIGHT.bytes // MIB)],
)
def test_full_queue_delays_only_its_user(size: int, pending: int, in_flight: int) -> None:
    queue, flood = FairQueue(), frame("a", bytes(size))
    assert not any(queue.put(flood) for _ in range(pending))
    assert queue.put(flood) is not None
    assert len(list(iter(queue.take, None))) == in_flight
    assert queue.put(frame("b")) is None
    assert queue.take() == frame("b")
    queue.finish(flood)
    assert queue.put(flood) is None
    assert queue.take() is flood


def test_all_users_together_are_bounded() -> None:
    queue, data = FairQueue(), bytes(MIB)
    assert not any(queue.put(frame(str(user), data)) for user in range(NODE_PENDING.bytes // MIB))
    assert queue.put(frame("last")) is not None
    assert len(list(iter(queue.take, None))) == NODE_IN_FLIGHT.bytes // MIB


@pytest.mark.parametrize(("slow_seconds", "now", "expected"), [(10, 10, False), (20, 20, True), (20, 61, False)])
def test_overload_needs_lasting_slowness_and_ends(slow_seconds: int, now: int, expected: bool) -> None:
    detector = OverloadDetector()
    for tenth in range(10 * slow_seconds):
        detector.record_slow_frame(tenth / 10)
    assert detector.is_overloaded(now) == expected


def test_user_who_cannot_batch_adds_one_sync_to_a_group() -> None:
    own = [frame("mallory", b"%d" % number) for number in range(16)]
    others = [frame(f"user-{number}") for number in range(MIN_BATCH_FRAMES)]
    assert form_group(own + others, lambda user: user != "mallory") == (others, own[:1], own[1:])
