"""Exponential backoff with jitter."""

import random
from collections.abc import Callable, Generator


def backoff_delays(
    initial: float = 0.1, cap: float = 5.0, jitter: Callable[[float, float], float] = random.uniform
) -> Generator[float, None, None]:
    """Yield retry delays in seconds, each between 50 and 100% of a limit that doubles up to `cap`."""
    limit = initial
    while True:
        yield jitter(limit / 2, limit)
        limit = min(cap, limit * 2)
