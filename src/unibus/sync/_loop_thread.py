"""An event loop in a background thread, for callers that block.

The loop never waits for a caller. Callers may be signal handlers or finalizers, so they share only reentrant queues
with it. They may also be logging handlers that hold their lock, so whatever the loop logs is handled in another thread.
"""

import asyncio
import atexit
import logging
import os
import queue  # gevent may replace its classes later
import sys
import threading
from collections import deque
from collections.abc import Callable, Coroutine
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import AsyncExitStack, suppress
from contextvars import copy_context
from functools import cache
from typing import Any, NoReturn

from unibus._util.platforms import WINDOWS
from unibus._util.tasks import cancel_tasks, running_loop
from unibus.errors import InvalidInputError

CLOSE_TIMEOUT = 5.0  # seconds
_CANCEL_TIMEOUT = 2.0  # seconds for a cancelled call to clean up, before its caller may close the client
_LOG_TIMEOUT = 0.25  # seconds; waiting this long keeps the records in order unless a handler is blocked
_PAUSE_TIMEOUT = 5.0  # seconds; the loop may need a lock that the forking thread holds
_INTERRUPT_INTERVAL = 0.2  # seconds between checks for Ctrl-C, on Windows
_MAX_PENDING_RECORDS = 1000
_CLOSED = "this client is closed: connect again"
_IMPORTING_PID = os.getpid()

type Finisher = Callable[[BaseException | None], Coroutine[Any, Any, None]]
"""Completes a client's work. It takes the exception that has ended the caller's work, if any."""

_open: set[LoopThread] = set()
_forks: dict[int, threading.Event] = {}  # by the forking thread; set when its fork is complete


class ClosedError(InvalidInputError):
    """The loop has ended, or cannot be used from here."""


