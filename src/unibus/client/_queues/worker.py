"""Runs the jobs of a queue that its state grants to this worker.

One task applies the room's events, one refills the backlog, and one sends updates. A result is repeated in each update
until the state reflects it, so neither a failed send nor a slow reader makes a job run again.
"""

import asyncio
import logging
import os
import random
import secrets
import socket
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import aclosing, suppress
from functools import partial
from math import inf
from typing import Any, NamedTuple

from unibus._util.tasks import cancel_tasks, retrieve_exception, wait_first
from unibus.client._bots.chains import handling
from unibus.client._bots.handlers import describe_error, is_last_attempt, on_stuck_thread
from unibus.client._queues.backlog import Backlog
from unibus.client._queues.events import Cancel, ClaimedJob, Failure, JobRef, QueueEvent, Update, shorten_error
from unibus.client._queues.log import CHECKPOINT_FRAMES, QueueLog, log
from unibus.client._queues.state import MAX_STOPS, QueueState, retry_delay
from unibus.client._queues.verdicts import Refuse, Run, Skip, Verdict, run_unless
from unibus.client._state.frame_order import MAX_CLOCK_SKEW
from unibus.client.messages import START, Message, Payload, Position, frame_of
from unibus.client.outages import find_outage, outage_log, retry_outages
from unibus.errors import BusRestoredError, JobError, RollbackError, UnavailableError, UnibusError

RENEWALS_PER_LEASE = 3
LEAVE_TIMEOUT = 1.5  # seconds
OUTAGE_DELAY = 5.0  # seconds until a job that met an outage runs again
LOST_LEASE_GRACE = 2.0
"""Seconds that a handler may continue without its lease. After blocking the event loop, it often only has to reply."""
MAX_READ_DELAY = 2.0
"""Seconds by which a worker's reading may lag before it assumes that retention can have overtaken it."""
_RESEND_DELAY = 1.0  # seconds


class Limits(NamedTuple):
    """The arguments of `Queue.work` with the same names."""

    concurrency: int
    attempts: int
    backoff: float
    lease: float


class JobSteps(NamedTuple):
    """What a worker does with a job.

    Attributes:
        check: Decides whether the job is run.
        run: Calls the handler, and returns its reply or None.
        reply: Stores the reply.
    """

    check: Callable[[Message], Verdict]
    run: Callable[[Message], Awaitable[Payload | None]]
    reply: Callable[[Message, Payload], Awaitable[None]]


def new_worker_id() -> str:
    """Return a unique name that also tells an operator where the worker runs."""
    host = "".join(char for char in socket.gethostname() if char.isascii() and (char.isalnum() or char in ".-"))
    return f"{host[:20]}:{os.getpid()}:{secrets.token_hex(4)}"


