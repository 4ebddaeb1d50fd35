"""Groups writes into batches and sends one batch at a time.

Every caller gets a result, and an item is never written after its caller was told that it timed out.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Generic, TypeVar

from unibus._util.tasks import resolve_future
from unibus.errors import StorageUnavailableError

QUEUE_TIMED_OUT = "the write timed out behind other writes to the cluster: try again"

T = TypeVar("T")
R = TypeVar("R")


@dataclass(eq=False, slots=True)
class QueuedWrite(Generic[T, R]):
    """A queued item, its size in bytes, and the future that its caller awaits."""

    item: T
    size: int
    future: "asyncio.Future[R]"
    in_flight: bool = False


def _expire(waiter: QueuedWrite[T, R]) -> None:
    if not waiter.in_flight:
        resolve_future(waiter.future, StorageUnavailableError(QUEUE_TIMED_OUT))


class BatchQueue(Generic[T, R]):
    """Passes queued items to a handler in batches.

    Args:
        handler: Processes a batch and resolves each item's future.
        max_items: Maximum items per batch.
        max_bytes: Maximum batch size. A single item may exceed it.
        timeout: Seconds that an item may stay queued.
    """

    def __init__(
        self,
        handler: Callable[[Sequence[QueuedWrite[T, R]]], Awaitable[None]],
        max_items: int,
        max_bytes: int,
        timeout: float,
    ) -> None:
        self._handler = handler
        self._max_items = max_items
        self._max_bytes = max_bytes
        self._timeout = timeout
        self._queue: deque[QueuedWrite[T, R]] = deque()
        self._task: asyncio.Task[None] | None = None

    async def put(self, item: T, size: int = 0) -> R:
        """Queue an item and return the handler's result, or raise its error.

        Raises:
            StorageUnavailableError: The item timed out in the queue.
        """
        waiter: QueuedWrite[T, R] = QueuedWrite(item, size, asyncio.get_running_loop().create_future())
        self._queue.append(waiter)
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._run(), name="kv queue")
        timer = asyncio.get_running_loop().call_later(self._timeout, _expire, waiter)
        try:
            return await waiter.future
        finally:
            timer.cancel()

    async def _run(self) -> None:
        while self._queue:
            if batch := self._next_batch():
                await self._dispatch(batch)

    async def _dispatch(self, batch: Sequence[QueuedWrite[T, R]]) -> None:
        try:
            await self._handler(batch)
        except StorageUnavailableError as error:
            for waiter in batch:  # separate instances, because raising mutates the traceback
                resolve_future(waiter.future, type(error)(error.message))
        except Exception as error:  # noqa: BLE001 - forwarded to every waiter
            for waiter in batch:
                resolve_future(waiter.future, error)

    def _next_batch(self) -> list[QueuedWrite[T, R]]:
        batch: list[QueuedWrite[T, R]] = []
        size = 0
        while self._queue and len(batch) < self._max_items:
            waiter = self._queue[0]
            size += waiter.size
            if batch and size > self._max_bytes:
                break
            self._queue.popleft()
            if not waiter.future.done():
                waiter.in_flight = True
                batch.append(waiter)
        return batch
