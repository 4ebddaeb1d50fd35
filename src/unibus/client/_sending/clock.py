"""A clock that excludes time during which the process was suspended or its event loop was blocked.

Replies that arrive during such a pause are still unread afterwards, and would look like timeouts on the loop's clock.
"""

import asyncio
from collections.abc import Callable
from math import inf

LATE = 1.0
"""Seconds by which a timer may be late, as under load, before the delay counts as a pause."""


class PauseAwareClock:
    """The event loop's clock minus pauses, which it detects from overdue timers."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._timers: dict[Callable[[], None], asyncio.TimerHandle] = {}
        self._lost = 0.0
        self._asked = -inf

    def time(self) -> float:
        """Return monotonic seconds."""
        now = self._loop.time()
        if now - self._asked > LATE:  # a recent call proves that the process was running
            due = min((timer.when() for timer in self._timers.values()), default=now)
            late = now - max(due, self._asked)
            if late > LATE:
                self._lost += late
        self._asked = now
        return now - self._lost

    def later(self, seconds: float, call: Callable[[], None]) -> None:
        """Schedule `callback`, unless it is already scheduled."""
        if call in self._timers:
            return

        def over() -> None:
            self.time()  # measure any pause while this timer is still registered
            del self._timers[call]
            call()

        self._timers[call] = self._loop.call_later(seconds, over)

    def pending(self, call: Callable[[], None]) -> bool:
        """Return whether `callback` is scheduled."""
        return call in self._timers

    def stop(self) -> None:
        """Cancel all timers."""
        for timer in self._timers.values():
            timer.cancel()
        self._timers.clear()
