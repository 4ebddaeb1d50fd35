"""Traffic rate limits and bans."""

import pytest

from unibus.server.broker.connections.traffic import (
    BYTES,
    BYTES_AT_ONCE,
    KEPT_OUT,
    MESSAGES,
    MESSAGES_AT_ONCE,
    Pace,
    Received,
)


def over(*counts: tuple[int, str, Received, float], now: float) -> list[str]:
    """Return the users over the limit after these counts."""
    pace = Pace()
    for count in counts:
        pace.count(*count)
    return pace.too_fast(now)


def sized(more: int) -> Received:
    """Return counters for one message of the burst size plus `extra` bytes."""
    return Received(1, BYTES_AT_ONCE + more)


ALL, MORE, ONE = Received(MESSAGES_AT_ONCE, 1), Received(MESSAGES_AT_ONCE + 1, 1), Received(1, 1)


@pytest.mark.parametrize(
    ("counts", "found"),
    [
        ([(1, "a", ALL, 5.0)], []),
        ([(1, "a", MORE, 5.0)], ["a"]),
        ([(1, "a", sized(0), 5.0)], []),
        ([(1, "a", sized(1), 5.0)], ["a"]),
        ([(1, "a", ALL, 5.0), (2, "a", ONE, 5.0), (3, "b", ALL, 5.0)], ["a"]),
        ([(1, "a", ALL, 0.0), (1, "a", Received(MESSAGES_AT_ONCE + 5 * MESSAGES, 1), 5.0)], []),
        ([(1, "a", ALL, 0.0), (1, "a", Received(MESSAGES_AT_ONCE + 5 * MESSAGES + 1, 1), 5.0)], ["a"]),
        ([(1, "a", ALL, 5.0), (1, "a", ALL, 5.0), (1, "a", ALL, 5.0)], []),
        ([(1, "a", sized(0), 0.0), (1, "a", sized(5 * BYTES), 5.0)], []),
        ([(1, "a", sized(0), 0.0), (1, "a", sized(5 * BYTES + 1), 5.0)], ["a"]),
        ([(1, "a", ONE, 0.0), (1, "a", sized(2), 5.0)], ["a"]),  # idle time earns no credit
        ([(1, "a", MORE, 5.0), (1, "a", Received(), 5.0)], ["a"]),  # nor does a counter reset
        ([(1, "a", sized(1), 5.0), (1, "a", Received(), 5.0)], ["a"]),
    ],
)
def test_what_is_too_fast(counts: list[tuple[int, str, Received, float]], found: list[str]) -> None:
    assert over(*counts, now=5.0) == found


@pytest.mark.parametrize(("rate", "after"), [(MESSAGES, None), (2 * MESSAGES, 6), (9_000, 2), (100_000, 1)])
def test_whoever_goes_on_above_the_pace_is_found_however_long_they_kept_quiet(rate: int, after: int | None) -> None:
    pace = Pace()
    pace.count(1, "a", ONE, 0.0)
    found = None
    for second in range(1, 60):
        pace.count(1, "a", Received(1 + rate * second, 1), 1e6 + second)
        if found is None and pace.too_fast(1e6 + second):
            found = second
    assert found == after


def test_many_short_connections_are_counted_too_and_nothing_of_them_is_kept() -> None:
    pace = Pace()
    for cid in range(MESSAGES_AT_ONCE // 1000 + 1):
        pace.gone(cid, "a", Received(1000, 1000), 5.0)
    assert pace.too_fast(5.0) == ["a"]
    pace.keep_out("a", 5.0)
    assert pace.too_fast(5.0) == []
    pace.gone(99, "", MORE, 5.0)
    assert pace.too_fast(5.0) == []
    pace.gone(1, "b", ALL, 5.0)
    pace.count(1, "b", ONE, 5.0)  # a reused connection id
    assert pace.too_fast(5.0) == ["b"]


def test_being_kept_out_ends() -> None:
    pace = Pace()
    pace.keep_out("one", 100.0)
    assert pace.kept_out("one", 100.0 + KEPT_OUT - 0.1)
    assert not pace.kept_out("one", 100.0 + KEPT_OUT)
    assert not pace.kept_out("other", 100.0)
