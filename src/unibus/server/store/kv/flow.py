"""Delays writes while the cluster answers none, so that a leader that was cut off gets few that it has to undo.

Such a leader goes on accepting writes until it notices that it is alone. Afterwards nats-server rolls them back one by
one, up to 2 s each, and that replica is missing meanwhile. Must never delay the writes that find out whether the
cluster answers again.
"""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager

HELD_AFTER = 0.1
"""Seconds without any answer after which writes wait. An answer takes milliseconds, unless a disk stalls."""


class Flow:
    """The writes of one connection; `monotonic` tells the time in seconds."""

    def __init__(self, monotonic: Callable[[], float]) -> None:
        self._now = monotonic
        self._open = 0
        self._since: float | None = None  # the last answer, or the first write after all were answered
        self._answered = asyncio.Event()

    @property
    def held(self) -> bool:
        """Whether writes have to wait."""
        return self._since is not None and self._now() - self._since > HELD_AFTER

    async def turn(self) -> None:
        """Wait until a write may be sent. That may be never."""
        while self.held:
            self._answered.clear()
            await self._answered.wait()

    @contextmanager
    def asking(self) -> Iterator[None]:
        """Enter this around sending a write and waiting for its answer. A time-out or a cancellation is no answer."""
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
        """The cluster has just answered a write, or republished one."""
        self._since = self._now() if self._open else None
        self._answered.set()
