"""The public `Queue` class: spreads the messages of a room over several workers."""

import asyncio
import secrets
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import aclosing, suppress
from copy import deepcopy
from datetime import UTC, datetime, timedelta
from functools import partial
from math import inf
from typing import NamedTuple, Protocol, Unpack

from unibus._util.iterators import fail_after_cancel
from unibus.client._bots.handlers import call_handler
from unibus.client._bots.main_loop import is_child_importing_main
from unibus.client._bots.policy import AllowList, explain_command_age, explain_refusal
from unibus.client._context import ClientContext
from unibus.client._queues.declarations import declare_workers, open_as_worker
from unibus.client._queues.events import LAST_PLACE, MAX_WAIT, NO_PLACE, Cancel, Mark, Purge, Retry
from unibus.client._queues.job import Job, JobMessage, delay_options, describe_claimed, format_job_id, parse_job_id
from unibus.client._queues.log import QueueLog
from unibus.client._queues.requests import claim_requests
from unibus.client._queues.results import QUEUE_HEADER, ResultReader
from unibus.client._queues.state import MAX_ACTIVE, QueueState, may_retry
from unibus.client._queues.verdicts import Refuse, Run, Skip, Verdict
from unibus.client._queues.worker import JobSteps, Limits, Worker
from unibus.client._room_session import RoomSession
from unibus.client._sending.idempotency import IdempotentSender
from unibus.client._signals.requests import Request
from unibus.client.messages import (
    INVALID_DUE,
    MAX_DUE,
    SUBMITTED_HEADER,
    Message,
    MessageRoom,
    Payload,
    SendOptions,
    StartPosition,
    due_of,
    is_for_queue,
    issued_at,
    parse_start,
    submitted_to,
)
from unibus.client.outages import retry_outages
from unibus.errors import BusRestoredError, ForbiddenError, InvalidInputError, JobError, NotFoundError
from unibus.model.alerts import ALERT_HEADERS
from unibus.model.names import HANDLE
from unibus.model.room.queues import WorkerList

DEFAULT_ATTEMPTS = 5
MIN_LEASE = 1.0  # seconds
_Handler = Callable[[JobMessage], Awaitable[Payload | None]]


class _Room(MessageRoom, Protocol):
    def requests(self) -> AsyncGenerator[Request]: ...


