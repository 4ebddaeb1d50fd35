"""Groups writes into batches and sends one batch at a time.

Sequential clients all submit their next write just after a batch completes. Sending immediately would batch only the
first of them, so a batch lingers briefly until it is as large as the previous one.

Every caller gets a result, and an item is never written after its caller was told that it timed out.
"""

import asyncio
import contextlib
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Generic, TypeVar

from unibus.errors import StorageUnavailableError
from unibus.tasks import settle

PATIENCE = 0.03  # about the time for 60 clients to get a response and write again
SLOW = "the write timed out behind other writes to the cluster: try again"

T = TypeVar("T")
A = TypeVar("A")


@dataclass(eq=False, slots=True)
class Waiter(Generic[T, A]):
    """A queued item, its size in bytes, and the future that its caller awaits."""

    what: T
    size: int
    answer: "asyncio.Future[A]"
    begun: bool = False


def _refuse(waiter: Waiter[T, A]) -> None:
    if not waiter.begun:
        settle(waiter.answer, StorageUnavailableError(SLOW))


class Queue(Generic[T, A]):
    """Passes queued items to a handler in batches.

    Args:
        handler: Processes a batch and resolves each item's future.
        max_items: Maximum items per batch.
        max_bytes: Maximum batch size. A single item may exceed it.
        timeout: Seconds that an item may stay queued.
        linger: Maximum seconds to wait for a batch to fill, also capped by the previous batch's duration.
    """

    def __init__(
        self,
        serve: Callable[[Sequence[Waiter[T, A]]], Awaitable[None]],
        most: int,
        most_bytes: int,
        within: float,
        patience: float = PATIENCE,
    ) -> None:
        self._serve = serve
        self._most = most
        self._most_bytes = most_bytes
        self._within = within
        self._patience = patience
        self._waiting: deque[Waiter[T, A]] = deque()
        self._task: asyncio.Task[None] | None = None
        self._enough = 0
        self._until = 0.0
        self._grown = asyncio.Event()

    async def put(self, what: T, size: int = 0) -> A:
        """Queue an item and return the handler's result, or raise its error.

        Raises:
            StorageUnavailableError: The item timed out in the queue.
        """
        waiter: Waiter[T, A] = Waiter(what, size, asyncio.get_running_loop().create_future())
        self._waiting.append(waiter)
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._run(), name="kv queue")
        if len(self._waiting) >= self._enough:
            self._grown.set()
        refusing = asyncio.get_running_loop().call_later(self._within, _refuse, waiter)
        try:
            return await waiter.answer
        finally:
            refusing.cancel()

    async def _run(self) -> None:
        now = asyncio.get_running_loop().time
        while self._waiting:
            await self._grow()
            if group := self._take():
                begin = now()
                await self._hand_on(group)
                self._enough, self._until = len(group), now() + min(now() - begin, self._patience)

    async def _hand_on(self, group: Sequence[Waiter[T, A]]) -> None:
        try:
            await self._serve(group)
        except StorageUnavailableError as error:
            for waiter in group:  # separate instances, because raising mutates the traceback
                settle(waiter.answer, type(error)(error.message))
        except Exception as error:  # noqa: BLE001 - forwarded to every waiter
            for waiter in group:
                settle(waiter.answer, error)

    async def _grow(self) -> None:
        self._grown.clear()
        if len(self._waiting) < self._enough:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(self._until):
                    await self._grown.wait()

    def _take(self) -> list[Waiter[T, A]]:
        group: list[Waiter[T, A]] = []
        size = 0
        while self._waiting and len(group) < self._most:
            waiter = self._waiting[0]
            size += waiter.size
            if group and size > self._most_bytes:
                break
            self._waiting.popleft()
            if not waiter.answer.done():
                waiter.begun = True
                group.append(waiter)
        return group
