"""When an open urgent alert is notified again. No I/O or clocks."""

from collections.abc import Iterable

DELAYS = tuple(minutes * 60 for minutes in (5, 15, 30, 60, *range(5 * 60, 25 * 60 + 1, 4 * 60)))  # seconds


def is_reminder_due(starts: Iterable[float], previous: float, now: float) -> bool:
    """Return whether a room whose alerts began at `starts` needs a reminder after the one at `previous`.

    One reminder stands for all that were missed, and two are never closer together than the first delay.
    """
    return now - previous >= DELAYS[0] and any(previous < start + delay <= now for start in starts for delay in DELAYS)