class Queue:
    """A queue group, whose workers share the messages of a room. Get one from `Room.queue`.

    Each message is a job, unless it was submitted to another queue, and goes to one worker. Delivery is at least once:
    a job runs again if its worker dies or loses its lease. Methods raise the same errors as `Room.send` and
    `Room.messages`.

    Attributes:
        name: The queue's name.
    """

    def __init__(
        self,
        context: ClientContext,
        session: RoomSession,
        room: _Room,
        sender: MessageRoom,
        replies: IdempotentSender,
        name: str,
        workers: Sequence[str],
    ) -> None:
        self._handle = context.directory.handle_of(context.user)
        handles = {workers} if isinstance(workers, str) else set(workers)
        for handle in handles:
            if not context.directory.owner_of(handle):  # anyone who joins later could take the handle
                raise InvalidInputError(f"the worker {handle!r:.200} is not a user: correct it, or invite them first")
        self.name: str = check_queue_name(name)
        self._context = context
        self._room = room
        self._sender = sender  # addresses each message to this queue, and adds no bot mark of its own
        self._replies = replies
        self._screen: Callable[[Message], Verdict] = lambda _: Run()
        self._room_log = session.log
        self._log = QueueLog(context, session, room, name, handles or None)

    async def work(
        self,
        handler: _Handler,
        *,
        concurrency: int = 1,
        ordered: bool = False,
        attempts: int | None = None,
        backoff: float = 1.0,
        lease: float = 30.0,
        handler_timeout: float | None = None,
        since: StartPosition | None = None,
        allow: Sequence[str] | None = None,
        max_age: float | None = None,
        include_replies: bool = False,
        include_removed: bool = False,
        stop: asyncio.Event | None = None,
        on_ready: Callable[[], object] = lambda: None,
    ) -> None:
        """Run jobs until stopped, waiting out any outage. Cancelling the call gives its running jobs to other workers.

        Args:
            handler: Called with each job's `JobMessage`. The result, unless None, is sent as a reply. If the
                handler raises, the attempt has failed, and the room's members can read the error. An `UnavailableError`
                does not count as an attempt. The handler runs in a task of its own, which is cancelled if the lease is
                lost, or by `cancel`.
            concurrency: How many jobs this worker runs at once.
            ordered: Start a job only when every earlier job is done or marked as failed. Further workers stand by, and
                a worker without this option refuses to run. Delayed jobs are outside the order.
            attempts: How often a job is tried before it is marked as failed. An expired lease counts too. The default
                is 5, but an `ordered` queue keeps trying.
            backoff: Seconds before the second attempt. The delay then doubles, up to five minutes.
            lease: Seconds without a renewal until another worker takes a job over. The lease is renewed in the
                background, so a job may take longer, but the handler must not block the event loop for this long.
            handler_timeout: Seconds until an attempt is cancelled and fails. By default there is no limit.
            since: Where a new queue begins, as for `Room.messages`. An existing queue continues where it was.
                The default is "start", unless the room's first job is more than an hour old: then you must choose.
            allow: Whose jobs to run, as for `Bot`. Other members' jobs are marked as failed, so all workers of a queue
                need the same list.
            max_age: A job that was written more than this many seconds ago is marked as failed instead of started.
                Another 300 s are allowed for clock skew. By default there is no limit.
            include_replies: Also run messages that are replies. The workers' own replies are never jobs.
            include_removed: Also run jobs whose sender can no longer write in the room, or used a device that has
                been revoked since. By default they are marked as failed.
            stop: Once this event is set, take no more jobs, and return when the results of the running jobs are stored.
            on_ready: Called once the queue exists and its state is loaded.

        Raises:
            InvalidInputError: An argument is invalid, `since` is needed, or this user is not among the queue's workers.
                A running worker that `set_workers` has dropped raises this error once its jobs have ended.
            ForbiddenError: This identity is only a reader, or the room is archived.
        """
        if is_child_importing_main():
            return
        limits = _build_limits(concurrency, attempts, backoff, lease, ordered=ordered)
        allowed = AllowList(allow)
        start = parse_start("start" if since is None else since)
        _check_durations(handler_timeout=handler_timeout, max_age=max_age)
        allowed.check_handles(self._context.directory)
        self._log.allowed = allowed
        self._check_workers()

        def check_sender(message: Message) -> str | None:
            room = self._room_log.state
            directory = self._context.directory
            return explain_refusal(
                message, room, directory, allowed, include_removed=include_removed, writers_only=True
            )

        def check_job(message: Message) -> Verdict:
            if not is_for_queue(message, self.name):
                return Skip()
            # Two queues would answer each other's replies forever.
            if message.deleted or (message.reply_to is not None and not include_replies):
                return Skip()
            if due_of(message) == INVALID_DUE:
                return Refuse("its due time is invalid")
            reason = check_sender(message)
            if not reason and max_age is not None:
                reason = explain_command_age(issued_at(message), datetime.now(UTC), max_age, "the maximum age")
            return Refuse(reason) if reason else self._screen(message)

        async def run_job(message: JobMessage) -> Payload | None:
            return await call_handler(partial(handler, message), handler_timeout)

        await self._log.session.sealer.require_writable()
        open_queue = partial(open_as_worker, self._log, start, refuse_old_jobs=since is None, ordered=limits.ordered)
        state = await open_queue()
        on_ready()
        steps = JobSteps(check_job, check_sender, run_job, self._reply)
        await Worker(self._log, state, open_queue, steps, limits, stop or asyncio.Event()).run()

    async def _reply(self, job: Message, reply: Payload) -> None:
        key = secrets.token_urlsafe(12)  # a reply that was not acknowledged may still have been stored
        headers = {QUEUE_HEADER: self.name}
        if submitted_to(job) is not None:
            headers[SUBMITTED_HEADER] = "true"
        try:
            await self._log.session.outbox.wait_writable()
            await retry_outages(lambda: self._replies.send(key, reply, reply_to=job, headers=headers))
        except InvalidInputError as error:
            raise JobError(f"it ran, but its reply cannot be sent: {error.message}", retry=False) from error
        finally:
            self._replies.forget(key)

    async def submit(
        self,
        data: Payload,
        *,
        timeout: float | None = None,
        delay: float | timedelta | None = None,
        at: datetime | None = None,
        idempotency_key: str | None = None,
        **options: Unpack[SendOptions],
    ) -> Message | None:
        """Send a job to this queue only, and wait until it is done or has no attempt left.

        `enqueue` does not wait. Neither does `Room.send`, but its message is a job for every queue of the room.

        Args:
            data: The payload, as for `Room.send`.
            timeout: Seconds to wait once the job is stored, including any delay. By default there is no limit.
            delay: How long until the job may start, as for `enqueue`.
            at: When the job may start, as for `enqueue`.
            idempotency_key: Stores the job only once; see `Room.send`. A repeated call gets the first job's result or
                error. After the key's hour, a repeat runs the job again. Another queue's job may have the same key.
            **options: Headers, as for `Room.send`.

        Returns:
            The worker's reply, or None if it sent none.

        Raises:
            JobError: The job failed, or was cancelled, purged or removed by retention. Or the job has ended, and its
                result is gone. The message says why.
            ReplyTimeoutError: The job did not end in time. It stays in the queue, unless a worker who is missing from
                `workers` has run it. The message names such workers.
            UnlistedWorkersError: The queue has had workers, but none of them is in the `workers` given to
                `Room.queue`. Nothing was sent.
            BusRestoredError: The bus lost messages meanwhile, so the job may be gone.
            InvalidInputError: `delay` or `at` is invalid, `headers` has an alert's `title`, `priority`, `tags` or
                `click`, or a user who runs the queue's workers passed `reply_to`.
        """
        self._check_job_options("submit", options)
        options |= self._delay_options(delay, at)
        send = partial(self._sender.send, data, idempotency_key=idempotency_key, **options)
        return await self._share_reader().submit(send, timeout, has_key=idempotency_key is not None)

    async def enqueue(
        self,
        data: Payload,
        *,
        delay: float | timedelta | None = None,
        at: datetime | None = None,
        idempotency_key: str | None = None,
        **options: Unpack[SendOptions],
    ) -> str:
        """Send a job to this queue only, and return its id once the job is stored. No worker needs to exist yet.

            job_id = await queue.enqueue({"item": "tea"})
            await queue.enqueue(reminder, delay=timedelta(days=1))

        Args:
            data: The payload, as for `Room.send`.
            delay: How long until the job may start, in seconds or as a `timedelta`. The limit is 366 days, or half the
                room's age limit.
            at: When the job may start, instead of `delay`. The time needs a time zone. A past time means now.
            idempotency_key: Stores the job only once, as for `submit`. A repeated call returns the first job's id,
                even if both calls are simultaneous.
            **options: Headers, as for `Room.send`.

        Returns:
            The id for `job`: an opaque string that needs no escaping in a URL.

        Raises:
            InvalidInputError: `delay` or `at` is invalid, `headers` has an alert's `title`, `priority`, `tags` or
                `click`, or a user who runs the queue's workers passed `reply_to`.
        """
        self._check_job_options("enqueue", options)
        options |= self._delay_options(delay, at)
        receipt = await self._sender.send(data, idempotency_key=idempotency_key, **options)
        return format_job_id(receipt.sequence, receipt.id)

    def _delay_options(self, delay: float | timedelta | None, at: datetime | None) -> SendOptions:
        return delay_options(delay, at, time.time(), self._room_log.state.retention.seconds)

    async def job(self, job_id: str) -> Job:
        """Look up a job's state and reply, without waiting for the job. Any member of the room can do this.

            job = await queue.job(job_id)
            if job.state == "done" and job.reply:
                print(job.reply.text)

        Looking up a job that is done reads every message between the job and its result.

        Args:
            job_id: The result of `enqueue`, or a `Job.id`.

        Returns:
            The job. Only the workers that this `Queue` trusts can make it done or failed.

        Raises:
            NotFoundError: The id is malformed, unknown or another queue's, or the job was cancelled, purged or removed
                by retention.
            UnlistedWorkersError: The queue has had workers, but none of them is in `workers`. This is a
                `NotFoundError` too, so catch it first.
            UnavailableError: The room could not be read in time, as during an outage.
        """
        receipt = parse_job_id(job_id)
        with suppress(BusRestoredError):  # a restore ends the shared reader, and the next one loads the restored state
            return await self._share_reader().look_up(receipt)
        return await self._share_reader().look_up(receipt)

    def _share_reader(self) -> ResultReader:
        readers = self._log.session.result_readers.values()
        return next((reader for reader in readers if reader.serves(self._log)), None) or ResultReader(self._log)

    def _check_job_options(self, method: str, options: SendOptions) -> None:
        if unknown := options.keys() - SendOptions.__optional_keys__:
            raise TypeError(f"Queue.{method}() got an unexpected keyword argument {min(unknown)!r}")
        if options.get("reply_to") is not None and self._handle in self._log.workers:
            raise InvalidInputError(f"a reply from {self._handle}, who is a worker, is never a job: omit reply_to")
        if names := ALERT_HEADERS.intersection(options.get("headers") or ()):
            name = min(names)
            raise InvalidInputError(f"the header {name!r} would make the job an alert: rename it, as in 'job-{name}'")

    def _check_workers(self) -> None:
        if self._log.explicit_workers is not None:
            self._check_is_worker()
        if len(self._log.workers) > 1 and self._room_log.state.history == "since-join":
            raise InvalidInputError(
                "workers of several users need a room with shared history, "
                "because a newer member would otherwise skip older jobs"
            )

    def _check_is_worker(self) -> None:
        if self._handle not in self._log.workers:
            raise InvalidInputError(f"the workers of queue {self.name!r} must include this user: add {self._handle}")

    async def set_workers(self, *handles: str, forget: Sequence[str] = (), ordered: bool | None = None) -> None:
        """Declare which users run the queue. After a room owner has done so, nobody needs to pass `workers`.

            await room.queue("mail").set_workers("ann", "ben")

        The workers of any other user finish their jobs and stop. The results of those users still count, so no job runs
        again. This call reads the whole room.

        Args:
            *handles: The users who may run workers. By default, the declared users stay.
            forget: Former workers to distrust. Jobs that they have finished may run again.
            ordered: Whether all workers must have `ordered`. By default, the queue stays as it is.

        Raises:
            ForbiddenError: This identity is neither a worker nor a room owner, and a worker can still write.
            InvalidInputError: A user cannot write in the room, or two users have run the queue separately.
        """
        forgotten = {forget} if isinstance(forget, str) else set(forget)
        await declare_workers(self._log, set(handles), forgotten, ordered=ordered)

    @fail_after_cancel
    def requests(self) -> AsyncGenerator[Request]:
        """Receive requests like `Room.requests`. Each request goes to only one of the processes that call this.

        Returns:
            An endless async iterator of requests. For each request, one claim is stored in the room. The claim does not
            contain the request.
        """
        self._check_is_worker()
        return claim_requests(self._log, self._room.requests())

    @fail_after_cancel
    async def jobs(self) -> AsyncGenerator[Job]:
        """List the jobs that are not done.

        Yields:
            The jobs in the room's order, and then the delayed jobs that no worker has reached. Jobs that were deleted
            or have expired are left out.

        Raises:
            NotFoundError: No trusted worker has ever worked on this queue.
        """
        async with aclosing(self._list(await self._load())) as jobs:
            async for job in jobs:
                yield job

    async def _list(self, state: QueueState) -> AsyncGenerator[Job]:
        failed = state.failed | state.evicted
        claimed = state.active | failed
        async with aclosing(self._log.read_frames(job.place[0] for job in claimed.values())) as messages:
            async for message in messages:
                if (job := claimed.get(message.id)) is not None:
                    has_expired = state.has_lease_expired(job, time.time())
                    yield describe_claimed(message, job, has_failed=job.id in failed, has_expired=has_expired)
        if state.waiting_after < state.last_job:
            await self._log.report_expired(state, state.waiting_after)
            async with aclosing(self._log.read_jobs(state.waiting_after)) as waiting:
                async for message in waiting:
                    if is_for_queue(message, self.name):
                        yield Job(message, "waiting")
        if first := state.first_delayed:
            await self._log.report_expired_delayed(state)
            async with aclosing(self._log.read_range(first.place[0], state.through[0])) as messages:
                async for message in messages:
                    is_unclaimed = self._log.is_delayed_job(message) and message.id not in claimed
                    if is_unclaimed and state.is_pending(message.position, due_of(message)):
                        yield Job(message, "waiting")

    async def retry(self, *jobs: Job | str) -> list[Job]:
        """Give failed jobs a new set of attempts.

        Args:
            *jobs: Failed jobs, from `job` or `jobs`, or their ids.

        Returns:
            The jobs that were retried. Jobs older than the latest 1,000 failed jobs can be retried only by a user who
            runs the queue's workers, and only 1,000 at a time.

        Raises:
            InvalidInputError: A job is not marked as failed. No job is retried then.
            ForbiddenError: This identity is not a job's sender, a worker or an owner of the room. A sender cannot
                retry a job that was rejected without an attempt.
            NotFoundError: An id is unknown, as for `job`.
        """
        failed_jobs = await self._look_up_ids(jobs)
        stored = await self._load_stored()
        state = apply_requested_purges(deepcopy(stored))
        only_from = self._log.restriction_of(self._context.user)
        for job in failed_jobs:
            if (failed := state.failed.get(job.message.id) or state.evicted.get(job.message.id)) is None:
                raise InvalidInputError(f"job {job.message.position} has not failed, so it cannot be retried")
            if not may_retry(failed, only_from):
                sender = "its sender, " if failed.attempts else ""
                raise ForbiddenError(f"only {sender}a worker or a room owner can retry job {job.message.position}")
        recent = [job for job in failed_jobs if job.message.id in state.failed]
        evicted = [job for job in failed_jobs if job.message.id in state.evicted and self._handle in self._log.workers]
        entries = [state.evicted[job.message.id] for job in evicted]
        ordinary = [(job.id, job.place) for job in entries if not job.due][: state.count_free_slots(delayed=False)]
        delayed = [(job.id, job.place, job.due) for job in entries if job.due][: state.count_free_slots(delayed=True)]
        if not (recent or ordinary or delayed):
            return []
        ids = tuple(job.message.id for job in recent)
        retry = Retry(jobs=ids, evicted=tuple(ordinary), evicted_delayed=tuple(delayed))
        receipt = await self._log.send(retry, self._log.require_history(stored))
        # Before the event was stored, workers may have taken the free slots, or evicted more jobs.
        async with aclosing(self._log.read_after(stored.through)) as messages:
            async for message in messages:
                if message.position > receipt:
                    break
                self._log.apply(stored, message)
        return [job for job in recent + evicted if job.message.id in stored.active]

    async def cancel(self, *jobs: Job | str) -> None:
        """Delete jobs, like `Message.delete`, and interrupt those that are running. The call is safe to repeat.

        A cancelled job's idempotency key is free again.

        Args:
            *jobs: Jobs in any state, from `job` or `jobs`, or their ids.

        Raises:
            ForbiddenError: This identity is neither a job's sender nor an owner of the room. Nothing is cancelled then.
            NotFoundError: An id is unknown, as for `job`. Nothing is cancelled then either.
        """
        cancelled = [found for job in jobs if (found := await self._look_up_uncancelled(job))]
        user = self._context.user
        for job in cancelled:
            if user != job.message.sender_id and self._room_log.state.role(user, self._context.directory) != "owner":
                raise ForbiddenError(f"only its sender or a room owner can cancel job {job.message.position}")
        for job in cancelled:
            await self._room.delete_message(job.message)
            await self._log.send(Cancel(job=job.message.id))

    async def _look_up_uncancelled(self, job: Job | str) -> Job | None:
        try:
            return job if isinstance(job, Job) else await self.job(job)
        except NotFoundError:
            if isinstance(job, str) and await is_cancelled(self, job):
                return None
            raise

    async def _look_up_ids(self, jobs: Sequence[Job | str]) -> list[Job]:
        return [job if isinstance(job, Job) else await self.job(job) for job in jobs]

    async def purge(self, *, failed: bool = False, delayed: bool = False) -> int:
        """Drop all waiting jobs that are due. Running jobs continue, and the messages stay in the room.

        Args:
            failed: Drop the failed jobs instead.
            delayed: Also drop the waiting jobs that are not due yet.

        Returns:
            How many jobs were dropped. A worker may just have started some of them.

        Raises:
            ForbiddenError: This identity is neither a worker nor an owner of the room.
            NotFoundError: The queue has only workers who are not in `workers`, or neither workers nor submitted jobs.
        """
        if failed and delayed:
            raise InvalidInputError("purge either the failed jobs, or the waiting and the delayed ones")
        state = await self._log.load()
        if state is None:
            return await self._purge_unserved(failed=failed, delayed=delayed)
        if self._log.restriction_of(self._context.user) is not None:
            raise ForbiddenError(f"only a worker or a room owner can purge queue {self.name!r}")
        return await self._purge(apply_requested_purges(state), failed=failed, delayed=delayed)

    async def _purge_unserved(self, *, failed: bool, delayed: bool) -> int:
        """Purge a queue that has never had a worker, as after a mistyped name."""
        state = apply_requested_purges(await self._log.replay_all())
        if self._log.strangers or not any([submitted_to(job.message) async for job in self._list(state)]):
            raise self._log.not_found()
        if self._room_log.state.role(self._context.user, self._context.directory) != "owner":
            raise ForbiddenError(
                f"queue {self.name!r} has no worker, so only a room owner can purge it: cancel your jobs"
            )
        return await self._purge(state, failed=failed, delayed=delayed)

    async def _purge(self, state: QueueState, *, failed: bool, delayed: bool) -> int:
        wanted = "failed" if failed else "waiting"
        due = MAX_DUE if failed or delayed else int(time.time() * 1000)
        held = {job.id for job in state.active.values() if job.worker}  # a purge leaves even a revoked worker's jobs
        count = 0
        async for job in self._list(state):
            is_included = job.message.position <= state.through and due_of(job.message) <= due
            count += job.state == wanted and is_included and job.message.id not in held
        mark = Mark(NO_PLACE, state.through, due, LAST_PLACE) if state.first_delayed or state.marks else None
        purge = Purge(failed=state.through) if failed else Purge(waiting=state.last_job, delayed=mark)
        await self._log.send(purge, self._log.require_history(state))
        return count

    async def _load(self) -> QueueState:
        return apply_requested_purges(await self._load_stored())

    async def _load_stored(self) -> QueueState:
        if (state := await self._log.load()) is None:
            raise self._log.not_found()
        return state