class LoopThread:
    """Runs coroutines until `close` or the end of the program.

    Attributes:
        stack: Is unwound in the loop when it closes.
        before_exit: Is awaited in the loop if the program ends while the loop is open, unless Ctrl-C has ended it.
        failure: Why the loop could not start, if it could not.
    """

    def __init__(self) -> None:
        if sys.is_finalizing():  # a new thread would never run
            raise InvalidInputError("cannot connect while Python shuts down: use atexit instead of __del__")
        if _is_uwsgi_master():  # it forks without the GIL, so a worker hangs if another thread held that
            raise InvalidInputError("cannot connect in uWSGI's master: connect in each worker, or set lazy-apps")
        _install_record_factory()
        _install_fork_hooks()
        if os.getpid() != _IMPORTING_PID:  # multiprocessing removes the functions that its children inherit
            atexit.register(_close_all)
        self.stack = AsyncExitStack()
        self.before_exit: Finisher | None = None
        self._posted: deque[Callable[[], object]] = deque()
        self._is_wakeup_due = False
        self._pid = os.getpid()
        self._stopping = asyncio.Event()
        self._closed = False
        self.failure: str | None = None
        self._calls: set[queue.SimpleQueue[Callable[[], Any]]] = set()
        self._records: queue.SimpleQueue[Callable[[], object] | None] = queue.SimpleQueue()
        self._is_logging = False
        self._loop = asyncio.new_event_loop()
        self._executor = Executor(None, "unibus", self._adopt_thread)
        self._loop.set_default_executor(self._executor)
        self._thread = threading.Thread(target=self._run_loop, name="unibus", daemon=True)
        self._log_thread = threading.Thread(target=self._handle_records, name="unibus log", daemon=True)
        self._log_thread.start()
        self._thread.start()
        _open.add(self)

    def __reduce__(self) -> NoReturn:
        raise TypeError("a client cannot be pickled: pass its profile's name, and connect in the other process")

    @property
    def closed(self) -> bool:
        """Whether the loop has ended, or belongs to the parent of this process."""
        return self._closed or self._pid != os.getpid() or sys.is_finalizing()

    def explain_refusal(self) -> str | None:
        """Return why the current thread cannot wait for the loop, if it cannot."""
        if self._pid != os.getpid():
            return "this client was created before a fork: connect in each worker process"
        if self.closed:
            return self.failure or _CLOSED
        if _current_owner() is self:
            return "a blocking call cannot be made from one of the client's callbacks: make it after the callback"
        if logging._lock._is_owned():  # type: ignore[attr-defined]  # noqa: SLF001 - every logger needs this lock
            return "a blocking call cannot be made while logging is being configured: use unibus.logging.RoomHandler"
        return None

    def run[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Wait for a coroutine's result. Ctrl-C, or any other exception from a signal handler, cancels it."""
        outcome: queue.SimpleQueue[Callable[[], T]] = queue.SimpleQueue()
        tasks: list[asyncio.Task[T]] = []

        def start() -> None:
            self._run_posted()
            tasks.append(self._loop.create_task(coroutine))
            tasks[0].add_done_callback(lambda t: outcome.put(self._raise_closed if t.cancelled() else t.result))

        self._calls.add(outcome)  # before the check, so that the loop cannot end unnoticed
        try:
            if reason := self.explain_refusal():
                coroutine.close()
                raise ClosedError(reason)
            self.call_soon(start)
            try:
                get_result = _get_interruptibly(outcome)
            except BaseException:
                self.call_soon(lambda: [task.cancel() for task in tasks])
                with suppress(queue.Empty):
                    outcome.get(timeout=_CANCEL_TIMEOUT)
                raise
            return get_result()
        finally:
            self._calls.discard(outcome)

    def post(self, callback: Callable[[], object]) -> None:
        """Run a callback in the loop before any later call. Callbacks in quick succession share one wakeup."""
        if reason := self.explain_refusal():
            raise ClosedError(reason)
        self._posted.append(callback)
        if not self._is_wakeup_due:
            self._is_wakeup_due = True
            self.call_soon(self._run_posted)

    @property
    def posted_count(self) -> int:
        """How many posted callbacks have not run yet."""
        return len(self._posted)

    def _run_posted(self) -> None:
        self._is_wakeup_due = False
        for _ in range(len(self._posted)):  # a busy caller must not keep the loop here
            self._posted.popleft()()

    def call_soon(self, callback: Callable[[], object]) -> None:
        """Schedule a callback from any thread. It is dropped if the loop has ended."""
        if not self.closed:
            with suppress(RuntimeError):
                self._loop.call_soon_threadsafe(callback)

    def pause(self, until: threading.Event) -> None:
        """Hold the loop between two callbacks until the event is set. Return once the loop and its pool are idle."""
        if self.explain_refusal():
            return
        paused = threading.Event()

        def hold() -> None:
            wait(self._executor.unfinished.copy(), _PAUSE_TIMEOUT)
            paused.set()
            until.wait(_PAUSE_TIMEOUT)

        self.call_soon(hold)
        paused.wait(_PAUSE_TIMEOUT)

    def close(self) -> None:
        """End the loop, which fails the calls of other threads. Waits for at most `CLOSE_TIMEOUT`. Idempotent."""
        can_wait = self.explain_refusal() is None
        self.call_soon(self._stopping.set)
        self._closed = True
        if can_wait:
            self._thread.join(CLOSE_TIMEOUT)
            if threading.current_thread() is not self._log_thread:
                self._log_thread.join(_LOG_TIMEOUT)

    def _raise_closed(self) -> NoReturn:
        raise ClosedError(self.failure or _CLOSED)

    def _adopt_thread(self) -> None:
        vars(threading.current_thread())["unibus_owner"] = self  # a thread-local would not follow gevent's patching

    def _run_loop(self) -> None:
        try:
            self._adopt_thread()
            if running_loop() is None:
                self._loop.run_until_complete(self._serve())
            else:  # this is a green thread
                self.failure = (
                    "gevent and eventlet allow one client or other event loop per process: share a single client"
                )
        finally:
            self._closed = True
            for outcome in self._calls.copy():
                outcome.put(self._raise_closed)
            self._loop.close()
            self._records.put(None)
            _open.discard(self)

    async def _serve(self) -> None:
        try:
            async with self.stack:
                await self._stopping.wait()
                self._run_posted()
        finally:
            await cancel_tasks(*asyncio.all_tasks() - {asyncio.current_task()})
            await self._loop.shutdown_asyncgens()

    def hand_over(self, logger: logging.Logger, record: logging.LogRecord) -> None:
        """Pass a record to the logger's handlers in the log thread."""
        done: queue.SimpleQueue[None] = queue.SimpleQueue()
        context = copy_context()
        is_idle = not self._is_logging and self._records.empty()

        def handle() -> None:
            self._is_logging = True
            with suppress(Exception):  # a handler's failure has no caller to go to
                context.run(logger.handle, record)
            self._is_logging = False
            done.put(None)

        if self._records.qsize() < _MAX_PENDING_RECORDS:
            self._records.put(handle)
        if is_idle:
            with suppress(queue.Empty):
                done.get(timeout=_LOG_TIMEOUT)

    def _handle_records(self) -> None:
        for handle in iter(self._records.get, None):
            handle()


class Executor(ThreadPoolExecutor):
    """A thread pool that still works after the main thread has ended, as in `atexit` functions."""

    def __init__(self, max_workers: int | None, name: str, initializer: Callable[[], None] | None = None) -> None:
        super().__init__(max_workers, name, initializer)
        self.unfinished: set[Future[Any]] = set()

    def submit[**P, T](self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        """Run a function in the pool, or else in a new thread, or else in this one."""
        with suppress(RuntimeError):
            future = super().submit(function, *args, **kwargs)
            self.unfinished.add(future)
            future.add_done_callback(self.unfinished.discard)
            return future
        future = Future()
        future.set_running_or_notify_cancel()

        def call() -> None:
            try:
                future.set_result(function(*args, **kwargs))
            except BaseException as error:  # noqa: BLE001 - the future raises it
                future.set_exception(error)

        try:
            threading.Thread(target=call).start()
        except RuntimeError:  # no thread can start while the interpreter is finalizing
            call()
        return future


def _get_interruptibly[T](items: queue.SimpleQueue[T]) -> T:
    """Wait for an item. On Windows, Ctrl-C does not interrupt a wait, so Python notices it only between two waits."""
    while True:
        with suppress(queue.Empty):
            return items.get(timeout=_INTERRUPT_INTERVAL if WINDOWS else None)


def _is_uwsgi_master() -> bool:
    uwsgi = sys.modules.get("uwsgi")
    return uwsgi is not None and uwsgi.worker_id() == 0 and uwsgi.masterpid() in {0, os.getpid()}


def _current_owner() -> LoopThread | None:
    return getattr(threading.current_thread(), "unibus_owner", None)


@cache
def _install_fork_hooks() -> None:
    """Pause the loops during a fork, or the child would wait forever for a lock that one held, such as an import's.

    The hook that was registered last runs first. This one must precede the hooks of the client's dependencies, which
    take locks that a loop may need, so it is not registered on import.
    """
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(before=_pause_loops, after_in_parent=_resume_loops, after_in_child=_forks.clear)


def _pause_loops() -> None:
    forked = threading.Event()
    _forks[threading.get_ident()] = forked
    for thread in _open.copy():
        thread.pause(until=forked)


def _resume_loops() -> None:
    if forked := _forks.pop(threading.get_ident(), None):
        forked.set()


@cache
def _install_record_factory() -> None:
    """Divert what any logger logs in a loop's threads. A filter applies to one logger, so it is added on demand."""
    create_record = logging.getLogRecordFactory()

    def create(name: str | None, *args: Any, **kwargs: Any) -> logging.LogRecord:
        if _current_owner():
            filters = logging.getLogger(name).filters
            if _divert not in filters:
                filters.insert(0, _divert)  # the others run in the log thread
        return create_record(name, *args, **kwargs)

    logging.setLogRecordFactory(create)


def _divert(record: logging.LogRecord) -> bool:
    if owner := _current_owner():
        owner.hand_over(logging.getLogger(record.name), record)
    return owner is None


@atexit.register  # on import, so that functions which are registered later can still use their clients
def _close_all() -> None:
    error = None if hasattr(sys, "ps1") else getattr(sys, "last_exc", None)  # a REPL outlives its errors
    for thread in _open.copy():
        try:
            if thread.before_exit is not None and not isinstance(error, KeyboardInterrupt):
                with suppress(ClosedError):  # the loop has ended, or is the parent's
                    thread.run(thread.before_exit(error))
        finally:
            thread.close()
