"""Helps to write large files: works on a block while the next one arrives, and starts writing to disk early.

It does not replace a sync: nothing here waits for the disk. Imports nothing of the project, because client and store
use it.
"""

import asyncio
import contextlib
import os
from collections.abc import Awaitable, Callable

GATHER = 2**21
"""Bytes that are worked on at once."""
LONGEST = 1.0
"""Seconds that fewer wait for more: whoever sends a little and then nothing must not have it kept in memory."""


def start_writing(descriptor: int, start: int, size: int) -> None:
    """Have the system begin to write these bytes of a file to disk. Blocks shortly: call it in a thread."""
    if hasattr(os, "posix_fadvise"):  # not on every system that clients run on
        # Linux begins to write what has changed there; what it is then told to forget it keeps, being not written yet.
        with contextlib.suppress(OSError):  # only advice: the sync that follows says what is wrong
            os.posix_fadvise(descriptor, start, size, os.POSIX_FADV_DONTNEED)


class OneAhead:
    """Gathers pieces while those before them are worked on: GATHER bytes at a time, in order, and as many wait.

    Whatever ends it, `work` has ended before its context has. What `work` raises is raised by the next step.
    """

    def __init__(self, work: Callable[[list[bytes]], Awaitable[None]]) -> None:
        self._work = work
        self._pieces: list[bytes] = []
        self._gathered = 0
        self._working: asyncio.Future[None] | None = None
        self._timer: asyncio.TimerHandle | None = None

    async def take(self, piece: bytes) -> None:
        """Take the next piece, as soon as there is room for it."""
        self._pieces.append(piece)
        self._gathered += len(piece)
        if self._gathered >= GATHER:
            self._stop_waiting()
            await self._hand_on()
        elif self._timer is None:
            self._wait()

    def _wait(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(LONGEST, self._waited)

    def _stop_waiting(self) -> None:
        # Whoever waits for the work to end must be the only one who begins more.
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _waited(self) -> None:
        self._timer = None
        if self._working is None or (self._working.done() and not _failed(self._working)):
            self._begin()
        elif not self._working.done():
            self._wait()

    async def _hand_on(self) -> None:
        await self._worked()
        self._begin()

    def _begin(self) -> None:
        pieces, self._pieces, self._gathered = self._pieces, [], 0
        self._working = asyncio.ensure_future(self._work(pieces))

    async def _worked(self) -> None:
        if self._working is not None:
            await asyncio.shield(self._working)
            self._working = None

    async def __aenter__(self) -> "OneAhead":
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self._stop_waiting()
        try:
            if kind is None:
                await self._hand_on()
                await self._worked()
        finally:
            if self._working is not None:
                await asyncio.wait([self._working])
        if self._working is not None and _failed(self._working) and kind is not None and issubclass(kind, Exception):
            self._working.result()  # what is wrong with what came says more than why no more came


def _failed(work: "asyncio.Future[None]") -> bool:
    """Whether it did. Asked also where nobody wants to know: an error that nobody looks at is logged as a fault."""
    return work.cancelled() or work.exception() is not None