def apply_requested_purges(state: QueueState) -> QueueState:
    for purge in list(state.requested_purges):  # the next worker will repeat them
        state.purge(purge)
    return state


class DeclaredWorkers(NamedTuple):
    """A queue's latest declaration. `is_trusted` says whether this user trusts everyone whom it lists."""

    signer: str
    listed: WorkerList
    is_trusted: bool


def find_declaration(queue: Queue) -> DeclaredWorkers | None:
    log = queue._log  # noqa: SLF001 - a method would be public API
    if not log.declarations:
        return None
    last = log.declarations[-1]
    return DeclaredWorkers(last.signer, last.listed, last.listed.trusted <= log.workers)


def ignore_declarations(queue: Queue) -> Queue:
    """Make `queue` neither read nor write declarations."""
    queue._log.ignores_declarations = True  # noqa: SLF001 - a method would be public API
    return queue


async def is_cancelled(queue: Queue, job_id: str) -> bool:
    """Return whether the job with this id has been cancelled or deleted."""
    room_log = queue._room_log  # noqa: SLF001 - a method would be public API
    message_id = parse_job_id(job_id).id
    await room_log.catch_up()
    return room_log.state.deletions.find_sender(message_id) is not None


def screen_jobs(queue: Queue, screen: Callable[[Message], Verdict]) -> None:
    """Give `queue.work` an extra filter, which refuses jobs in batches while they are being claimed."""
    queue._screen = screen  # noqa: SLF001 - a method would be public API


