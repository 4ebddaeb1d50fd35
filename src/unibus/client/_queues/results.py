"""Looks jobs up, and waits for their results. All of a client's calls for one queue share one reader."""

import asyncio
import time
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Iterator
from contextlib import aclosing, contextmanager
from copy import copy
from dataclasses import dataclass, field
from itertools import takewhile

from unibus._errors import BrokerUnavailableError
from unibus._util.tasks import resolve_future, wait_first, wait_shielded
from unibus.client._deletion import count_remaining
from unibus.client._http.session import CLOSED_MESSAGE
from unibus.client._queues.events import ClaimedJob, Place, QueueEvent, Snapshot, Update
from unibus.client._queues.job import Job, describe_claimed
from unibus.client._queues.log import QueueLog, log
from unibus.client._queues.state import QueueState
from unibus.client._state.frame_order import MAX_CLOCK_SKEW
from unibus.client.messages import START, Message, Receipt, due_of, frame_of, from_unix_ms, is_for_queue
from unibus.errors import JobError, NotFoundError, ReplyTimeoutError

IDLE_TIMEOUT = 5.0  # seconds for which an unused reader waits for the next job
QUEUE_HEADER = "queue"
"""Names the queue in a worker's reply, because one user can run several queues in a room."""


@dataclass(slots=True)
class _Waiter:
    """The result of one job, shared by the `calls` that wait for it.

    `has_replied` is set if the worker reports that it has stored the handler's return value. `due` is set once the job
    is known to be delayed.
    """

    job: Receipt
    due: int = 0
    calls: int = 0
    error: asyncio.Future[str | None] = field(default_factory=asyncio.Future)
    replies: dict[str | None, Message] = field(default_factory=dict)
    has_replied: bool = False


