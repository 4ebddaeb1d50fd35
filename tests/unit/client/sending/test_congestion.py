"""The congestion window."""

from hypothesis import given
from hypothesis import strategies as st

from unibus.client._sending.batching import MAX_MESSAGE, PIECE
from unibus.client._sending.congestion import INITIAL_WINDOW_BYTES, MAX_WINDOW_BYTES, CongestionWindow

FRAMES = 200
ACK_SECONDS = 3.0


def over(rate: float, delay: float, pace: CongestionWindow) -> list[float]:
    """Simulate a saturated link of `rate` bytes per second, and return the round trip times."""
    took = []
    for _ in range(FRAMES):
        took.append(delay + pace.window / rate)
        pace.acknowledged(pace.window, took[-1])
    return took


def test_over_a_fast_way_frames_become_as_large_as_they_may() -> None:
    pace = CongestionWindow()
    over(300e6, 0.001, pace)
    assert pace.window == MAX_WINDOW_BYTES


def test_a_long_way_is_no_slow_one() -> None:
    pace = CongestionWindow()
    over(300e6, 0.9, pace)
    assert pace.window == MAX_WINDOW_BYTES


def test_over_a_slow_way_nothing_waits_until_it_is_taken_for_lost() -> None:
    for rate in (32e3, 125e3, 1.25e6):
        assert max(over(rate, 0.05, CongestionWindow())) < ACK_SECONDS, rate


def test_a_way_that_becomes_slow_is_given_less() -> None:
    pace = CongestionWindow()
    over(300e6, 0.001, pace)
    assert over(500e3, 0.001, pace)[-1] < 1
    over(300e6, 0.001, pace)
    assert pace.window == MAX_WINDOW_BYTES


def test_one_message_at_a_time_says_nothing_of_what_more_would_take() -> None:
    pace = CongestionWindow()
    for _ in range(FRAMES):
        pace.acknowledged(300, 0.0005)
    assert pace.window == INITIAL_WINDOW_BYTES


@given(st.lists(st.tuples(st.integers(200, MAX_MESSAGE), st.floats(0, 60)) | st.none()))
def test_it_stays_within_its_bounds(said: list[tuple[int, float] | None]) -> None:
    pace = CongestionWindow()
    for one in said:
        if one is None:
            pace.timed_out()
            assert pace.window == PIECE
        else:
            pace.acknowledged(*one)
        assert PIECE <= pace.window <= MAX_WINDOW_BYTES < MAX_MESSAGE