def check_queue_name(name: str) -> str:
    """Return `name`, or raise `InvalidInputError` if a queue cannot have it."""
    if not HANDLE.fullmatch(name):
        raise InvalidInputError(f"invalid queue name {name!r:.200}: use up to 32 characters of a-z 0-9 . _ -")
    return name


def _build_limits(concurrency: int, attempts: int | None, backoff: float, lease: float, *, ordered: bool) -> Limits:
    """Raise `InvalidInputError` if an argument of `Queue.work` is out of range."""
    limits = Limits(concurrency, DEFAULT_ATTEMPTS if attempts is None else attempts, backoff, lease, bool(ordered))
    ranges = {
        "concurrency": (1, MAX_ACTIVE),
        "attempts": (1, 1_000_000),
        "backoff": (0, MAX_WAIT),
        "lease": (MIN_LEASE, MAX_WAIT),
    }
    for name, (low, high) in ranges.items():
        if not low <= (value := getattr(limits, name)) <= high:
            raise InvalidInputError(f"{name} must be between {low:g} and {high:,.0f}, got {value}")
    if ordered and concurrency > 1:
        raise InvalidInputError("an ordered queue runs one job at a time: omit the concurrency")
    # With a limit, an outage of the handler's database would fail one healthy job after another.
    return limits._replace(attempts=inf) if ordered and attempts is None else limits


def _check_durations(**durations: float | None) -> None:
    for name, seconds in durations.items():
        if seconds is not None and not seconds > 0:
            raise InvalidInputError(f"{name} must be positive, got {seconds}")
