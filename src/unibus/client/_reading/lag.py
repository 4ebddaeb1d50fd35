"""Tells how far behind a durable reader is. No I/O."""

from typing import NamedTuple


class Lag(NamedTuple):
    """How far behind a reader is.

    Attributes:
        seconds: The age of the first unread message, or 0 if there is none.
        is_behind: Whether unread messages have used over half of the room's age limit, or may have expired.
    """

    seconds: float
    is_behind: bool


def measure_lag(first_unread_at: float | None, kept_up_at: float | None, max_age: int | None, now: float) -> Lag:
    """Return a reader's lag. Times are in Unix seconds.

    Args:
        first_unread_at: When the first unread message that the room still has was stored, if there is one.
        kept_up_at: The reader had missed nothing up to this time, if that is known.
        max_age: The room's age limit.
        now: The current time.
    """
    seconds = 0.0 if first_unread_at is None else max(0.0, now - first_unread_at)
    if max_age is None:
        return Lag(seconds, is_behind=False)
    may_have_expired = kept_up_at is not None and now - kept_up_at > max_age
    return Lag(seconds, is_behind=seconds > max_age / 2 or may_have_expired)
