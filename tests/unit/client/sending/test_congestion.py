"""The congestion window."""

from hypothesis import given
from hypothesis import strategies as st

from unibus.client._sending.batching import (
    INITIAL_WINDOW_BYTES,
    MAX_GROUP_BYTES,
    MAX_MESSAGE_BYTES,
    MAX_WINDOW_BYTES,
    CongestionWindow,
)

FRAMES = 200
ACK_TIMEOUT = 3.0


def simulate(rate: float, delay: float, congestion: CongestionWindow) -> list[float]:
    """Simulate a saturated link of `rate` bytes per second, and return the round trip times."""
    round_trips = []
    for _ in range(FRAMES):
        round_trips.append(delay + congestion.window / rate)
        congestion.record_ack(congestion.window, round_trips[-1])
    return round_trips


def test_fast_link_reaches_maximum() -> None:
    congestion = CongestionWindow()
    simulate(300e6, 0.001, congestion)
    assert congestion.window == MAX_WINDOW_BYTES


def test_latency_does_not_shrink_window() -> None:
    congestion = CongestionWindow()
    simulate(300e6, 0.9, congestion)
    assert congestion.window == MAX_WINDOW_BYTES


def test_slow_link_stays_below_ack_timeout() -> None:
    for rate in (32e3, 125e3, 1.25e6):
        assert max(simulate(rate, 0.05, CongestionWindow())) < ACK_TIMEOUT, rate


def test_window_follows_bandwidth_changes() -> None:
    congestion = CongestionWindow()
    simulate(300e6, 0.001, congestion)
    assert simulate(500e3, 0.001, congestion)[-1] < 1
    simulate(300e6, 0.001, congestion)
    assert congestion.window == MAX_WINDOW_BYTES


def test_small_frames_do_not_grow_window() -> None:
    congestion = CongestionWindow()
    for _ in range(FRAMES):
        congestion.record_ack(300, 0.0005)
    assert congestion.window == INITIAL_WINDOW_BYTES


@given(st.lists(st.tuples(st.integers(200, MAX_MESSAGE_BYTES), st.floats(0, 60)) | st.none()))
def test_window_stays_within_bounds(events: list[tuple[int, float] | None]) -> None:
    congestion = CongestionWindow()
    for event in events:
        if event is None:
            congestion.record_timeout()
            assert congestion.window == MAX_GROUP_BYTES
        else:
            congestion.record_ack(*event)
        assert MAX_GROUP_BYTES <= congestion.window <= MAX_WINDOW_BYTES < MAX_MESSAGE_BYTES
