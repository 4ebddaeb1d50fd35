"""Pauses writes while the cluster is unresponsive, to limit what a partitioned leader must roll back.

Such a leader accepts writes until it notices the partition. nats-server then rolls them back one by one, taking up to 2
s each, and the replica is unavailable meanwhile. Heartbeats must bypass the gate, because they detect recovery.
"""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager

HELD_AFTER = 0.1
"""Seconds without a response before writes pause. A response takes milliseconds unless a disk stalls."""


class Flow:
    """Tracks the in-flight writes of one connection. `monotonic` returns seconds."""

    def __init__(self, monotonic: Callable[[], float]) -> None:
        self._now = monotonic
        self._open = 0
        self._since: float | None = None  # time of the last response, or of the first write after being idle
        self._answered = asyncio.Event()

    @property
    def held(self) -> bool:
        """Whether writes have to wait."""
        return self._since is not None and self._now() - self._since > HELD_AFTER

    async def turn(self) -> None:
        """Wait, possibly forever, until a write may be sent."""
        while self.held:
            self._answered.clear()
            await self._answered.wait()

    @contextmanager
    def asking(self) -> Iterator[None]:
        """Track one write until its response. A timeout or cancellation does not count as a response."""
        self._open += 1
        if self._since is None:
            self._since = self._now()
        answered = True
        try:
            yield
        except (TimeoutError, asyncio.CancelledError):
            answered = self._open == 1 and not self.held
            raise
        finally:
            self._open -= 1
            if answered:
                self.heard()

    def heard(self) -> None:
        """Record that the cluster responded to a write or republished one."""
        self._since = self._now() if self._open else None
        self._answered.set()
