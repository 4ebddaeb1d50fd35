"""Decides which waiting login is next: the first to come, but under overload the last. Pure.

After a restart all clients come back at once, and nats-server gives up on each after two seconds. If they were always
taken in order, then under overload everybody's turn would come too late, and they would all try again: a storm that
feeds itself. So as soon as the oldest has waited for `FAIR` seconds, the newest is next. Whoever has waited for `LATE`
seconds is dropped without an answer, which would cost as much as admitting somebody who still listens.
"""

from collections import deque
from typing import Generic, TypeVar

T = TypeVar("T")

FAIR = 0.25
"""Seconds of waiting up to which logins are taken in order."""
LATE = 1.5
"""Seconds after which an answer would come too late: see `config.AUTH_TIMEOUT`."""
MOST = 20_000
"""Logins that can wait at once; each takes some kilobytes."""


class LoginQueue(Generic[T]):
    """Waiting logins. Times are seconds of a monotonic clock."""

    def __init__(self) -> None:
        self._waiting: deque[tuple[float, T]] = deque(maxlen=MOST)

    def __len__(self) -> int:
        return len(self._waiting)

    def join(self, one: T, now: float) -> None:
        """Add `one`. If the queue is full, the oldest is dropped."""
        self._waiting.append((now, one))

    def next(self, now: float) -> T | None:
        """Remove and return the next one, None if nobody waits."""
        waiting = self._waiting
        while waiting and waiting[0][0] < now - LATE:
            waiting.popleft()
        if not waiting:
            return None
        _, one = waiting.popleft() if waiting[0][0] >= now - FAIR else waiting.pop()
        return one
