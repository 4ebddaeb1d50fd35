"""The public `Queue` class: spreads the messages of a room over several workers."""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from functools import partial
from typing import Literal, Protocol

from unibus.client._bots.chains import handling
from unibus.client._bots.policy import DEFAULT_HANDLER_TIMEOUT, AllowList, explain_refusal
from unibus.client._context import ClientContext
from unibus.client._queues.events import MAX_WAIT, Retry
from unibus.client._queues.log import QueueLog
from unibus.client._queues.requests import claim_requests
from unibus.client._queues.state import MAX_ACTIVE, QueueState
from unibus.client._queues.worker import Limits, Worker
from unibus.client._room_session import RoomSession
from unibus.client._signals.requests import Request
from unibus.client.messages import Message, MessageRoom, Payload, StartPosition, parse_start
from unibus.errors import ForbiddenError, InvalidInputError, JobError, NotFoundError
from unibus.model.names import HANDLE

MIN_LEASE = 1.0  # seconds
_Handler = Callable[[Message], Awaitable[Payload | None]]


class _Room(MessageRoom, Protocol):
    def requests(self) -> AsyncGenerator[Request, None]: ...


@dataclass(frozen=True, slots=True)
class Job:
    """A message that a queue has not finished, as yielded by `Queue.jobs`.

    Attributes:
        message: The message.
        state: "waiting" for its first or next attempt, "running", or "failed" with no attempt left.
        attempts: How many attempts have begun.
        worker: The host name, process id and random suffix of the worker that holds its lease, if it is running.
        error: Why its last attempt failed, if one did.
    """

    message: Message
    state: Literal["waiting", "running", "failed"]
    attempts: int = 0
    worker: str | None = None
    error: str | None = None


