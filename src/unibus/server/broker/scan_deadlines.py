"""Timeouts that a cluster postpones while one of its nodes reads the store."""

import asyncio
import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager


class ScanDeadlines:
    """The timeouts of the requests in flight that may read much of the store."""

    def __init__(self) -> None:
        self._started_at: dict[asyncio.Timeout, float] = {}
        self._postponed_until = -math.inf

    @property
    def is_postponed(self) -> bool:
        """Whether the time that the last `postpone` granted is still running."""
        return asyncio.get_running_loop().time() < self._postponed_until

    @asynccontextmanager
    async def timeout(self, seconds: float) -> AsyncIterator[asyncio.Timeout]:
        """Raise TimeoutError if the block takes longer than `seconds`, unless its deadline is postponed."""
        async with asyncio.timeout(seconds) as timeout:
            self._started_at[timeout] = asyncio.get_running_loop().time()
            try:
                yield timeout
            finally:
                del self._started_at[timeout]

    def postpone(self, seconds: float, max_age: float) -> None:
        """Give each request at least `seconds` from now, unless it has already waited for `max_age` seconds."""
        now = asyncio.get_running_loop().time()
        self._postponed_until = now + seconds
        for timeout, started_at in self._started_at.items():
            if not timeout.expired() and now - started_at < max_age:
                timeout.reschedule(max(timeout.when() or now, self._postponed_until))
