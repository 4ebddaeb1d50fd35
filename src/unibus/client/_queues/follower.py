"""Keeps a worker's view of its queue up to date, and rebuilds it after a restore, a revocation or a declaration."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import aclosing, suppress
from typing import Protocol

from unibus._util.tasks import wait_first
from unibus.client._queues.backlog import Backlog
from unibus.client._queues.claim_order import ClaimOrder
from unibus.client._queues.delayed import DelayedJobs
from unibus.client._queues.events import Cancel, ClaimedJob, Update
from unibus.client._queues.log import QueueLog
from unibus.client._queues.repeats import RepeatFinder
from unibus.client._queues.state import QueueState
from unibus.client.messages import Message, frame_of
from unibus.client.outages import retry_outages
from unibus.errors import BusRestoredError

MAX_READ_DELAY = 2.0
"""Seconds by which a worker's reading may lag before it assumes that retention can have overtaken it."""


class Listener(Protocol):
    """What a follower tells its worker."""

    def reconcile(self) -> None:
        """The state has changed."""

    def wake(self) -> None:
        """More jobs are known, and the state is the same."""

    def interrupt(self, key: str, request: Message) -> None:
        """A member has asked to cancel a job."""

    def forget_state(self) -> None:
        """The state has been replaced. A call of `reconcile` follows."""


class QueueFollower:
    """Owns a queue's state, and the jobs that wait in it. `reopen` loads the state again."""

    def __init__(
        self, queue: QueueLog, state: QueueState, reopen: Callable[[], Awaitable[QueueState]], listener: Listener
    ) -> None:
        self._queue = queue
        self._reopen = reopen
        self._listener = listener
        self._needs_refill = asyncio.Event()
        self._fetching = asyncio.Lock()
        self._retention_mark = queue.retention_mark
        self._is_lagging = False  # only in a room that has had a retention limit
        self._adopt(state)

    def _adopt(self, state: QueueState) -> None:
        self.state = state
        self.precondition = self._queue.require_history(state)
        self.backlog = Backlog(state.waiting_after)
        self.claim_order = ClaimOrder(state)
        self.repeats = RepeatFinder(self._queue, state)
        self.delayed = DelayedJobs(self._queue, state, self._listener.wake)

    async def run(self) -> None:
        """Follow the room until cancelled."""
        await wait_first(self._follow(), retry_outages(self._refill))

    def take_claimed(self) -> dict[str, Message]:
        """Remove the claimed jobs from the backlog, and return those whose messages need not be fetched again."""
        claimed = self.backlog.take_through(self.state.waiting_after)
        if self.backlog.through < self.state.last_job and self.backlog.is_low:
            self._needs_refill.set()
        return {} if self._is_lagging else claimed

    async def fetch(self, job: ClaimedJob) -> Message | None:
        """Return a claimed job's message, or None if it was deleted or has expired."""
        async with self._fetching:  # the node limits a user's deliveries
            if not job.due:
                return (await self._queue.fetch_frame(job.place[0])).get(job.id)
            if self._is_lagging:
                self.delayed.distrust_cache()
            return await self.delayed.fetch(job)

    async def _follow(self) -> None:
        while True:
            with suppress(BusRestoredError):
                await wait_first(self._apply_events(), self.delayed.read(), self._queue.wait_until_outdated(self.state))
            self.delayed.clock.stop()  # a mark from the old state could cover jobs that this worker has not read
            self._adopt(await retry_outages(self._reopen))
            self._listener.forget_state()
            self._listener.reconcile()

    async def _apply_events(self) -> None:
        state = self.state
        async with aclosing(self._queue.follow(state)) as frames:
            async for messages in frames:
                mark = self._queue.retention_mark
                if mark != self._retention_mark:
                    self._retention_mark = mark
                    self._forget_messages()
                for message in messages:
                    if mark:
                        self._check_lag(message)
                    backlog = self.backlog
                    if backlog.through >= state.last_job and not backlog.is_full and self._queue.is_job(message):
                        backlog.add(message)
                    if isinstance(event := self._queue.apply(state, message), Cancel):
                        self._cancel(event.job, message)
                    elif isinstance(event, Update):
                        self.claim_order.record(event)
                    self.delayed.follow(message)
                    self.repeats.follow(message)
                self._listener.reconcile()

    def _cancel(self, key: str, request: Message) -> None:
        job = self.state.active.get(key)
        if job and self._queue.session.log.state.deletions.hides(job.sender, key):
            self.state.end_delay(key, time.monotonic())  # in an ordered queue, the job holds up all others
        self._listener.interrupt(key, request)

    def _check_lag(self, message: Message) -> None:
        """Distrust the jobs that were read late, because retention may have removed the events that finished them."""
        stored_at = frame_of(message).checkpoint.stored_at / 1_000_000
        is_lagging = abs(time.time() - stored_at) > MAX_READ_DELAY
        if self._is_lagging and not is_lagging:
            self._forget_messages()
        self._is_lagging = is_lagging

    def _forget_messages(self) -> None:
        """Read the jobs again. Retention may have removed a job and the events that finished it."""
        self.backlog = Backlog(self.state.waiting_after)
        self.delayed.distrust_cache()

    async def _refill(self) -> None:
        """Read the jobs that were stored before this worker started, or while its backlog was full."""
        while True:
            await self._needs_refill.wait()
            state = self.state
            backlog = self.backlog
            end = state.last_job
            await self._queue.report_expired(state, backlog.through)
            async with aclosing(self._queue.read_jobs(backlog.through)) as jobs:
                async for message in jobs:
                    backlog.add(message)
                    self._listener.wake()
                    if backlog.is_full or backlog.through >= state.last_job:
                        break
                else:
                    backlog.through = max(backlog.through, end)  # the last jobs were deleted
            self._needs_refill.clear()
            self._listener.reconcile()
