"""Group commit for the SQLite engine: all queued writes share one transaction and one disk sync.

Every caller gets a result, never before the commit, and one write's failure never fails another.
"""

import asyncio
import sqlite3
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from typing import TypeVar

from unibus.errors import StorageUnavailableError
from unibus.server.store.sqlite.commit import commit
from unibus.server.store.sqlite.errors import CLOSED, Condition, primary_code
from unibus.server.store.sqlite.plan import Write
from unibus.tasks import settle

# Per-transaction limits, which bound latency.
MOST_WRITES = 512
MOST_BYTES = 8 * 1024 * 1024

T = TypeVar("T")


@dataclass(slots=True)
class _Waiter:
    write: Write
    answer: asyncio.Future[int]


class Writer:
    """Owns the write connection and the only thread that uses it. Requires a running event loop.

    Args:
        db: A connection in autocommit mode with `check_same_thread` off. Closed by `close`.
        health: Notified of failed and successful writes.
    """

    def __init__(self, db: sqlite3.Connection, condition: Condition) -> None:
        self._db = db
        # Each transaction is one call into this thread, because every handoff waits for the GIL.
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="store writer")
        self._condition = condition
        self._waiting: deque[_Waiter] = deque()
        self._served: list[_Waiter] = []
        self._wake = asyncio.Event()
        self._closed = False
        self._task = asyncio.create_task(self._run(), name="store writer")
        self._task.add_done_callback(self._leave)

    async def write(self, write: Write) -> int:
        """Commit a write and return the number of items written. Atomic even if the caller is cancelled.

        Raises:
            PositionConflictError: An entry is not the next one in its log.
            StorageUnavailableError: The store is closed or the disk failed.
        """
        if self._closed:
            raise StorageUnavailableError(CLOSED)
        waiter = _Waiter(write, asyncio.get_running_loop().create_future())
        self._waiting.append(waiter)
        self._wake.set()
        return await waiter.answer

    async def ask(self, question: Callable[[sqlite3.Connection], T]) -> T:
        """Call `func` with the connection, between transactions, and return its result."""
        return await asyncio.get_running_loop().run_in_executor(self._thread, question, self._db)

    async def close(self) -> None:
        """Commit the queued writes and close the connection. Call it only once."""
        self._closed = True
        self._wake.set()
        # Awaiting the task directly would propagate its cancellation to the caller.
        await asyncio.wait([self._task])
        await self.ask(sqlite3.Connection.close)
        self._thread.shutdown()

    async def _run(self) -> None:
        while not self._closed or self._waiting:
            await self._wake.wait()
            self._wake.clear()
            while batch := self._take():
                self._served = batch
                await self._serve(batch)
            self._served = []

    def _leave(self, _task: asyncio.Task[None]) -> None:
        # Waiters remain only if the task was cancelled, as happens during event loop shutdown.
        self._closed = True
        for waiter in (*self._served, *self._waiting):
            settle(waiter.answer, StorageUnavailableError(CLOSED))

    def _take(self) -> list[_Waiter]:
        batch: list[_Waiter] = []
        size = 0
        while self._waiting and len(batch) < MOST_WRITES and size < MOST_BYTES:
            waiter = self._waiting.popleft()
            if not waiter.answer.cancelled():
                batch.append(waiter)
                size += waiter.write.size
        return batch

    async def _serve(self, batch: Sequence[_Waiter]) -> None:
        try:
            answers = await self.ask(partial(commit, writes=[waiter.write for waiter in batch]))
        except Exception as error:  # noqa: BLE001 - forwarded to every waiter
            # One write may be at fault, such as a large one on a nearly full disk, so retry each separately. If another
            # process holds the lock, retries would only time out one after another.
            if len(batch) > 1 and primary_code(error) != sqlite3.SQLITE_BUSY:
                for waiter in batch:
                    await self._serve([waiter])
                return
            for waiter in batch:
                if isinstance(error, sqlite3.Error):
                    settle(waiter.answer, self._condition.refused(error, writing=True))
                else:
                    settle(waiter.answer, error)
            return
        if any(isinstance(answer, int) and answer for answer in answers):
            self._condition.wrote()
        for waiter, answer in zip(batch, answers, strict=True):
            settle(waiter.answer, answer)
