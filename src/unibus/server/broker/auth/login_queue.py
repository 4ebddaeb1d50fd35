"""An adaptive LIFO queue for logins: FIFO normally, LIFO under overload. No I/O.

After a restart all clients reconnect at once, and nats-server times each out after two seconds. Under overload, strict
FIFO would serve every login too late, and the retries would sustain the storm. So the newest login goes first once the
oldest has waited `MAX_FIFO_WAIT` seconds. After `MAX_WAIT` seconds a login is dropped without a response, because
rejecting it costs as much as admitting a client that is still waiting.
"""

from collections import deque
from typing import Generic, TypeVar

T = TypeVar("T")

FAIR = 0.25
LATE = 1.5
"""Seconds after which a response would miss `config.AUTH_TIMEOUT`."""
MOST = 20_000
"""Each queued login takes a few kilobytes."""


class LoginQueue(Generic[T]):
    """Waiting logins. Times are seconds of a monotonic clock."""

    def __init__(self) -> None:
        self._waiting: deque[tuple[float, T]] = deque(maxlen=MOST)

    def __len__(self) -> int:
        return len(self._waiting)

    def join(self, one: T, now: float) -> None:
        """Add a login. If the queue is full, the oldest is dropped."""
        self._waiting.append((now, one))

    def next(self, now: float) -> T | None:
        """Remove and return the next login, or None if the queue is empty."""
        waiting = self._waiting
        while waiting and waiting[0][0] < now - LATE:
            waiting.popleft()
        if not waiting:
            return None
        _, one = waiting.popleft() if waiting[0][0] >= now - FAIR else waiting.pop()
        return one
