"""Helpers for writing large files: process one batch while the next arrives, and start writeback early.

Nothing here waits for the disk, so callers must still fsync.
"""

import asyncio
import contextlib
import os
from collections.abc import Awaitable, Callable

GATHER = 2**21
LONGEST = 1.0
"""Seconds before a partial batch is flushed, so that a stalled sender does not pin memory."""


def start_writing(descriptor: int, start: int, size: int) -> None:
    """Ask the kernel to start writing a byte range to disk. Blocks briefly, so call it in a thread."""
    if hasattr(os, "posix_fadvise"):  # not available on every client platform
        # On Linux, DONTNEED starts writeback of dirty pages without evicting them.
        with contextlib.suppress(OSError):  # only a hint; the later fsync reports real errors
            os.posix_fadvise(descriptor, start, size, os.POSIX_FADV_DONTNEED)


class OneAhead:
    """Double buffer that collects the next batch of `BATCH_BYTES` while `process` handles the previous one.

    Batches are processed in order. An error from `process` is raised by the next flush, and the context manager never
    exits while `process` is running.
    """

    def __init__(self, work: Callable[[list[bytes]], Awaitable[None]]) -> None:
        self._work = work
        self._pieces: list[bytes] = []
        self._gathered = 0
        self._working: asyncio.Future[None] | None = None
        self._timer: asyncio.TimerHandle | None = None

    async def take(self, piece: bytes) -> None:
        """Buffer a piece, waiting if both buffers are full."""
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
        # The timer must not start a batch while a caller is waiting to start one.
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
            self._working.result()  # a processing error is more informative than the interrupted input


def _failed(work: "asyncio.Future[None]") -> bool:
    """Return whether the task failed. Also retrieves its exception, so that asyncio does not log it."""
    return work.cancelled() or work.exception() is not None