class Worker:
    """One worker. `reopen` loads the queue's state again, after a restore or a revocation has invalidated the state."""

    def __init__(
        self,
        queue: QueueLog,
        state: QueueState,
        reopen: Callable[[], Awaitable[QueueState]],
        steps: JobSteps,
        limits: Limits,
        stop: asyncio.Event,
    ) -> None:
        self._id = new_worker_id()
        self._queue = queue
        self._state = state
        self._reopen = reopen
        self._steps = steps
        self._limits = limits
        self._stop = stop
        self._backlog = Backlog(state.waiting_after)
        self._granted: dict[str, Message] = {}  # taken from the backlog, and not started yet
        self._held: dict[str, ClaimedJob] = {}  # the state's own objects, which keep their last holder once removed
        self._takeovers: set[str] = set()  # the jobs that were last claimed because a lease had expired
        self._running: dict[str, asyncio.Task[None]] = {}
        self._messages: dict[str, Message] = {}  # of the running jobs
        self._replying: set[str] = set()  # the running jobs whose handler has returned
        self._done_elsewhere: set[str] = set()  # the running jobs that a former holder has finished
        self._stuck_threads: set[asyncio.Future[Any]] = set()  # blocking handlers whose attempt has ended
        self._done: dict[str, JobRef] = {}
        self._replied: set[str] = set()  # the done jobs whose handler returned a reply
        self._failures: dict[str, Failure] = {}
        self._error: BaseException | None = None
        self._changed = asyncio.Event()
        self._needs_refill = asyncio.Event()
        self._fetching = asyncio.Lock()
        self._renew_at = inf
        self._last_sent = START
        self._leaving = False
        self._has_explained_retry_after = False
        self._saved_through = 0  # the last frame in this worker's last checkpoint
        self._retention_mark = queue.retention_mark
        self._is_lagging = False  # only in a room that has had a retention limit
        # The interval is random, so that workers do not all write a checkpoint at once.
        self._checkpoint_frames = CHECKPOINT_FRAMES * random.uniform(1, 1.5)  # noqa: S311 - jitter

    async def run(self) -> None:
        """Work until `stop` is set and all results are stored. If cancelled, give the running jobs back."""
        on_stuck_thread.set(self._on_stuck_thread)
        try:
            self._reconcile()
            await wait_first(self._follow(), retry_outages(self._refill), self._send_updates(), self._watch_stop())
        finally:
            self._leaving = True
            for key in self._done_elsewhere:
                log.error(
                    "job %s is done, but its second run is cut off and will not be repeated: check its output", key
                )
            await cancel_tasks(*self._running.values())
            await cancel_tasks(*self._stuck_threads)  # the threads may outlive the event loop
            with suppress(UnibusError, TimeoutError):  # if the update is not stored, the leases expire instead
                async with asyncio.timeout(LEAVE_TIMEOUT):
                    await self._queue.send(self._build_update(leave=True))

    async def _watch_stop(self) -> None:
        await self._stop.wait()
        while self._running or self._done or self._failures:
            await self._wait_for_change(inf)

    async def _follow(self) -> None:
        while True:
            with suppress(BusRestoredError):
                await wait_first(self._apply_events(), self._queue.wait_for_revocation(self._state))
            self._state = await retry_outages(self._reopen)
            self._backlog = Backlog(self._state.waiting_after)
            self._last_sent = START
            self._done_elsewhere.clear()
            for job in self._held.values():
                job.worker = ""  # only the new state can tell who holds the job
            self._reconcile()

    async def _apply_events(self) -> None:
        state = self._state
        async with aclosing(self._queue.follow(state)) as frames:
            async for messages in frames:
                mark = self._queue.retention_mark
                if mark != self._retention_mark:
                    # Retention may have removed a job and the events that finished it, while the job is still in the
                    # backlog. Read the backlog again, so that such a job does not run twice.
                    self._retention_mark = mark
                    self._backlog = Backlog(state.waiting_after)
                for message in messages:
                    if mark:
                        self._check_lag(message)
                    backlog = self._backlog
                    if backlog.through >= state.last_job and not backlog.is_full and self._queue.is_job(message):
                        backlog.add(message)
                    if isinstance(event := self._queue.apply(state, message), Cancel):
                        self._interrupt(event.job, message)
                self._reconcile()

    def _check_lag(self, message: Message) -> None:
        """Distrust the jobs that were read late, because retention may have removed the events that finished them."""
        stored_at = frame_of(message).checkpoint.stored_at / 1_000_000
        is_lagging = abs(time.time() - stored_at) > MAX_READ_DELAY
        if self._is_lagging and not is_lagging:
            self._backlog = Backlog(self._state.waiting_after)
        self._is_lagging = is_lagging

    def _interrupt(self, key: str, request: Message) -> None:
        job = self._messages.get(key)
        if job is not None and job.deleted and self._queue.restriction_of(request.sender_id) in {None, job.sender_id}:
            log.warning("%s has cancelled job %s", request.handle, job.position)
            # When the cancelled task ends, `_reconcile` starts the job again, and `_run_job` skips it as deleted.
            self._granted[key] = self._messages.pop(key)
            self._running[key].cancel()

    async def _refill(self) -> None:
        """Read the jobs that were stored before this worker started, or while its backlog was full."""
        while True:
            await self._needs_refill.wait()
            state = self._state
            backlog = self._backlog
            end = self._state.last_job
            await self._queue.report_expired(state, backlog.through)
            async with aclosing(self._queue.read_jobs(backlog.through)) as jobs:
                async for message in jobs:
                    backlog.add(message)
                    self._changed.set()
                    if backlog.is_full or backlog.through >= state.last_job:
                        break
                else:
                    backlog.through = max(backlog.through, end)  # the last jobs were deleted
            self._needs_refill.clear()
            self._reconcile()

    def _reconcile(self) -> None:
        """Start and cancel jobs to match the state, and forget the results that it reflects."""
        state = self._state
        held = self._state.held_by(self._id)
        from_backlog = self._backlog.take_through(state.waiting_after)
        taken = self._granted if self._is_lagging else self._granted | from_backlog  # `_run_job` fetches the others
        self._granted = {key: message for key, message in taken.items() if key in held}
        self._failures = {key: failure for key, failure in self._failures.items() if key in held}
        self._done = {key: ref for key, ref in self._done.items() if key in state.active or key in state.failed}
        self._replied &= self._done.keys()
        for key in self._held.keys() - held.keys():
            self._on_lease_end(key)
        self._held = held
        for key, job in held.items():
            if len(self._running) >= self._limits.concurrency or self._leaving or self._stop.is_set():
                break
            if key not in self._running and key not in self._done and key not in self._failures:
                task = asyncio.create_task(self._run_job(job, self._granted.pop(key, None)), name=f"job {key}")
                task.add_done_callback(partial(self._on_job_end, key))
                self._running[key] = task
        self._renew_at = min(self._renew_at, time.monotonic() + self._renew_interval) if held else inf
        if self._backlog.through < state.last_job and self._backlog.is_low:
            self._needs_refill.set()
        self._changed.set()

    def _on_lease_end(self, key: str) -> None:
        if key in self._messages and self._held[key].worker == self._id:
            # Only "done" removes a job from its holder. Cancelling this last run would leave its work half done.
            log.warning("an earlier worker has finished job %s: this run continues, but its reply is dropped", key)
            self._done_elsewhere.add(key)
            return
        task = self._running.get(key)
        if task is not None or key in self._done:
            log.warning(
                "lost the lease of job %s to another worker; unless a worker was suspended or offline, a handler has "
                "probably blocked the event loop: move blocking calls into asyncio.to_thread, or raise the lease",
                key,
            )
        if task is not None and key in self._messages:
            asyncio.get_running_loop().call_later(LOST_LEASE_GRACE, self._cancel_lost_job, key, task)
        elif task is not None:  # its handler has not started
            task.cancel()

    def _cancel_lost_job(self, key: str, task: asyncio.Task[None]) -> None:
        # A finished job's result counts without a lease.
        if key not in self._held and key not in self._replying and key not in self._done_elsewhere:
            task.cancel()

    def _on_job_end(self, key: str, task: asyncio.Task[None]) -> None:
        del self._running[key]
        self._replying.discard(key)
        self._done_elsewhere.discard(key)
        self._messages.pop(key, None)
        if not task.cancelled() and (error := task.exception()) is not None:
            self._error = error
            self._leaving = True
        self._reconcile()

    def _on_stuck_thread(self, thread: asyncio.Future[Any]) -> None:
        self._stuck_threads.add(thread)
        thread.add_done_callback(self._on_free_thread)
        if len(self._stuck_threads) >= self._limits.concurrency and not self._leaving:
            log.warning(
                "queue %s: this worker takes no jobs until a thread is free, because every handler still runs after "
                "its timeout, cancellation or lost lease: give blocking calls timeouts of their own",
                self._queue.name,
            )

    def _on_free_thread(self, thread: asyncio.Future[Any]) -> None:
        retrieve_exception(thread)
        self._stuck_threads.remove(thread)
        self._changed.set()

    async def _run_job(self, job: ClaimedJob, message: Message | None) -> None:
        label = f"job {Position(*job.place)} in {self._queue.session.log.name}"
        if message is None:
            async with self._fetching:  # the node limits a user's deliveries
                message = (await retry_outages(partial(self._queue.fetch_frame, job.place[0]))).get(job.id)
        if message is None:
            failure = _refuse(job, label, job.sender, "it was deleted, or removed by retention, before it ran")
        elif message.deleted:
            log.warning("skipped %s: it was deleted", label)
            failure = None
        elif message.sent_at.timestamp() < self._state.start_time - MAX_CLOCK_SKEW:
            reason = "it was signed before the queue began; if it is new, check the clocks"
            failure = _refuse(job, label, message.sender_id, reason)
        else:
            self._messages[job.id] = message
            failure = await self._attempt(job, message, label)
        if failure is None:
            self._done[job.id] = (job.id, job.place)
            if job.id in self._replying:
                self._replied.add(job.id)
        else:
            self._failures[job.id] = failure

    def _check(self, message: Message) -> Verdict:
        verdict = self._steps.check(message)
        if not isinstance(verdict, Run):
            return verdict
        return run_unless(self._state.explain_erased(message.id, message.position.sequence))

    async def _attempt(self, job: ClaimedJob, message: Message, label: str) -> Failure | None:
        attempts = job.attempts
        limit = self._limits.attempts
        if attempts > limit or job.stops >= MAX_STOPS:
            return self._give_up(job, message, label)
        verdict = self._check(message)  # the verdict may have changed since the claim
        if isinstance(verdict, Refuse):
            return _refuse(job, label, message.sender_id, verdict.reason)
        if isinstance(verdict, Skip):
            return None
        if len(self._running) + len(self._stuck_threads) > self._limits.concurrency:  # a repeated claim won extra jobs
            return Failure(id=job.id, sender=message.sender_id, attempts=max(0, attempts - 1), error=job.error, delay=0)
        is_last_attempt.set(attempts >= limit)
        try:
            with handling(message):
                reply = await self._steps.run(message)
                if reply is not None and job.id not in self._done_elsewhere:
                    self._replying.add(job.id)
                    await self._steps.reply(message, reply)
        except Exception as error:  # noqa: BLE001 - the handler's failure becomes the job's
            return self._handle_error(job, message, label, error)
        return None

    def _give_up(self, job: ClaimedJob, message: Message, label: str) -> Failure:
        """Fail a job that has no attempt or stop left, and keep its last error."""
        attempts = job.attempts - 1
        earlier = f"; earlier: {job.error}" if job.error else ""
        if job.stops >= MAX_STOPS:
            attempts = job.attempts  # a sender cannot retry a job that had no attempt
            error = f"its worker was stopped {MAX_STOPS} times while it ran, by deploys or by a job{earlier}"
        elif job.id in self._takeovers or not job.error:
            error = f"its worker died or lost the lease{earlier}"
        else:  # the previous worker allowed more attempts than this one
            error = job.error
        log.error("%s failed: %s; giving up", label, error)
        return Failure(id=job.id, sender=message.sender_id, attempts=attempts, error=error)

    def _handle_error(self, job: ClaimedJob, message: Message, label: str, error: Exception) -> Failure:
        attempts = job.attempts
        if isinstance(outage := find_outage(error), RollbackError):
            raise outage from None
        is_done = job.id in self._done_elsewhere  # nobody repeats this run
        if outage is not None and not is_done:
            wait = max(OUTAGE_DELAY, getattr(outage, "retry_after", None) or 0)
            text = shorten_error(outage.message)
            outage_log().warn(
                outage,
                f"{label} was interrupted by an outage: {text}; retrying in {wait:g} s without using an attempt",
            )
            return Failure(id=job.id, sender=message.sender_id, attempts=max(0, attempts - 1), error=text, delay=wait)
        self._explain_retry_after(error)
        final = is_done or (isinstance(error, JobError) and not error.retry)
        delay = None if final else retry_delay(attempts, self._limits.attempts, self._limits.backoff)
        traceback = None if isinstance(error, UnibusError) else error
        text = shorten_error(describe_error(error))
        outcome = "giving up" if delay is None else f"retrying in {delay:g} s"
        level = logging.ERROR if delay is None else logging.WARNING
        log.log(level, "attempt %d of %s failed: %s; %s", attempts, label, text, outcome, exc_info=traceback)
        return Failure(id=job.id, sender=message.sender_id, attempts=attempts, error=text, delay=delay)

    def _explain_retry_after(self, error: Exception) -> None:
        if isinstance(error, JobError) and "retry_after" in error.extra and not self._has_explained_retry_after:
            self._has_explained_retry_after = True
            log.warning("JobError's retry_after has no effect: to wait out a rate limit, sleep in the handler")

    @property
    def _renew_interval(self) -> float:
        return self._limits.lease / RENEWALS_PER_LEASE

    async def _send_updates(self) -> None:
        sent_at = inf
        is_stored = False
        while self._error is None:
            if is_stored and not self._is_behind:
                self._state.record_round_trip(sent_at, time.monotonic())
                sent_at = inf
                is_stored = False
            if (event := self._next_event(time.monotonic())) is None:
                due_at = self._state.next_due(self._id) if self._count_free() else None
                await self._wait_for_change(min(self._renew_at, inf if due_at is None else due_at))
                continue
            state = self._state
            sent_at = min(sent_at, time.monotonic())
            try:
                receipt = await self._queue.send(event)
            except UnavailableError as error:
                outage_log().warn(error, f"queue {self._queue.name}: {error.message}; retrying")
                await asyncio.sleep(_RESEND_DELAY)
            else:
                is_stored = True
                if state is self._state:  # positions from before a restore may never be reached
                    self._last_sent = receipt
        raise self._error

    async def _wait_for_change(self, deadline: float) -> None:
        self._changed.clear()
        with suppress(TimeoutError):
            async with asyncio.timeout(None if deadline == inf else deadline - time.monotonic()):
                await self._changed.wait()

    @property
    def _is_behind(self) -> bool:
        """Whether this worker has yet to learn what its last update won. Until then it only renews its leases."""
        return self._state.through < self._last_sent

    def _count_free(self) -> int:
        unfinished = self._state.held_by(self._id).keys() - self._done.keys() - self._failures.keys()
        busy = unfinished | {key for key, task in self._running.items() if not task.done()}
        free = self._limits.concurrency - len(busy) - len(self._stuck_threads)
        return 0 if self._stop.is_set() or self._is_behind else max(0, free)

    def _build_update(self, **fields: object) -> Update:
        results = {
            "done": tuple(self._done.values()),
            "replied": tuple(self._replied),
            "failed": tuple(self._failures.values()),
        }
        return Update.model_validate({"worker": self._id, "lease": self._limits.lease, **results, **fields})

    def _needs_checkpoint(self) -> bool:
        state = self._state
        if self._queue.find_erased(range(self._saved_through + 1, state.through[0] + 1)):
            return True  # without a checkpoint, a new worker could not tell what the deleted frame held
        # Failed jobs make a checkpoint larger, so checkpoints are then written less often.
        interval = self._checkpoint_frames + len(state.failed)
        # The checkpoints of the room's other queues are frames too. If one from each of them could fill the interval,
        # the queues would answer each other's checkpoints forever.
        interval += 2 * len(self._queue.neighbours)
        return state.frames_since_checkpoint >= interval

    def _next_event(self, now: float) -> QueueEvent | None:
        state = self._state
        renew = tuple[str, ...]()
        if now >= self._renew_at:
            self._renew_at = now + self._renew_interval
            renew = tuple(state.held_by(self._id))
        elif self._is_behind:
            return None
        elif state.requested_purges:
            return state.requested_purges[0]
        elif self._needs_checkpoint():
            state.frames_since_checkpoint = 0
            self._saved_through = state.through[0]
            is_deleted = self._queue.session.log.state.deletions.hides
            self._done |= {key: (key, job.place) for key, job in state.failed.items() if is_deleted(job.sender, key)}
            return state.snapshot()
        count = self._count_free()
        reclaim, claim = state.choose_candidates(self._id, count, self._backlog, now)
        if reclaim:
            self._takeovers &= self._held.keys()
            self._takeovers.update(key for key, _ in reclaim if state.active[key].worker)
        claim, refused = self._backlog.screen(min(count, len(claim)), len(claim), self._check)
        is_probe = count and state.needs_round_trip(self._id, now)
        if not (renew or reclaim or claim or self._done or self._failures or is_probe):
            return None
        reject = tuple(
            Failure(id=job.id, sender=job.sender_id, attempts=0, error=verdict.reason)
            for job, verdict in refused
            if isinstance(verdict, Refuse)
        )
        for reason, number in Counter(failure.error for failure in reject).items():
            log.error("queue %s: rejecting %d of its jobs: %s", self._queue.name, number, reason)
        skip = tuple(job.id for job, verdict in refused if isinstance(verdict, Skip))
        return self._build_update(renew=renew, count=count, reclaim=reclaim, claim=claim, reject=reject, skip=skip)


def _refuse(job: ClaimedJob, label: str, sender: str, reason: str) -> Failure:
    """Fail a job for good, without counting the attempt that it was granted."""
    log.error("skipped %s: %s", label, reason)
    return Failure(id=job.id, sender=sender, attempts=max(0, job.attempts - 1), error=reason)
