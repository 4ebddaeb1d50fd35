"""`run_worker`: the main program of a worker whose handler is a Python function."""

import asyncio
import inspect
import logging
import os
import sys
import threading
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Unpack

from unibus._util.tasks import running_loop
from unibus.client._bots.handlers import call_in_thread
from unibus.client._bots.main_loop import is_child_importing_main
from unibus.client._config.profiles import Profile
from unibus.client.client import connect
from unibus.client.messages import Payload
from unibus.client.room import Room
from unibus.client.worker_process import work_until_signal
from unibus.errors import InvalidInputError, UnibusError
from unibus.queues import JobMessage
from unibus.sync._log_handler import RoomHandler
from unibus.sync._loop_thread import Executor
from unibus.sync._queues import JobMessage as BlockingJobMessage
from unibus.sync._queues import WorkOptions, to_blocking_job

EXIT_TIMEOUT = 2.0  # seconds that the handlers' threads may outlive the worker
MAX_SHUTDOWN_TIMEOUT = 604_800  # seconds

log = logging.getLogger("unibus.client")


def run_worker(
    room: str,
    queue: str,
    handler: Callable[[JobMessage], Awaitable[Payload | None]] | Callable[[BlockingJobMessage], Payload | None],
    *,
    workers: Sequence[str] = (),
    concurrency: int = 1,
    shutdown_timeout: float = 300.0,
    profile: Profile | str | None = None,
    **options: Unpack[WorkOptions],
) -> None:
    """Run a queue's jobs until SIGTERM or Ctrl-C, as a worker's whole main program. Provisional.

        unibus.run_worker("shop", "orders", pack, concurrency=4)

    Like `unibus work`, the worker waits out any outage, and marks its messages as a bot's. It logs to standard error
    unless the root logger has a handler other than `RoomHandler`. If a handler's thread still runs two seconds after
    the worker has stopped, the process ends at once, without calling `atexit` functions.

    Args:
        room: The room's name or id.
        queue: The queue's name.
        handler: Called with each job's message, and returns the reply or None. An async function gets a
            `unibus.queues.JobMessage`. A blocking function runs in a thread, and gets a `unibus.sync.JobMessage`.
        workers: The handles of all users who run workers, as for `Room.queue`.
        concurrency: How many jobs run at once.
        shutdown_timeout: Seconds that running jobs get to finish after a signal. After that time or a second signal,
            the jobs go back to the queue.
        profile: A profile or its name. Defaults to the environment and the current profile.
        **options: See `unibus.queues.Queue.work`.

    Raises:
        InvalidInputError: `handler` or `shutdown_timeout` is invalid, or the caller is a coroutine or not the main
            thread.
        SystemExit: With a one-line message, if the worker cannot continue.
    """
    if is_child_importing_main():
        return
    if running_loop() is not None or threading.current_thread() is not threading.main_thread():
        raise InvalidInputError("run_worker needs the main thread, without a running event loop: use Queue.work here")
    if not callable(handler):  # every job would fail
        raise InvalidInputError(f"handler must be a function, got {handler!r:.80}")
    if not 0 <= shutdown_timeout <= MAX_SHUTDOWN_TIMEOUT:
        raise InvalidInputError(f"shutdown_timeout must be between 0 and 604,800, got {shutdown_timeout}")
    _enable_logging()
    threads = Executor(max(1, concurrency), "unibus job")
    loop_threads = Executor(None, "asyncio")
    work = work_until_signal(
        partial(connect, profile=profile, bot=True),
        room,
        queue,
        partial(call_any_handler, handler, threads),
        workers=workers,
        shutdown_timeout=shutdown_timeout,
        note=log.info,
        concurrency=concurrency,
        **options,
    )
    with suppress(KeyboardInterrupt), asyncio.Runner() as runner:  # closing the runner waits for `asyncio.to_thread`
        runner.get_loop().set_default_executor(loop_threads)
        try:
            runner.run(work)
        except UnibusError as error:
            sys.exit(f"{queue}: {error.message}")
        finally:
            threads.shutdown(wait=False)
            timer = threading.Timer(EXIT_TIMEOUT, _exit_if_running, ([threads, loop_threads], sys.exception()))
            timer.daemon = True
            timer.start()


def _enable_logging() -> None:
    if all(isinstance(handler, RoomHandler) for handler in logging.root.handlers):  # a room cannot show an outage
        stderr = logging.StreamHandler()
        stderr.setFormatter(logging.Formatter("%(asctime)s %(levelname)s %(message)s"))
        logging.root.addHandler(stderr)
        logging.root.setLevel(logging.INFO)
    for name in list(logging.root.manager.loggerDict):
        if name.partition(".")[0] == "unibus":
            logging.getLogger(name).disabled = False  # by default, Django's LOGGING disables all existing loggers


async def call_any_handler(handler: Callable[[Any], Any], threads: Executor, _room: Room, message: JobMessage) -> Any:
    """Call an async handler in the event loop, and a blocking one in one of `threads`."""
    if inspect.iscoroutinefunction(handler):
        return await handler(message)
    blocking = to_blocking_job(message, partial(_run_in_loop, asyncio.get_running_loop()))
    result = await call_in_thread(threads, partial(handler, blocking))
    # Behind an ordinary decorator, an async function looks like a blocking one until it is called.
    return await result if inspect.isawaitable(result) else result


def _run_in_loop(loop: asyncio.AbstractEventLoop, coroutine: Coroutine[Any, Any, Any]) -> Any:
    if running_loop() is loop:  # the caller is a decorated async function, which awaits the result
        return coroutine
    return asyncio.run_coroutine_threadsafe(coroutine, loop).result()


def _exit_if_running(executors: list[Executor], error: BaseException | None) -> None:
    """End the process, because Python would wait for handlers whose jobs are already back in the queue."""
    if any(executor.unfinished for executor in executors):
        has_failed = error is not None and not isinstance(error, KeyboardInterrupt)
        if has_failed:
            log.error("%s", error)
        log.warning("exiting, although a handler's thread is still running")
        with suppress(OSError, ValueError):
            sys.stdout.flush()
        os._exit(int(has_failed))
