"""Helpers for owning and cancelling tasks, resolving futures, running work concurrently and retrying it.

One `task.cancel()` is not always enough. nats-py catches cancellations, which can leave a background loop running
forever. `asyncio.TaskGroup` cancels its tasks only once, so it can hang on such a loop; use `BackgroundTasks` or
`wait_first`.
"""

import asyncio
import logging
import os
import random
import time
from collections.abc import Awaitable, Callable, Coroutine, Generator, Iterable, Sequence
from itertools import chain
from typing import Any

from unibus.errors import InvalidInputError

CANCEL_RETRY_INTERVAL = 2.0  # seconds
MIN_RESTART_DELAY = 1.0  # seconds
MAX_RESTART_DELAY = 30.0  # seconds
FAILURE_WINDOW = 100.0
"""Seconds for which a failure shows in health: longer than most jobs' period, and too short for one failure to page."""
MIN_ITEMS_PER_THREAD = 32
"""Fewer items are processed faster than a thread can be dispatched."""
_MAX_THREADS = 4
_TIMER_SLACK = 0.005  # seconds by which an event loop may end a sleep early


def running_loop() -> asyncio.AbstractEventLoop | None:
    """Return this thread's running event loop, if it has one."""
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


def check_loop(loop: asyncio.AbstractEventLoop | None) -> None:
    """Refuse to use a client outside the event loop that it connected in, where a call could wait forever."""
    if running_loop() is not loop:
        raise InvalidInputError(
            "this client belongs to another event loop, thread or process: connect again here, or use unibus.sync"
        )


async def cancel_tasks(*tasks: asyncio.Future[Any] | None, retry_interval: float = CANCEL_RETRY_INTERVAL) -> None:
    """Cancel tasks repeatedly until all have exited, discarding their exceptions.

    Args:
        *tasks: The tasks to cancel. None is ignored.
        retry_interval: Seconds between cancellations. Cleanup that takes longer is interrupted.
    """
    futures = [task for task in tasks if task is not None]
    for future in futures:
        future.add_done_callback(retrieve_exception)  # in case this call is cancelled before it ends
    while pending := [task for task in futures if not task.done()]:
        for task in pending:
            task.cancel()
        await asyncio.wait(pending, timeout=retry_interval)
    await asyncio.gather(*futures, return_exceptions=True)


class BackgroundTasks:
    """Owns tasks that outlive the call that starts them, until `close`. No failure of those tasks goes unseen.

        tasks = BackgroundTasks(log_internal_errors(log))
        tasks.supervise(checks.run, "watch deadlines")

    Args:
        on_error: Called with the name and exception of a task that failed. The other tasks keep running.
    """

    def __init__(self, on_error: Callable[[str, Exception], object]) -> None:
        self._on_error = on_error
        self._tasks: set[asyncio.Task[None]] = set()
        self._failed_at: dict[str, float] = {}  # by name, on the monotonic clock

    def __len__(self) -> int:
        return len(self._tasks)

    @property
    def failing(self) -> list[str]:
        """The names of the tasks that have failed within `FAILURE_WINDOW`, for a health report."""
        now = time.monotonic()
        return [name for name, failed_at in self._failed_at.items() if now - failed_at < FAILURE_WINDOW]

    def supervise(self, run: Callable[[], Awaitable[object]], name: str) -> asyncio.Task[None]:
        """Start `run`, and call it again with a backoff whenever it fails. The task ends if `run` returns."""
        return self.spawn(self._restart_after_failures(run, name), name)

    def spawn(self, work: Coroutine[object, object, None], name: str, *, endless: bool = False) -> asyncio.Task[None]:
        """Run `work` once. If it is `endless`, returning counts as a failure too."""
        task = asyncio.create_task(work, name=name)
        self._tasks.add(task)
        task.add_done_callback(self._on_endless_done if endless else self._on_done)
        return task

    async def close(self) -> None:
        """Cancel the running tasks and wait for them."""
        await cancel_tasks(*self._tasks)

    def report(self, name: str, error: Exception) -> None:
        """Record the failure of a task that handles its own retries."""
        self._failed_at = {other: self._failed_at[other] for other in self.failing}
        self._failed_at[name] = time.monotonic()
        self._on_error(name, error)

    async def _restart_after_failures(self, run: Callable[[], Awaitable[object]], name: str) -> None:
        delays = backoff_delays(MIN_RESTART_DELAY, MAX_RESTART_DELAY)
        while True:
            started_at = time.monotonic()
            try:
                await run()
            except (Exception, asyncio.CancelledError) as error:
                if _is_cancelling():  # the error may have replaced the cancellation during cleanup
                    raise
                self.report(name, error if isinstance(error, Exception) else _describe_exit(name))
            else:
                return
            if time.monotonic() - started_at > FAILURE_WINDOW:
                delays = backoff_delays(MIN_RESTART_DELAY, MAX_RESTART_DELAY)
            await asyncio.sleep(next(delays))

    def _on_done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and isinstance(error := task.exception(), Exception):
            self.report(task.get_name(), error)

    def _on_endless_done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if error := endless_task_error(task):
            self.report(task.get_name(), error)


