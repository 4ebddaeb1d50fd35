"""Exponential backoff with jitter."""

import logging
import random
from collections.abc import Callable, Generator

waits = logging.getLogger("unibus.client.waits")
"""Logs, at INFO level, why an operation is taking longer than usual."""
PASSING = frozenset({429, 503, 504})
"""HTTP statuses that are worth a retry. No `VerificationError` has one of them."""


def delays(
    first: float = 0.1, cap: float = 5.0, spread: Callable[[float, float], float] = random.uniform
) -> Generator[float, None, None]:
    """Yield retry delays in seconds, each between 50 and 100% of a limit that doubles up to `cap`."""
    top = first
    while True:
        yield spread(top / 2, top)
        top = min(cap, top * 2)
