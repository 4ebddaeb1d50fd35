"""Chooses the time between two scrubs. No I/O."""

MIN_INTERVAL = 6 * 3600
MAX_INTERVAL = 24 * 3600
SECONDS_PER_GIB = 90 * 60
"""A scrub takes about 100 s of CPU time for each GiB of small frames, so this interval limits it to 2% of a core."""


def choose_interval(configured: float | None, stored_bytes: int) -> float:
    """Return the seconds between two scrubs: the `configured` interval, or else a default that grows with the store."""
    if configured is not None:
        return configured
    proportional = SECONDS_PER_GIB * stored_bytes / 2**30
    return min(MAX_INTERVAL, max(MIN_INTERVAL, proportional))
