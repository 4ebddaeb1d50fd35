"""Helpers for cancelling tasks, resolving futures and running work concurrently.

One `task.cancel()` is not always enough. In Python 3.11, `asyncio.wait_for`, which nats-py uses, can swallow a
cancellation (bpo-37658, fixed in 3.12), leaving a background loop running forever.
"""

import asyncio
import os
from collections.abc import Awaitable, Callable, Iterable, Sequence
from itertools import chain
from typing import Any, TypeVar

AGAIN = 2.0  # seconds
SHARE = 32
"""Fewer items are processed faster than a thread can be dispatched."""
_MOST_THREADS = 4

T = TypeVar("T")
R = TypeVar("R")


async def end_tasks(*tasks: "asyncio.Future[Any] | None", again: float = AGAIN) -> None:
    """Cancel tasks repeatedly until all have exited, discarding their exceptions.

    Args:
        *tasks: The tasks to cancel. None is ignored.
        retry_interval: Seconds between cancellations. Cleanup that takes longer is interrupted.
    """
    started = [task for task in tasks if task is not None]
    while pending := [task for task in started if not task.done()]:
        for task in pending:
            task.cancel()
        await asyncio.wait(pending, timeout=again)
    await asyncio.gather(*started, return_exceptions=True)


def settle(waiting: "asyncio.Future[T]", outcome: T | Exception) -> None:
    """Set a future's result or exception, unless it is already done."""
    if waiting.done():
        return
    if isinstance(outcome, Exception):
        waiting.set_exception(outcome)
    else:
        waiting.set_result(outcome)


def look_at(task: "asyncio.Future[Any]") -> None:
    """Retrieve a finished task's exception, so that asyncio does not log it if nobody awaits the task."""
    if not task.cancelled():
        task.exception()


async def for_each(work: Callable[[T], Awaitable[object]], items: Iterable[T], at_once: int) -> None:
    """Await `func` for each item with bounded concurrency. The first error cancels the rest and is raised."""
    left = iter(items)

    async def one_after_another() -> None:
        for item in left:
            await work(item)

    workers = [asyncio.create_task(one_after_another()) for _ in range(at_once)]
    try:
        await asyncio.gather(*workers)
    finally:
        await end_tasks(*workers)


async def spread(work: Callable[[Sequence[T]], list[R]], items: Sequence[T]) -> list[R]:
    """Apply `func` to slices of `items` in parallel threads and concatenate the results in order.

    Useful for work that releases the GIL, such as signature verification. Small inputs are processed inline.
    """
    threads = min(os.cpu_count() or 1, _MOST_THREADS, len(items) // SHARE)
    if threads == 0:
        return work(items)
    size = -(-len(items) // threads)
    parts = [items[begin : begin + size] for begin in range(0, len(items), size)]
    return list(chain.from_iterable(await asyncio.gather(*(asyncio.to_thread(work, part) for part in parts))))
