"""How far behind a saved cursor looks."""

import pytest

from unibus.client._reading.lag import Lag, measure_lag

NOW = 1_800_000_000
WEEK = 7 * 86_400


@pytest.mark.parametrize(
    ("elapsed", "max_age", "expected"),
    [
        (8, 60, Lag(0, is_behind=False)),  # just before an idle reader's next save
        (3602, WEEK, Lag(0, is_behind=False)),
        (3602, None, Lag(0, is_behind=False)),
        (-600, 60, Lag(0, is_behind=False)),  # the clock went back
        (30, 60, Lag(30, is_behind=False)),
        (31, 60, Lag(31, is_behind=True)),
        (WEEK, None, Lag(WEEK, is_behind=False)),
    ],
)
def test_lag_allows_for_the_save_interval(elapsed: int, max_age: int | None, expected: Lag) -> None:
    assert measure_lag(NOW - elapsed, max_age, NOW) == expected


def test_reader_that_never_got_past_the_oldest_message_is_behind() -> None:
    assert measure_lag(None, WEEK, NOW) == Lag(None, is_behind=True)
    assert measure_lag(None, None, NOW) == Lag(None, is_behind=False)
