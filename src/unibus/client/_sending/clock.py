"""A clock that stands still while this process does: stopped from a shell, or held up by what a program does itself.

Answers that came meanwhile are not read yet when it goes on, and would pass for missing by the event loop's own clock.
"""

import asyncio
from collections.abc import Callable
from math import inf

LATE = 1.0
"""Seconds by which a timer may come late, as under load, before that is time for which the process stood still."""


class PauseAwareClock:
    """The clock of `loop`. Its timers show how long the process stood still: they are due, and were not called."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._timers: dict[Callable[[], None], asyncio.TimerHandle] = {}
        self._lost = 0.0
        self._asked = -inf

    def time(self) -> float:
        """In seconds, for comparisons. Never goes back."""
        now = self._loop.time()
        if now - self._asked > LATE:  # who asks is awake
            due = min((timer.when() for timer in self._timers.values()), default=now)
            late = now - max(due, self._asked)
            if late > LATE:
                self._lost += late
        self._asked = now
        return now - self._lost

    def later(self, seconds: float, call: Callable[[], None]) -> None:
        """Have `call` called in so many seconds, unless it is about to be called already."""
        if call in self._timers:
            return

        def over() -> None:
            self.time()  # as long as it shows by this timer
            del self._timers[call]
            call()

        self._timers[call] = self._loop.call_later(seconds, over)

    def pending(self, call: Callable[[], None]) -> bool:
        """Whether `call` is about to be called."""
        return call in self._timers

    def stop(self) -> None:
        """Call nobody any more."""
        for timer in self._timers.values():
            timer.cancel()
        self._timers.clear()
