"""A clock that excludes time during which the process was suspended or its event loop was blocked.

Replies that arrive during such a pause are still unread afterwards, and would look like timeouts on the loop's clock.
"""

import asyncio
from collections.abc import Callable
from math import inf

PAUSE_THRESHOLD = 1.0
"""Seconds by which a timer may be late, as under load, before the delay counts as a pause."""


class PauseAwareClock:
    """The event loop's clock minus pauses, which it detects from overdue timers."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._timers: dict[Callable[[], None], asyncio.TimerHandle] = {}
        self._paused_seconds = 0.0
        self._last_read_at = -inf

    def time(self) -> float:
        """Return monotonic seconds."""
        now = self._loop.time()
        if now - self._last_read_at > PAUSE_THRESHOLD:  # a recent call proves that the process was running
            due = min((timer.when() for timer in self._timers.values()), default=now)
            overdue = now - max(due, self._last_read_at)
            if overdue > PAUSE_THRESHOLD:
                self._paused_seconds += overdue
        self._last_read_at = now
        return now - self._paused_seconds

    def call_later(self, delay: float, callback: Callable[[], None]) -> None:
        """Schedule `callback`, unless it is already scheduled."""
        if callback in self._timers:
            return

        def fire() -> None:
            self.time()  # measure any pause while this timer is still registered
            del self._timers[callback]
            callback()

        self._timers[callback] = self._loop.call_later(delay, fire)

    def is_scheduled(self, callback: Callable[[], None]) -> bool:
        """Return whether `callback` is scheduled."""
        return callback in self._timers

    def stop(self) -> None:
        """Cancel all timers."""
        for timer in self._timers.values():
            timer.cancel()
        self._timers.clear()