def _is_cancelling() -> bool:
    task = asyncio.current_task()
    return task is not None and task.cancelling() > 0


def _describe_exit(name: str) -> RuntimeError:
    return RuntimeError(f"background task {name!r} exited unexpectedly")


def endless_task_error(task: asyncio.Task[None]) -> Exception | None:
    """Return why a task that should run until it is cancelled has ended, or None if it was told to end.

    A task also ends as cancelled if only a future that it awaited was cancelled. That is a failure.
    """
    if task.cancelled() and task.cancelling():
        return None
    if task.cancelled() or (error := task.exception()) is None:
        return _describe_exit(task.get_name())
    return error if isinstance(error, Exception) else None


def log_errors(log: Callable[..., object]) -> Callable[[str, Exception], object]:
    """Return an `on_error` for `BackgroundTasks` that calls a structured logger's method, such as `log.error`."""
    return lambda name, error: log("background task failed", task=name, exc_info=error)


def log_internal_errors(log: logging.Logger) -> Callable[[str, Exception], object]:
    """Return an `on_error` for `BackgroundTasks` that writes to a logger of the standard library."""
    return lambda name, error: log.error("internal error in the background task %r", name, exc_info=error)


async def wait_first(*awaitables: Awaitable[object]) -> None:
    """Wait until one of `awaitables` finishes, and raise its error if it failed. The others are cancelled."""
    tasks = [asyncio.ensure_future(awaitable) for awaitable in awaitables]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in done:
            task.result()
    finally:
        await cancel_tasks(*tasks)


async def wait_for_tick(period: float) -> None:
    """Sleep until the monotonic clock reaches a multiple of `period`, so that a machine's polls wake up together."""
    now = asyncio.get_running_loop().time()
    await asyncio.sleep(period - (now + _TIMER_SLACK) % period + _TIMER_SLACK)


async def wait_shielded[T](future: asyncio.Future[T]) -> T:
    """Await a future without passing a cancellation on to it.

    `asyncio.shield` would log the error of a future whose waiter was cancelled, even if it is handled.
    """
    if not future.done():
        await asyncio.wait([future])
    return future.result()


def resolve_future[T](future: asyncio.Future[T], outcome: T | Exception) -> None:
    """Set a future's result or exception, unless it is already done."""
    if future.done():
        return
    if isinstance(outcome, Exception):
        future.set_exception(outcome)
    else:
        future.set_result(outcome)


def retrieve_exception(task: asyncio.Future[Any]) -> None:
    """Retrieve a finished task's exception, so that asyncio does not log it if nobody awaits the task."""
    if not task.cancelled():
        task.exception()


async def for_each[T](func: Callable[[T], Awaitable[object]], items: Iterable[T], concurrency: int) -> None:
    """Await `func` for each item with bounded concurrency. The first error cancels the rest and is raised."""
    remaining = iter(items)

    async def worker() -> None:
        for item in remaining:
            await func(item)

    workers = [asyncio.create_task(worker()) for _ in range(concurrency)]
    try:
        await asyncio.gather(*workers)
    finally:
        await cancel_tasks(*workers)


async def map_in_threads[T, R](func: Callable[[Sequence[T]], list[R]], items: Sequence[T]) -> list[R]:
    """Apply `func` to slices of `items` in parallel threads and concatenate the results in order.

    Useful for work that releases the GIL, such as signature verification. Small inputs are processed inline.
    """
    threads = min(os.cpu_count() or 1, _MAX_THREADS, len(items) // MIN_ITEMS_PER_THREAD)
    if threads == 0:
        return func(items)
    size = -(-len(items) // threads)
    parts = [items[start : start + size] for start in range(0, len(items), size)]
    return list(chain.from_iterable(await asyncio.gather(*(asyncio.to_thread(func, part) for part in parts))))


def backoff_delays(initial: float = 0.1, cap: float = 5.0, *, jitter: bool = True) -> Generator[float]:
    """Yield retry delays in seconds, which double up to `cap`. `jitter` shortens each at random by up to half."""
    limit = initial
    while True:
        yield random.uniform(limit / 2, limit) if jitter else limit  # noqa: S311 - jitter, not a secret
        limit = min(cap, limit * 2)