class ResultReader:
    """Follows a queue for as long as anyone waits for a job or looks one up."""

    def __init__(self, queue: QueueLog) -> None:
        self._queue = queue
        self._state = QueueState(Snapshot(), 0)
        self._workers = queue.workers
        self._has_worker = False
        self._loaded = asyncio.Event()
        self._failure: Exception | None = None
        self._calls = 0
        self._last_used = 0.0
        self._sending: dict[asyncio.Event, None] = {}  # oldest first
        self._waiters = OrderedDict[str, _Waiter]()  # in the room's order
        work = wait_first(self._follow(), self._watch_deletions(), self._wait_until_unused())
        task = asyncio.create_task(work, name=f"results of {queue.name}")
        task.add_done_callback(self._on_end)
        queue.session.result_readers[task] = self

    def serves(self, queue: QueueLog) -> bool:
        """Return whether a new job of `queue` can use this reader.

        A reader that trusted a device which is now revoked is not reused, because the reader's state may be forged.
        """
        is_same = queue.name == self._queue.name and queue.workers == self._workers == self._queue.workers
        is_outdated = queue.any_revoked(self._state.devices) or (self._queue.strangers and not self._has_worker)
        return is_same and self._failure is None and not is_outdated

    async def submit(
        self, send: Callable[[], Awaitable[Receipt]], timeout: float | None, *, has_key: bool
    ) -> Message | None:
        """Send a job and wait for its result. With an idempotency key (`has_key`), `send` may return an earlier job."""
        with self._in_use():
            await self._loaded.wait()  # load the state first, so that the reader sees every event about the job
            self._check_running()
            sent = asyncio.Event()
            self._sending[sent] = None
            try:
                job = await send()
            finally:
                del self._sending[sent]
                sent.set()
            self._check_running()
            due = 0
            if has_key and job <= self._state.through:  # an earlier job, which `_follow` has passed
                due = await self._fetch_due(job)
                has_ended = not self._is_unclaimed(job, due) and job.id not in self._state.active
                if has_ended and not self._is_deleted(job.id):
                    return await self._read_result(job, due)
            return await self._wait(job, due, timeout)

    async def _fetch_due(self, job: Receipt) -> int:
        message = (await self._queue.fetch_frame(job.sequence)).get(job.id)
        self._check_running()
        return 0 if message is None else due_of(message)

    def _is_unclaimed(self, job: Receipt, due: int) -> bool:
        return self._state.is_pending(job, due) if due else job > self._state.waiting_after

    async def look_up(self, job: Receipt) -> Job:
        """Return a job as it is now, or raise `NotFoundError`."""
        queue = self._queue
        with self._in_use():
            await self._loaded.wait()
            self._check_running()
            message = (await queue.fetch_frame(job.sequence)).get(job.id)
            self._check_running()
            if queue.strangers and not self._has_worker:  # they began to work after this reader had started
                raise queue.not_found()
            if message is None or not (
                (queue.is_job(message) or due_of(message)) and is_for_queue(message, queue.name)
            ):
                raise NotFoundError(
                    f"queue {queue.name} has no job {job} with this id: check the id and the queue's name; "
                    "the job may also have been cancelled, or removed by retention"
                )
            state = self._state
            if claimed := state.active.get(job.id) or state.failed.get(job.id):
                has_expired = state.has_lease_expired(claimed, time.time())
                return describe_claimed(message, claimed, has_failed=job.id in state.failed, has_expired=has_expired)
            if self._is_unclaimed(job, due_of(message)):
                return Job(message, "waiting")
            replies, report = await self._read_history(job, due_of(message))
            if report is not None:
                reply = self._choose_reply(replies, has_replied=self._has_replied(job, report))
                return Job(message, "done", reply=reply)
            if evicted := await self._find_evicted(job):
                return describe_claimed(message, evicted, has_failed=True)
            raise NotFoundError(f"job {job} was purged or skipped, or its result is gone{self._describe_strangers()}")

    @contextmanager
    def _in_use(self) -> Iterator[None]:
        self._calls += 1
        try:
            yield
        finally:
            self._calls -= 1
            self._last_used = time.monotonic()

    async def _wait(self, job: Receipt, due: int, timeout: float | None) -> Message | None:
        waiter = self._waiters.get(job.id) or self._add_waiter(job, due)
        waiter.calls += 1
        try:
            async with asyncio.timeout(timeout):
                if job.id in self._state.active:  # a repeated job, which may already have its reply
                    replies, _ = await self._read_history(job, due)
                    waiter.replies = replies | waiter.replies
                error = None if self._is_deleted(job.id) else await wait_shielded(waiter.error)
        except TimeoutError:
            if strangers := self._describe_strangers():
                raise ReplyTimeoutError(f"job {job} has no result after {timeout:g} s{strangers}") from None
            raise ReplyTimeoutError(f"job {job} has not ended after {timeout:g} s, and stays in the queue") from None
        finally:
            waiter.calls -= 1
            if not waiter.calls and self._waiters.get(job.id) is waiter:
                del self._waiters[job.id]
        if error := "was cancelled or deleted" if self._is_deleted(job.id) else error:
            raise JobError(f"job {job} {error}", retry=False)
        reply = self._choose_reply(waiter.replies, has_replied=waiter.has_replied)
        if reply is None and waiter.has_replied:
            raise JobError(
                f"job {job} is done, but its reply is missing: it was deleted or lost, or its device was revoked",
                retry=False,
            )
        return reply

    def _add_waiter(self, job: Receipt, due: int) -> _Waiter:
        # The outbox acknowledges in the room's order, so only a repeated job can precede others.
        later = list(takewhile(lambda waiter: waiter.job > job, reversed(self._waiters.values())))
        self._waiters[job.id] = _Waiter(job, due)
        for waiter in reversed(later):
            self._waiters.move_to_end(waiter.job.id)
        return self._waiters[job.id]

    async def _read_result(self, job: Receipt, due: int) -> Message | None:
        """Return the reply of a job that has already ended, or raise its error."""
        failed = self._state.failed.get(job.id)
        if failed is None:
            replies, report = await self._read_history(job, due)
            if report is not None:
                has_replied = self._has_replied(job, report)
                reply = self._choose_reply(replies, has_replied=has_replied)
                if reply is not None or not (has_replied or await self._may_have_lost_reply(job, report)):
                    return reply
            else:
                failed = await self._find_evicted(job)
        if failed is not None:
            raise JobError(f"job {job} failed: {failed.error}", retry=False)
        raise JobError(
            f"job {job} has already ended, and its result is gone or it was purged{self._describe_strangers()}",
            retry=False,
        )

    async def _find_evicted(self, job: Receipt) -> ClaimedJob | None:
        state = await self._queue.load() if self._state.has_evicted else None
        return None if state is None else state.evicted.get(job.id)

    async def _may_have_lost_reply(self, job: Receipt, report: Message) -> bool:
        """Return whether a reply from before `report` may be void, deleted or removed by retention."""
        deletions = self._queue.session.log.state.deletions
        frames = range(job.sequence, report.position.sequence)
        if report.device_revoked or any(deletions.find_erased(report.sender_id, frames)):
            return True
        async with aclosing(self._queue.read_after(job)) as messages:
            async for message in messages:  # the reply may have shared a frame with other replies
                if message.position >= report.position:
                    break
                if self._is_from_worker(message) and count_remaining(deletions, message) < frame_of(message).size:
                    return True
        return job.id not in await self._queue.fetch_frame(job.sequence)  # retention removes the oldest first

    async def _read_history(self, job: Receipt, due: int) -> tuple[dict[str | None, Message], Message | None]:
        """Return the job's replies that `_follow` has passed, by queue, and any event that reports the job as done."""
        through = self._state.through
        replies: dict[str | None, Message] = {}
        start: Place = job
        if due:  # skip what the room has stored during the delay
            earliest = await self._queue.locate(from_unix_ms(max(0, due - int(MAX_CLOCK_SKEW) * 1000)))
            start = max(job, earliest.position)
        async with aclosing(self._queue.read_after(start)) as messages:
            async for message in messages:
                if message.position > through:
                    break
                if message.reply_to == job.id and self._is_from_worker(message):
                    replies[message.headers.get(QUEUE_HEADER)] = message
                event = self._queue.event_in(message)
                if isinstance(event, Update) and job.id in dict(event.done):
                    return replies, message
        return replies, None

    def _has_replied(self, job: Receipt, report: Message) -> bool:
        """Return whether the worker that reported the job as done has stored the handler's return value."""
        event = self._queue.event_in(report)
        return isinstance(event, Update) and job.id in event.replied

    def _choose_reply(self, replies: dict[str | None, Message], *, has_replied: bool) -> Message | None:
        """Return the handler's return value. If it returned nothing, return the last reply that it sent by itself."""
        returned = replies.get(self._queue.name)
        return returned if returned is not None or has_replied else replies.get(None)

    def _describe_strangers(self) -> str:
        """Return the ending of an error message that names the unlisted workers, or "" if none was seen."""
        if not self._queue.strangers:
            return ""
        handles = " or ".join(sorted(self._queue.strangers))
        return (
            f"; the unlisted worker {handles} may have run the job: "
            "if you trust them, add them with --worker (in Python, workers=)"
        )

    def _is_from_worker(self, message: Message) -> bool:
        return message.handle in self._queue.workers and not message.device_revoked

    def _check_running(self) -> None:
        if self._failure is not None:
            raise copy(self._failure)  # a shared exception would accumulate every waiter's traceback

    def _on_end(self, task: asyncio.Task[None]) -> None:
        del self._queue.session.result_readers[task]
        error = None if task.cancelled() else task.exception()
        self._failure = error if isinstance(error, Exception) else BrokerUnavailableError(CLOSED_MESSAGE)
        self._loaded.set()
        for waiter in self._waiters.values():
            resolve_future(waiter.error, copy(self._failure))

    async def _wait_until_unused(self) -> None:
        while self._calls or time.monotonic() < self._last_used + IDLE_TIMEOUT:  # noqa: ASYNC110 - cheaper than timers
            await asyncio.sleep(IDLE_TIMEOUT)
        self._failure = BrokerUnavailableError(CLOSED_MESSAGE)  # no job may join while the reader stops

    def _is_deleted(self, job_id: str) -> bool:
        return self._queue.session.log.state.deletions.hides(self._queue.context.user, job_id)

    async def _watch_deletions(self) -> None:
        """End the wait for deleted jobs. A deletion is a record in the room's log, so `_follow` would not notice it."""
        while True:
            await self._queue.wait_until(lambda: any(map(self._is_deleted, self._waiters)))
            for job_id in list(filter(self._is_deleted, self._waiters)):
                self._finish(job_id, None)

    async def _follow(self) -> None:
        queue = self._queue
        room = self._queue.session.log.name
        state = await queue.load(evicted=False)
        now = START
        if state is None and not queue.strangers:
            now = (await queue.locate(None)).position
            state = await queue.load(evicted=False)  # the first worker may have started before `now`
        self._has_worker = state is not None
        if state is None:
            if queue.strangers:
                raise queue.not_found()
            log.warning("no worker has worked on queue %s in %s yet: its jobs wait for one", queue.name, room)
            state = QueueState(Snapshot(through=(now.sequence, now.offset)), 0)
        self._state = state
        self._loaded.set()
        async with aclosing(queue.follow(state)) as frames:
            async for messages in frames:
                for message in messages:
                    if message.sender_id == queue.context.user and (queue.is_job(message) or due_of(message)):
                        await self._wait_for_receipt(message.id)
                        if waiter := self._waiters.get(message.id):
                            waiter.due = due_of(message)
                    self._apply(message, queue.apply(state, message))

    async def _wait_for_receipt(self, job_id: str) -> None:
        """Wait until `job_id` has a waiter, or the sends in flight have ended.

        A job, and even its result, can arrive before the acknowledgement that tells `submit` the job's id.
        """
        if job_id in self._waiters:
            return
        for sent in list(self._sending):
            if job_id not in self._waiters:
                await sent.wait()

    def _apply(self, message: Message, event: QueueEvent | None) -> None:
        state = self._state
        waiter = self._waiters.get(message.reply_to or "")
        if waiter is not None and self._is_from_worker(message):
            waiter.replies[message.headers.get(QUEUE_HEADER)] = message
        if event is None:
            return
        if isinstance(event, Snapshot) and not self._has_worker:  # the first worker has chosen where the queue begins
            state.start = event.start
            state.start_due = event.start_due
        self._has_worker |= isinstance(event, Snapshot | Update)
        if isinstance(event, Update):
            for job_id in self._waiters.keys() & event.replied:
                self._waiters[job_id].has_replied = True
            for job_id, _ in event.done:
                self._finish(job_id, None)
        for job_id in self._list_claimed(event):
            if failed := state.failed.get(job_id) or state.evicted.get(job_id):
                self._finish(job_id, f"failed: {failed.error}")
            elif job_id not in state.active:
                self._finish(job_id, f"was purged, skipped, or removed by retention{self._describe_strangers()}")
        state.evicted.clear()  # otherwise `evicted` would grow for as long as the reader is in use

    def _list_claimed(self, event: QueueEvent) -> list[str]:
        """Return the awaited jobs that are no longer unclaimed, and that `event` may have ended."""
        passed = event.start if isinstance(event, Snapshot) else self._state.waiting_after
        overtaken = takewhile(lambda waiter: waiter.job <= passed, self._waiters.values())
        ordinary = [waiter.job.id for waiter in overtaken if not waiter.due]
        affected = (
            self._waiters.keys() & {item.id for item in event.failed} if isinstance(event, Update) else self._waiters
        )
        delayed = (waiter for waiter in map(self._waiters.__getitem__, affected) if waiter.due)
        return ordinary + [waiter.job.id for waiter in delayed if not self._is_unclaimed(waiter.job, waiter.due)]

    def _finish(self, job_id: str, error: str | None) -> None:
        if (waiter := self._waiters.pop(job_id, None)) is not None:
            resolve_future(waiter.error, error)
