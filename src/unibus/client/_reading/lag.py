"""Tells from a durable reader's saved cursor how far behind the reader is. No I/O.

An idle reader saves its cursor only now and then, so a saved time that is younger than that interval shows no lag.
"""

from typing import NamedTuple

from unibus.client._reading.delivery import IDLE_TIMEOUT

MAX_SAVE_INTERVAL = 3600.0  # seconds between two saves of an idle reader's cursor
SAVES_PER_AGE_LIMIT = 10


class Lag(NamedTuple):
    """How far behind a reader is.

    Attributes:
        seconds: The time since the reader caught up. It is 0 if the reader may be keeping up, and None if the reader
            has not read anything yet.
        is_behind: Whether the reader has used over half of the room's age limit.
    """

    seconds: float | None
    is_behind: bool


def save_interval(max_age: int | None) -> float:
    """Return the seconds between two saves of an idle reader's cursor, in a room with this age limit."""
    return MAX_SAVE_INTERVAL if max_age is None else min(MAX_SAVE_INTERVAL, max_age / SAVES_PER_AGE_LIMIT)


def measure_lag(read_until: float | None, max_age: int | None, now: float) -> Lag:
    """Return the lag of a reader that has processed everything up to `read_until`. Times are in Unix seconds."""
    if read_until is None:  # such a reader is usually at the room's oldest message, which expires next
        return Lag(None, is_behind=max_age is not None)
    elapsed = now - read_until
    if elapsed <= save_interval(max_age) + IDLE_TIMEOUT:  # a save waits for the node's next idle heartbeat
        return Lag(0.0, is_behind=False)
    return Lag(elapsed, is_behind=max_age is not None and elapsed > max_age / 2)