class Queue:
    """A queue group, whose workers share the messages of a room. Get one from `Room.queue`.

    Each message is a job, and goes to one worker. Delivery is at least once: a job runs again if its worker dies or
    loses its lease. Methods raise the same errors as `Room.send` and `Room.messages`.

    Attributes:
        name: The queue's name.
    """

    def __init__(
        self, context: ClientContext, session: RoomSession, room: _Room, name: str, workers: Sequence[str]
    ) -> None:
        self._handle = context.directory.handle_of(context.user)
        handles = {workers} if isinstance(workers, str) else set(workers or [self._handle])
        for handle in handles:
            if not context.directory.owner_of(handle):  # anyone who joins later could take it
                raise InvalidInputError(f"the worker {handle!r} is not a user: correct it, or invite them first")
        self.name: str = check_queue_name(name)
        self._context = context
        self._room = room
        self._room_log = session.log
        self._log = QueueLog(context, session, room, name, handles)

    async def work(
        self,
        handler: _Handler,
        *,
        concurrency: int = 1,
        attempts: int = 5,
        backoff: float = 1.0,
        lease: float = 30.0,
        handler_timeout: float | None = DEFAULT_HANDLER_TIMEOUT,
        since: StartPosition | None = None,
        allow: Sequence[str] | None = None,
        include_replies: bool = False,
        include_removed: bool = False,
        stop: asyncio.Event | None = None,
        on_ready: Callable[[], object] = lambda: None,
    ) -> None:
        """Run jobs until stopped, waiting out any outage. Cancelling the call gives its running jobs to other workers.

        Args:
            handler: Called with each job's message. What it returns, unless None, is sent as a reply. If it raises,
                the attempt has failed, and the room's members can read the error. It is cancelled if the lease is lost.
            concurrency: How many jobs this worker runs at once.
            attempts: How often a job is tried before it is marked as failed. An expired lease counts too.
            backoff: Seconds before the second attempt. The delay then doubles, up to five minutes.
            lease: Seconds without a renewal until another worker takes a job over. It is renewed in the background,
                so a job may take longer, but the handler must not block the event loop for this long.
            handler_timeout: Seconds until an attempt is cancelled and fails, or None for no limit.
            since: Where a new queue begins, as for `Room.messages`. An existing queue continues where it was.
                The default is "start", unless the room's first job is more than an hour old: then you must choose.
            allow: Whose jobs to run, as for `Bot`. Other members' jobs are marked as failed.
            include_replies: Also run messages that are replies. The workers' own replies are never jobs.
            include_removed: Also run jobs whose sender can no longer write in the room, or used a device that has
                been revoked since. By default they are marked as failed.
            stop: Once it is set, take no more jobs, and return when the results of the running ones are stored.
            on_ready: Called once the queue exists and its state is loaded.

        Raises:
            InvalidInputError: An argument is invalid, `since` is needed, or this user is not among the listed workers.
            ForbiddenError: This identity is only a reader, or the room is archived.
        """
        limits, allowed = Limits(concurrency, attempts, backoff, lease), AllowList(allow)
        start = parse_start("start" if since is None else since)
        _check_limits(limits, handler_timeout)
        allowed.check_handles(self._context.directory)
        self._check_is_worker()
        if len(self._log.workers) > 1 and self._room_log.state.history == "since-join":
            raise InvalidInputError(
                "workers of several users need a room with shared history: a newer member would pass over older jobs"
            )

        async def run_job(message: Message) -> None:
            if message.reply_to is not None and not include_replies:  # two queues would answer each other forever
                return
            room, directory = self._room_log.state, self._context.directory
            reason = explain_refusal(
                message, room, directory, allowed, include_removed=include_removed, writers_only=True
            )
            if reason:
                raise JobError(reason, retry=False)
            with handling(message):
                if (reply := await _call(handler, message, handler_timeout)) is not None:
                    await message.reply(reply)

        await self._log.session.sealer.prepare(False)  # checks write access
        open_queue = partial(self._log.open, start, refuse_old_jobs=since is None)
        state = await open_queue()
        on_ready()
        await Worker(self._log, state, open_queue, run_job, limits, stop or asyncio.Event()).run()

    def _check_is_worker(self) -> None:
        if self._handle not in self._log.workers:
            raise InvalidInputError(f"the workers of queue {self.name!r} must include this user: add {self._handle}")

    def requests(self) -> AsyncGenerator[Request, None]:
        """Receive requests like `Room.requests`, but each in only one of the processes that call this.

        Returns:
            An endless async iterator of requests. Each costs one stored claim, which does not contain it.
        """
        self._check_is_worker()
        return claim_requests(self._log, self._room.requests())

    async def jobs(self) -> AsyncGenerator[Job, None]:
        """List the jobs that are not done.

        Yields:
            The jobs in the room's order, without those that were deleted or have expired.

        Raises:
            NotFoundError: None of the trusted workers has ever worked on this queue.
        """
        state = await self._load()
        failed = state.failed | state.evicted
        claimed = state.active | failed
        async with aclosing(self._log.read_frames(job.place[0] for job in claimed.values())) as messages:
            async for message in messages:
                if (job := claimed.get(message.id)) is not None:
                    worker = job.worker if job.wait else ""  # a revoked device's lease has no length
                    yield Job(
                        message,
                        "failed" if job.id in failed else "running" if worker else "waiting",
                        job.attempts,
                        worker or None,
                        job.error or None,
                    )
        if state.waiting_after < state.last_job:
            async with aclosing(self._log.read_jobs(state.waiting_after)) as waiting:
                async for message in waiting:
                    yield Job(message, "waiting")

    async def retry(self, *jobs: Job) -> list[Job]:
        """Give failed jobs a new set of attempts.

        Args:
            *jobs: Failed jobs, from `jobs`.

        Returns:
            The jobs that were retried. Beyond the latest 1,000 failed jobs, only a worker's user can retry any, and
            only 1,000 at a time.

        Raises:
            InvalidInputError: A job is not marked as failed. No job is retried then.
            ForbiddenError: This identity is not a job's sender, a worker or an owner of the room.
        """
        state, only_from = await self._load(), self._log.retry_restriction(self._context.user)
        for job in jobs:
            if job.message.id not in state.failed and job.message.id not in state.evicted:
                raise InvalidInputError(f"job {job.message.position} has not failed, so it cannot be retried")
            if only_from not in {None, job.message.sender_id}:
                raise ForbiddenError(f"only its sender, a worker or a room owner can retry job {job.message.position}")
        recent = [job for job in jobs if job.message.id in state.failed]
        slots = state.free_slots if self._handle in self._log.workers else 0
        evicted = [job for job in jobs if job.message.id in state.evicted][:slots]
        if recent or evicted:
            refs = tuple((job.message.id, state.evicted[job.message.id].place) for job in evicted)
            await self._log.send(Retry(jobs=tuple(job.message.id for job in recent), evicted=refs))
        return recent + evicted

    async def _load(self) -> QueueState:
        if (state := await self._log.load()) is None:
            hint = f"name {_join(self._log.strangers)} as a worker" if self._log.strangers else "start a worker first"
            raise NotFoundError(
                f"{self._room_log.name} has no queue {self.name!r} that is run by {_join(self._log.workers)}: {hint}"
            )
        return state


async def _call(handler: _Handler, message: Message, timeout: float | None) -> Payload | None:
    limit = asyncio.timeout(timeout)
    try:
        async with limit:
            return await handler(message)
    except TimeoutError as error:
        if limit.expired():
            raise JobError(f"timed out after {timeout:g} s") from error
        raise


def _join(handles: Iterable[str]) -> str:
    return " or ".join(sorted(handles))


def check_queue_name(name: str) -> str:
    """Return `name`, or raise `InvalidInputError` if a queue cannot have it."""
    if not HANDLE.fullmatch(name):
        raise InvalidInputError(f"invalid queue name {name!r}: use up to 32 characters of a-z 0-9 . _ -")
    return name


def _check_limits(limits: Limits, timeout: float | None) -> None:
    """Raise `InvalidInputError` if an argument of `Queue.work` is out of range."""
    ranges = (1, MAX_ACTIVE), (1, 1_000_000), (0, MAX_WAIT), (MIN_LEASE, MAX_WAIT)
    for name, value, (low, high) in zip(limits._fields, limits, ranges, strict=True):
        if not low <= value <= high:
            raise InvalidInputError(f"{name} must be between {low:g} and {high:,.0f}, got {value}")
    if timeout is not None and not timeout > 0:
        raise InvalidInputError(f"handler_timeout must be positive, got {timeout}")
