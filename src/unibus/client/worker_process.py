"""What `unibus work` and `run_worker` share: one worker that waits out outages, and stops on a signal."""

import asyncio
import os
import signal
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, contextmanager, suppress
from datetime import UTC, datetime
from functools import partial
from typing import Any

from unibus._util.sd_notify import extend_stop_timeout
from unibus.client.client import Client
from unibus.client.messages import Message, Payload, StartPosition
from unibus.client.outages import retry_outages
from unibus.client.room import Room


async def work_until_signal(
    connect: Callable[[], AbstractAsyncContextManager[Client]],
    room: str,
    queue: str,
    handler: Callable[[Room, Message], Awaitable[Payload | None]],
    *,
    workers: Sequence[str],
    shutdown_timeout: float,
    note: Callable[[str], object],
    since: StartPosition | None = None,
    on_ready: Callable[[], object] = lambda: None,
    **options: Any,
) -> None:
    """Run jobs until Ctrl-C or SIGTERM. Running jobs then get `shutdown_timeout` seconds, or until a second signal.

    `note` shows a line of progress to the operator. `options` are passed to `Queue.work`.
    """
    if since == "now":  # not whenever the bus becomes reachable
        since = datetime.now(UTC)
    stop = asyncio.Event()
    is_ready = False

    def report_ready() -> None:
        nonlocal is_ready
        is_ready = True
        note(f"working on queue {queue} in {room}")
        on_ready()

    async def work() -> None:
        nonlocal is_ready
        is_ready = False
        async with connect() as client:
            target = await client.room(room)
            jobs = target.queue(queue, workers=workers)
            await jobs.work(partial(handler, target), since=since, stop=stop, on_ready=report_ready, **options)

    loop = asyncio.get_running_loop()
    task = asyncio.create_task(retry_outages(work))

    def interrupt() -> None:
        if not task.cancelling():
            note("stopping now: unfinished jobs go back to the queue")
            task.cancel()

    def shut_down() -> None:
        if stop.is_set() or not is_ready:
            interrupt()
            return
        stop.set()
        extend_stop_timeout(shutdown_timeout)
        note(f"stopping: running jobs get {shutdown_timeout:g} s to finish, or until a second signal")
        loop.call_later(shutdown_timeout, interrupt)

    with _handle_stop_signals(shut_down), suppress(asyncio.CancelledError):
        await task


@contextmanager
def _handle_stop_signals(callback: Callable[[], None]) -> Iterator[None]:
    """Call `callback` in the event loop after Ctrl-C or SIGTERM.

    `loop.add_signal_handler` is missing on Windows, and elsewhere also reports the signals of a handler's forked child.
    """
    loop = asyncio.get_running_loop()
    pid = os.getpid()

    def handle(signum: int, _frame: object) -> None:
        if os.getpid() == pid:
            loop.call_soon_threadsafe(callback)
        elif signum == signal.SIGTERM:  # it reached a child before the fork's hooks had run
            reset_in_child()
            signal.raise_signal(signum)

    def reset_in_child() -> None:
        """Let `multiprocessing.Process.terminate` end a child, in which `handle` cannot run during a long C call."""
        if signal.getsignal(signal.SIGTERM) is handle:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)

    if hasattr(os, "register_at_fork"):
        os.register_at_fork(after_in_child=reset_in_child)
    previous = {signum: signal.signal(signum, handle) for signum in (signal.SIGINT, signal.SIGTERM)}
    try:
        yield
    finally:
        for signum, handler in previous.items():
            signal.signal(signum, handler)
