"""What `unibus work` and `run_worker` share: one worker that waits out outages, and stops on a signal."""

import asyncio
import signal
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from datetime import UTC, datetime
from functools import partial
from typing import Any

from unibus._machine.sd_notify import extend_stop_timeout
from unibus._machine.working_directory import WorkingDirectory
from unibus.client._bots.handlers import working_directory
from unibus.client._bots.main_loop import handle_signals
from unibus.client._queues.job import JobMessage
from unibus.client.client import Client
from unibus.client.messages import Payload, StartPosition
from unibus.client.outages import retry_outages
from unibus.client.room import Room


async def work_until_signal(
    connect: Callable[[], AbstractAsyncContextManager[Client]],
    room: str,
    queue: str,
    handler: Callable[[Room, JobMessage], Awaitable[Payload | None]],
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
    working_directory.set(WorkingDirectory())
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

    with handle_signals(shut_down, signal.SIGINT, signal.SIGTERM), suppress(asyncio.CancelledError):
        await task
