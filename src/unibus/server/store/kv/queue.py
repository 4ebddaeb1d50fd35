"""Collects writes to the cluster into batches, and sends one batch at a time.

Clients that write one thing after another all come back right after a batch was answered. Sent at once, the next batch
would hold only the first of them, and the others would wait for it. So a batch that follows another waits for a moment,
until it is as large as the one before.

Must never leave a caller without an answer, nor write something after its caller was told that it will not be done.
"""

import asyncio
import contextlib
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Generic, TypeVar

from unibus.errors import StorageUnavailableError
from unibus.tasks import settle

PATIENCE = 0.03  # seconds, about what it takes to answer sixty and to hear from them again
SLOW = "others write and the cluster is slow: try again"

T = TypeVar("T")
A = TypeVar("A")


@dataclass(eq=False, slots=True)
class Waiter(Generic[T, A]):
    """Something to write, its size in bytes, and the future that its caller waits for."""

    what: T
    size: int
    answer: "asyncio.Future[A]"
    begun: bool = False


def _refuse(waiter: Waiter[T, A]) -> None:
    if not waiter.begun:
        settle(waiter.answer, StorageUnavailableError(SLOW))


class Queue(Generic[T, A]):
    """Gives `serve` batches of at most `most` items and `most_bytes`, for it to settle each item's answer.

    An item that has waited for `within` seconds is refused. A batch waits for others to join it for `patience` seconds
    at most, and never longer than the batch before it took. A single item may be larger than `most_bytes`.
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
        """The size that the next batch waits for, until the loop's time `_until`."""
        self._until = 0.0
        self._grown = asyncio.Event()

    async def put(self, what: T, size: int = 0) -> A:
        """The answer to `what`. Raises StorageUnavailableError after too long a wait, and what `serve` answers with."""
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
            for waiter in group:  # an error each: who raises it leaves traces on it
                settle(waiter.answer, type(error)(error.message))
        except Exception as error:  # noqa: BLE001 - whatever it was, each that waits must be told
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
