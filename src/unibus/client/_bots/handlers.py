"""Calls the handlers of bots and queues, so that whatever a handler raises fails only that call."""

import asyncio
from collections.abc import Awaitable, Callable
from concurrent.futures import Executor
from contextlib import suppress
from contextvars import ContextVar, copy_context
from typing import Any

from unibus._machine.working_directory import WorkingDirectory
from unibus.errors import JobError, UnibusError

_limit = ContextVar[asyncio.Timeout | None]("limit", default=None)
is_last_attempt = ContextVar("is_last_attempt", default=False)  # of the job that this task runs
on_stuck_thread = ContextVar[Callable[[asyncio.Future[Any]], None]]("on_stuck_thread")
"""Tells the worker of a thread that outlives its attempt. The future is done once the thread is free again."""
working_directory = ContextVar[WorkingDirectory | None]("working_directory", default=None)
"""Set by a main loop that is the whole program, whose handlers then follow a deploy into the new directory."""


class HandlerAbortedError(Exception):
    """Replaces a handler's exception that has a meaning of its own to asyncio, such as `SystemExit`."""


async def call_handler[T](call: Callable[[], Awaitable[T]], timeout: float | None) -> T:
    """Run a handler in a task of its own, and return its result.

    In the caller's task, the handler's cancellations would look like the caller's.

    Raises:
        JobError: The handler took longer than `timeout` seconds.
        asyncio.CancelledError: The caller was cancelled, and the handler has ended without a result. If the
            handler returns just before the cancellation, its result is returned, and the caller's next call raises.
        Exception: The handler failed.
    """
    if _is_cancelling():  # the caller was cancelled just as its previous handler returned
        raise asyncio.CancelledError
    if directory := working_directory.get():
        directory.follow()
    task = asyncio.create_task(_call_with_timeout(call, timeout), name="handler")
    try:
        return await task
    except (Exception, asyncio.CancelledError) as error:
        if not task.cancelled() and task.exception() is None:  # the handler finished just before the cancellation
            return task.result()
        if _is_cancelling():
            raise asyncio.CancelledError from error
        if task.cancelled():
            raise HandlerAbortedError(describe_error(error)) from error
        raise


def _is_cancelling() -> bool:
    task = asyncio.current_task()
    return task is not None and task.cancelling() > 0


async def _call_with_timeout[T](call: Callable[[], Awaitable[T]], timeout: float | None) -> T:
    limit = asyncio.timeout(timeout)
    _limit.set(limit)
    try:
        async with limit:
            return await call()
    except (TimeoutError, asyncio.CancelledError) as error:  # the timeout raises either, depending on `cancelling()`
        if limit.expired():
            raise JobError(f"timed out after {timeout:g} s; raise --timeout (in Python, handler_timeout)") from error
        raise
    except Exception, KeyboardInterrupt:  # Ctrl-C interrupts whichever code is running
        raise
    except BaseException as error:  # `SystemExit`, as from argparse, would stop the event loop
        raise HandlerAbortedError(describe_error(error)) from error


async def call_in_thread[T](threads: Executor, call: Callable[[], T]) -> T:
    """Run a job's blocking handler. If this call is cancelled, the handler keeps running."""
    running = threads.submit(copy_context().run, _call_blocking_handler, call)
    try:
        return await asyncio.wrap_future(running)
    finally:
        if not running.done():
            on_stuck_thread.get()(asyncio.wrap_future(running))


def _call_blocking_handler[T](call: Callable[[], T]) -> T:
    """Call a handler in a worker thread, and raise only what an asyncio future can pass on."""
    try:
        return call()
    except BaseException as error:  # Ctrl-C never reaches a worker thread
        if isinstance(error, Exception) and not isinstance(error, StopIteration):
            raise
        raise HandlerAbortedError(describe_error(error)) from error


def describe_error(error: BaseException) -> str:
    """Return the text that a job keeps of its handler's exception."""
    name = type(error).__name__
    try:
        text = str(error)
    except Exception:  # noqa: BLE001 - `__str__` is the handler's code too
        return name
    return text if isinstance(error, UnibusError | HandlerAbortedError) else f"{name}: {text}".removesuffix(": ")


def extend_timeout(seconds: float) -> None:
    """Extend the timeout of the running handler by `seconds`. Outside a handler, do nothing."""
    limit = _limit.get()
    if limit is None:
        return
    deadline = limit.when()
    if deadline is not None:
        with suppress(RuntimeError):  # the handler has ended, and the caller is a task that it started
            limit.reschedule(deadline + seconds)
