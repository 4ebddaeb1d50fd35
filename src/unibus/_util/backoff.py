"""Exponential backoff with jitter."""

import random
from collections.abc import Generator


def backoff_delays(initial: float = 0.1, cap: float = 5.0, *, jitter: bool = True) -> Generator[float, None, None]:
    """Yield retry delays in seconds, which double up to `cap`. `jitter` shortens each at random by up to half."""
    limit = initial
    while True:
        yield random.uniform(limit / 2, limit) if jitter else limit  # noqa: S311 - jitter, not a secret
        limit = min(cap, limit * 2)
