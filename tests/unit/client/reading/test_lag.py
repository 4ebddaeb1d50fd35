"""A reader's lag is the age of its first unread message."""

import pytest

from unibus.client._reading.lag import Lag, measure_lag

NOW = 1_800_000_000.0
HOUR = 3600


@pytest.mark.parametrize(
    ("unread_for", "stopped_for", "max_age", "expected"),
    [
        (None, 0, HOUR, Lag(0, is_behind=False)),
        (5, 0, None, Lag(5, is_behind=False)),
        (-5, 0, None, Lag(0, is_behind=False)),  # the node's clock is ahead
        (HOUR / 2, HOUR, HOUR, Lag(HOUR / 2, is_behind=False)),
        (HOUR / 2 + 1, 0, HOUR, Lag(HOUR / 2 + 1, is_behind=True)),
        (None, HOUR + 1, HOUR, Lag(0, is_behind=True)),  # the unread messages may all have expired
        (None, 100 * HOUR, None, Lag(0, is_behind=False)),
        (None, None, HOUR, Lag(0, is_behind=False)),
    ],
)
def test_lag(unread_for, stopped_for, max_age, expected):
    first_unread_at = None if unread_for is None else NOW - unread_for
    kept_up_at = None if stopped_for is None else NOW - stopped_for
    assert measure_lag(first_unread_at, kept_up_at, max_age, NOW) == expected
