"""Traffic rate limits and bans."""

import pytest

from unibus.server.broker.connections.traffic import (
    BAN_SECONDS,
    BYTE_BURST,
    BYTE_RATE,
    MESSAGE_BURST,
    MESSAGE_RATE,
    TrafficCounters,
    TrafficLimiter,
)


def offenders(*counts: tuple[int, str, TrafficCounters, float], now: float) -> list[str]:
    """Return the users over the limit after these counts."""
    traffic = TrafficLimiter()
    for count in counts:
        traffic.count(*count)
    return traffic.users_over_limit(now)


def sized(extra: int) -> TrafficCounters:
    """Return counters for one message of the burst size plus `extra` bytes."""
    return TrafficCounters(1, BYTE_BURST + extra)


FULL_BURST, OVER_BURST, ONE_MESSAGE = (
    TrafficCounters(MESSAGE_BURST, 1),
    TrafficCounters(MESSAGE_BURST + 1, 1),
    TrafficCounters(1, 1),
)


@pytest.mark.parametrize(
    ("counts", "expected"),
    [
        ([(1, "a", FULL_BURST, 5.0)], []),
        ([(1, "a", OVER_BURST, 5.0)], ["a"]),
        ([(1, "a", sized(0), 5.0)], []),
        ([(1, "a", sized(1), 5.0)], ["a"]),
        ([(1, "a", FULL_BURST, 5.0), (2, "a", ONE_MESSAGE, 5.0), (3, "b", FULL_BURST, 5.0)], ["a"]),
        ([(1, "a", FULL_BURST, 0.0), (1, "a", TrafficCounters(MESSAGE_BURST + 5 * MESSAGE_RATE, 1), 5.0)], []),
        ([(1, "a", FULL_BURST, 0.0), (1, "a", TrafficCounters(MESSAGE_BURST + 5 * MESSAGE_RATE + 1, 1), 5.0)], ["a"]),
        ([(1, "a", FULL_BURST, 5.0), (1, "a", FULL_BURST, 5.0), (1, "a", FULL_BURST, 5.0)], []),
        ([(1, "a", sized(0), 0.0), (1, "a", sized(5 * BYTE_RATE), 5.0)], []),
        ([(1, "a", sized(0), 0.0), (1, "a", sized(5 * BYTE_RATE + 1), 5.0)], ["a"]),
        ([(1, "a", ONE_MESSAGE, 0.0), (1, "a", sized(2), 5.0)], ["a"]),  # idle time earns no credit
        ([(1, "a", OVER_BURST, 5.0), (1, "a", TrafficCounters(), 5.0)], ["a"]),  # nor does a counter reset
        ([(1, "a", sized(1), 5.0), (1, "a", TrafficCounters(), 5.0)], ["a"]),
    ],
)
def test_burst_limits(counts: list[tuple[int, str, TrafficCounters, float]], expected: list[str]) -> None:
    assert offenders(*counts, now=5.0) == expected


@pytest.mark.parametrize(("rate", "after"), [(MESSAGE_RATE, None), (2 * MESSAGE_RATE, 6), (9_000, 2), (100_000, 1)])
def test_sustained_rate_is_detected_after_idle_period(rate: int, after: int | None) -> None:
    traffic = TrafficLimiter()
    traffic.count(1, "a", ONE_MESSAGE, 0.0)
    detected_at = None
    for second in range(1, 60):
        traffic.count(1, "a", TrafficCounters(1 + rate * second, 1), 1e6 + second)
        if detected_at is None and traffic.users_over_limit(1e6 + second):
            detected_at = second
    assert detected_at == after


def test_short_connections_are_counted_and_forgotten() -> None:
    traffic = TrafficLimiter()
    for cid in range(MESSAGE_BURST // 1000 + 1):
        traffic.on_disconnect(cid, "a", TrafficCounters(1000, 1000), 5.0)
    assert traffic.users_over_limit(5.0) == ["a"]
    traffic.ban("a", 5.0)
    assert traffic.users_over_limit(5.0) == []
    traffic.on_disconnect(99, "", OVER_BURST, 5.0)
    assert traffic.users_over_limit(5.0) == []
    traffic.on_disconnect(1, "b", FULL_BURST, 5.0)
    traffic.count(1, "b", ONE_MESSAGE, 5.0)  # a reused connection id
    assert traffic.users_over_limit(5.0) == ["b"]


def test_ban_expires() -> None:
    traffic = TrafficLimiter()
    traffic.ban("one", 100.0)
    assert traffic.is_banned("one", 100.0 + BAN_SECONDS - 0.1)
    assert not traffic.is_banned("one", 100.0 + BAN_SECONDS)
    assert not traffic.is_banned("other", 100.0)
