"""When a nats-server that does not answer is restarted."""

from collections.abc import Callable

import pytest

from unibus.server.broker.session.stall import MAX_STALL, MIN_READ_BYTES, SCAN_TIMEOUT, StallTracker

POLL_SECONDS = 10


def find_restart_time(tracker: StallTracker, bytes_read: Callable[[int], int | None], start: int = 0) -> int:
    polls = range(0, 2 * int(MAX_STALL), POLL_SECONDS)
    return next(elapsed for elapsed in polls if tracker.record_timeout(start + elapsed, bytes_read(elapsed)))


@pytest.mark.parametrize(
    ("bytes_read", "seconds"),
    [
        pytest.param(lambda _: 10**12, 70, id="reads nothing"),
        pytest.param(lambda _: None, 70, id="unknown"),
        pytest.param(lambda now: now * 100_000, 70, id="only pings"),
        pytest.param(lambda now: -(now % 20) * MIN_READ_BYTES, 70, id="inexact samples"),
        pytest.param(lambda now: min(now, 200) * MIN_READ_BYTES, 270, id="stops reading"),
        pytest.param(lambda now: now * MIN_READ_BYTES, 3610, id="reads forever"),
    ],
)
def test_only_reading_postpones_the_restart(bytes_read: Callable[[int], int | None], seconds: int) -> None:
    assert find_restart_time(StallTracker(), bytes_read) == seconds < SCAN_TIMEOUT


def test_answer_ends_the_stall() -> None:
    tracker = StallTracker()
    tracker.record_timeout(0, 0)
    tracker.record_timeout(10, MIN_READ_BYTES)
    tracker.record_answer()
    assert find_restart_time(tracker, lambda _: 10**12, start=3600) == 70
    assert not tracker.is_reading
