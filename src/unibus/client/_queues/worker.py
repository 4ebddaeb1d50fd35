"""Runs the jobs of a queue that its state grants to this worker.

A result is repeated in each update until the state reflects it, so neither a failed send nor a slow reader makes a job
run again.
"""

import asyncio
import os
import random
import secrets
import socket
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import Any, NamedTuple

from unibus._util.tasks import cancel_tasks, retrieve_exception, wait_first
from unibus.client._bots.chains import handling
from unibus.client._bots.handlers import is_last_attempt, on_stuck_thread
from unibus.client._queues import failures
from unibus.client._queues.declarations import check_may_work
from unibus.client._queues.events import (
    MAX_PROGRESS_BYTES,
    NO_PLACE,
    ClaimedJob,
    Failure,
    JobRef,
    QueueEvent,
    Release,
    Snapshot,
    Update,
)
from unibus.client._queues.follower import QueueFollower
from unibus.client._queues.job import JobMessage, claimed_job_id, start_attempt
from unibus.client._queues.log import CHECKPOINT_FRAMES, QueueLog, log
from unibus.client._queues.planner import Claim, ClaimPlanner, Need
from unibus.client._queues.state import MAX_ACTIVE, MAX_STOPS, QueueState, retry_delay
from unibus.client._queues.verdicts import Refuse, Run, Skip, Verdict, run_unless
from unibus.client._sending.batching import MAX_MESSAGE_BYTES
from unibus.client._state.frame_order import MAX_CLOCK_SKEW
from unibus.client.messages import START, Message, Payload, due_of
from unibus.client.outages import find_outage, outage_log, retry_outages
from unibus.errors import BusRestoredError, RollbackError, UnavailableError, UnibusError

RENEWALS_PER_LEASE = 3
LEAVE_TIMEOUT = 1.5  # seconds
LOST_LEASE_GRACE = 2.0
"""Seconds that a handler may continue without its lease. After blocking the event loop, it often only has to reply."""
PROGRESS_INTERVAL = 1.0  # least seconds between two renewals that a new progress value causes
_RESEND_DELAY = 1.0  # seconds


class Limits(NamedTuple):
    """The arguments of `Queue.work` with the same names. `attempts` can be infinite."""

    concurrency: int
    attempts: float
    backoff: float
    lease: float
    ordered: bool = False


class JobSteps(NamedTuple):
    """What a worker does with a job.

    Attributes:
        check: Decides whether the job is run.
        check_sender: Returns why no job from a message's device is run, or None.
        run: Calls the handler, and returns its reply or None.
        reply: Stores the reply.
    """

    check: Callable[[Message], Verdict]
    check_sender: Callable[[Message], str | None]
    run: Callable[[JobMessage], Awaitable[Payload | None]]
    reply: Callable[[Message, Payload], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class _Done:
    has_replied: bool = False


@dataclass(slots=True)
class _JobRun:
    """A job that this worker holds, still runs, or has yet to report.

    Attributes:
        job: The state's own object, which keeps its last holder once it is removed.
        is_held: Whether this worker has the job's lease.
        message: The job's message, if it need not be fetched.
        task: Runs the job.
        is_started: Whether the task has passed the message on to the handler's checks.
        is_replying: Whether the handler has returned a reply.
        is_done_elsewhere: Whether a former holder has finished the job while the task runs.
        progress: The JSON text that the handler has last reported.
        has_dropped_progress: Whether a value was too long, which is logged once.
        result: What the worker reports, until the state reflects it.
    """

    job: ClaimedJob
    is_held: bool = False
    message: Message | None = None
    task: asyncio.Task[None] | None = None
    is_started: bool = False
    is_replying: bool = False
    is_done_elsewhere: bool = False
    progress: str = ""
    has_dropped_progress: bool = False
    result: _Done | Failure | None = None


def new_worker_id() -> str:
    """Return a unique name that also tells an operator where the worker runs."""
    host = "".join(char for char in socket.gethostname() if char.isascii() and (char.isalnum() or char in ".-"))
    return f"{host[:20]}:{os.getpid()}:{secrets.token_hex(4)}"


class Worker:
    """One worker. `reopen` loads the queue's state again, after the follower has found the state outdated."""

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
        self._steps = steps
        self._limits = limits
        self._stop = stop
        self._follower = QueueFollower(queue, state, reopen, self)
        self._planner = ClaimPlanner(self._id, self._check, steps.check_sender, ordered=limits.ordered)
        self._runs: dict[str, _JobRun] = {}
        self._stuck_threads: set[asyncio.Future[Any]] = set()  # blocking handlers whose attempt has ended
        self._error: BaseException | None = None
        self._changed = asyncio.Event()
        self._renew_at = inf
        self._renewed_at = -inf
        self._last_sent = START
        self._leaving = False
        self._saved_through = 0  # the last frame in this worker's last checkpoint
        # The interval is random, so that workers do not all write a checkpoint at once.
        self._checkpoint_frames = CHECKPOINT_FRAMES * random.uniform(1, 1.5)  # noqa: S311 - jitter

    @property
    def _state(self) -> QueueState:
        return self._follower.state

    @property
    def _tasks(self) -> list[asyncio.Task[None]]:
        return [run.task for run in self._runs.values() if run.task]

    async def run(self) -> None:
        """Work until `stop` is set and all results are stored. If cancelled, give the running jobs back."""
        on_stuck_thread.set(self._on_stuck_thread)
        try:
            self.reconcile()
            await wait_first(self._follower.run(), self._send_updates(), self._watch_stop())
        finally:
            self._leaving = True
            for run in self._runs.values():
                if run.is_done_elsewhere:
                    log.error(
                        "job %s is done, but its second run is cut off and will not be repeated: check its output",
                        claimed_job_id(run.job),
                    )
            await cancel_tasks(*self._tasks)
            await cancel_tasks(*self._stuck_threads)  # the threads may outlive the event loop
            with suppress(UnibusError, TimeoutError):  # if the update is not stored, the leases expire instead
                async with asyncio.timeout(LEAVE_TIMEOUT):
                    await self._queue.send(self._build_update(leave=True), self._follower.precondition)

    @property
    def _may_work(self) -> bool:
        return self._queue.may_work and self._queue.is_ordered == self._limits.ordered

    @property
    def _is_stopping(self) -> bool:
        return self._stop.is_set() or not self._may_work

    async def _watch_stop(self) -> None:
        """Return once the last job has ended after `stop`. Raise then if a declaration has stopped this worker."""
        while True:
            await wait_first(self._stop.wait(), self._queue.wait_until(lambda: not self._may_work))
            while self._is_stopping and any(run.task or run.result for run in self._runs.values()):
                await self._wait_for_change(inf)
            if self._stop.is_set():
                return
            check_may_work(self._queue, ordered=self._limits.ordered)  # a new declaration may permit it

    def wake(self) -> None:
        """Look for something to send."""
        self._changed.set()

    def forget_state(self) -> None:
        """Drop what only held for the previous state."""
        self._last_sent = START
        for run in self._runs.values():
            run.is_done_elsewhere = False
            run.job.worker = ""  # only the new state can tell who holds the job

    def interrupt(self, key: str, request: Message) -> None:
        """Cancel the handler of a deleted job, if the sender of `request` may ask for that."""
        run = self._runs.get(key)
        if not (run and run.task and run.is_started and run.message and run.message.deleted):
            return
        if self._queue.restriction_of(request.sender_id) in {None, run.message.sender_id}:
            log.warning("%s has cancelled job %s", request.handle, claimed_job_id(run.job))
            # When the cancelled task ends, `reconcile` starts the job again, and `_run_job` skips it as deleted.
            run.is_started = False
            run.task.cancel()

    def reconcile(self) -> None:
        """Start and cancel jobs to match the state, and forget the results that it reflects."""
        state = self._state
        held = state.held_by(self._id)
        claimed = self._follower.take_claimed()

        # 1. Close the runs that the state has moved past.
        for key, run in list(self._runs.items()):
            if key in held:
                continue
            if isinstance(run.result, Failure) or not (key in state.active or key in state.failed):
                run.result = None
            if run.is_held:
                self._on_lease_end(run)
            if not (run.task or run.result):
                del self._runs[key]

        # 2. Start the jobs that this worker holds, as far as it has free slots.
        free = 0 if self._leaving or self._is_stopping else self._limits.concurrency - len(self._tasks)
        for key, job in held.items():
            run = self._runs.get(key) or self._runs.setdefault(key, _JobRun(job, message=claimed.get(key)))
            run.job = job
            run.is_held = True
            if free > 0 and not (run.task or run.result):
                free -= 1
                run.task = asyncio.create_task(self._run_job(run, job), name=f"job {key}")
                run.task.add_done_callback(partial(self._on_job_end, run))

        self._renew_at = min(self._renew_at, time.monotonic() + self._renew_interval) if held else inf
        self._changed.set()

    def _on_lease_end(self, run: _JobRun) -> None:
        run.is_held = False
        job_id = claimed_job_id(run.job)
        if run.is_started and run.job.worker == self._id:
            # Only "done" removes a job from its holder. Cancelling this last run would leave its work half done.
            log.warning("an earlier worker has finished job %s: this run continues, but its reply is dropped", job_id)
            run.is_done_elsewhere = True
            return
        if run.task or run.result:
            log.warning(
                "lost the lease of job %s to another worker; unless a worker was suspended or offline, a handler has "
                "probably blocked the event loop: move blocking calls into asyncio.to_thread, or raise the lease",
                job_id,
            )
        if run.task and run.is_started:
            asyncio.get_running_loop().call_later(LOST_LEASE_GRACE, _cancel_lost_job, run, run.task)
        elif run.task:
            run.task.cancel()

    def _on_job_end(self, run: _JobRun, task: asyncio.Task[None]) -> None:
        run.task = None
        run.progress = ""
        run.is_started = False
        run.is_replying = False
        run.is_done_elsewhere = False
        if run.message and not run.message.deleted:
            run.message = None  # a further attempt must notice if retention has removed the job
        if not task.cancelled() and (error := task.exception()) is not None:
            self._error = error
            self._leaving = True
        self.reconcile()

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

    async def _run_job(self, run: _JobRun, job: ClaimedJob) -> None:
        label = f"job {claimed_job_id(job)} in {self._queue.session.log.name}"
        if run.message is None:
            run.message = await retry_outages(partial(self._follower.fetch, job))
        message = run.message
        is_repeat = message is not None and await retry_outages(partial(self._follower.repeats.is_repeat, message))
        if message is None:
            reason = "it was deleted, or removed by retention, before it finished"
            run.result = failures.refuse(job, label, job.sender, reason)
        elif is_repeat:
            log.info("skipped %s: an earlier job has the same idempotency key", label)
            run.result = _Done()
        elif message.deleted:
            log.warning("skipped %s: it was deleted", label)
            run.result = _Done()
        elif message.sent_at.timestamp() < self._state.start_time - MAX_CLOCK_SKEW:
            reason = "it was signed before the queue began; if it is new, check the clocks"
            run.result = failures.refuse(job, label, message.sender_id, reason)
        elif due_of(message) != job.due:
            reason = "a worker has claimed it with a false due time"
            run.result = failures.refuse(job, label, message.sender_id, reason)
        else:
            run.is_started = True
            run.result = await self._attempt(run, job, message, label)

    def _check(self, message: Message) -> Verdict:
        verdict = self._steps.check(message)
        if not isinstance(verdict, Run):
            return verdict
        return run_unless(self._state.explain_erased(message.id, message.position.sequence, due_of(message)))

    async def _attempt(self, run: _JobRun, job: ClaimedJob, message: Message, label: str) -> _Done | Failure:
        sender = message.sender_id
        limits = self._limits
        if job.attempts > limits.attempts or (job.stops >= MAX_STOPS and not limits.ordered):
            return failures.give_up(job, label, sender, is_takeover=job.id in self._planner.takeovers)
        verdict = self._check(message)  # the verdict may have changed since the claim
        if isinstance(verdict, Refuse):
            return failures.refuse(job, label, sender, verdict.reason)
        if isinstance(verdict, Skip):
            return _Done()
        if self._stuck_threads and len(self._tasks) + len(self._stuck_threads) > limits.concurrency:
            # A repeated claim has won more jobs than there are free threads.
            return Failure(id=job.id, sender=sender, attempts=max(0, job.attempts - 1), error=job.error, delay=0)
        on_progress = partial(self._on_progress, run, run.task)
        is_last_attempt.set(job.attempts >= limits.attempts)
        try:
            with handling(message):
                reply = await self._steps.run(start_attempt(message, job.attempts, on_progress))
                if reply is not None and not run.is_done_elsewhere:
                    run.is_replying = True
                    await self._steps.reply(message, reply)
        except Exception as error:  # noqa: BLE001 - the handler's failure becomes the job's
            return self._handle_error(run, job, label, sender, error)
        return _Done(has_replied=run.is_replying)

    def _on_progress(self, run: _JobRun, task: asyncio.Task[None] | None, text: str) -> None:
        """Bring the next renewal forward, which carries the progress. A thread can outlive its attempt's `task`."""
        if run.task is not task or not run.is_held or text == run.progress:
            return
        if len(text.encode()) <= MAX_PROGRESS_BYTES:
            run.progress = text
            self._renew_at = min(self._renew_at, self._renewed_at + PROGRESS_INTERVAL)
            self._changed.set()
        elif not run.has_dropped_progress:
            run.has_dropped_progress = True
            job_id = claimed_job_id(run.job)
            log.warning("dropping progress of job %s: use at most %d bytes of JSON", job_id, MAX_PROGRESS_BYTES)

    def _handle_error(self, run: _JobRun, job: ClaimedJob, label: str, sender: str, error: Exception) -> Failure:
        if isinstance(outage := find_outage(error), RollbackError):
            raise outage from None
        if run.is_done_elsewhere:  # nobody repeats this run
            return failures.fail_attempt(job, label, sender, error, None)
        if outage is not None:
            return failures.postpone(job, label, sender, outage)
        delay = retry_delay(job.attempts, self._limits.attempts, self._limits.backoff)
        return failures.fail_attempt(job, label, sender, error, delay)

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
                await self._wait_for_change(min(self._renew_at, self._find_claim_time()))
                continue
            state = self._state
            sent_at = min(sent_at, time.monotonic())
            try:
                receipt = await self._queue.send(event, self._follower.precondition)
            except BusRestoredError:
                await self._wait_for_change(time.monotonic() + _RESEND_DELAY)  # the follower loads the state again
            except UnavailableError as error:
                outage_log().warn(error, f"queue {self._queue.name}: {error.message}; retrying")
                await asyncio.sleep(_RESEND_DELAY)
            else:
                is_stored = True
                if state is self._state:  # positions from before a restore may never be reached
                    self._last_sent = receipt
        raise self._error

    def _find_claim_time(self) -> float:
        """Return when a lease, a retry's delay or a job's delay ends next, if this worker could then take a job."""
        if not self._count_free():
            return inf
        if (turn_at := self._follower.claim_order.turn_at) is not None:
            return turn_at
        delayed = self._follower.delayed
        due_at = self._state.next_due(self._id, delayed.clock.now, ordered=self._limits.ordered)
        return min(inf if due_at is None else due_at, delayed.find_wake_time())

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
        if self._is_stopping or self._is_behind:
            return 0
        busy = sum(1 for run in self._runs.values() if not run.result and (run.is_held or run.task))
        return max(0, self._limits.concurrency - busy - len(self._stuck_threads))

    def _build_update(self, **fields: object) -> Update:
        state = self._state
        # A job that has just ended may be one that a restore has removed from the state.
        runs = [run for key, run in self._runs.items() if key in state.active or key in state.failed]
        results = {
            "done": tuple(_name_done(run.job) for run in runs if isinstance(run.result, _Done)),
            "replied": tuple(run.job.id for run in runs if isinstance(run.result, _Done) and run.result.has_replied),
            "failed": tuple(run.result for run in runs if isinstance(run.result, Failure)),
        }
        return Update.model_validate({"worker": self._id, "lease": self._limits.lease, **results, **fields})

    def _needs_checkpoint(self) -> bool:
        state = self._state
        if self._queue.find_erased(range(self._saved_through + 1, state.through[0] + 1)):
            return True  # without a checkpoint, a new worker could not tell what the deleted frame held
        # Failed jobs and retries make a checkpoint larger, so checkpoints are then written less often.
        interval = self._checkpoint_frames + len(state.failed) + max(0, len(state.active) - MAX_ACTIVE)
        # The checkpoints of the room's other queues are frames too. If one from each of them could fill the interval,
        # the queues would answer each other's checkpoints forever.
        interval += 2 * len(self._queue.neighbours)
        return state.frames_since_checkpoint >= interval

    def _take_checkpoint(self) -> Snapshot | None:
        """Return a checkpoint, or None while too many delayed jobs wait for a retry. Readers then replay the events."""
        state = self._state
        state.frames_since_checkpoint = 0
        self._saved_through = state.through[0]
        is_deleted = self._queue.session.log.state.deletions.hides
        for key, job in state.failed.items():
            if is_deleted(job.sender, key):  # the next update frees the job's place among the failed jobs
                self._runs.setdefault(key, _JobRun(job, result=_Done()))
        snapshot = state.snapshot()
        return snapshot if len(self._queue.encode(snapshot)) <= MAX_MESSAGE_BYTES else None

    def _next_event(self, now: float) -> QueueEvent | None:
        state = self._state
        renew = tuple[str, ...]()
        if now >= self._renew_at:
            self._renewed_at = now
            self._renew_at = now + self._renew_interval
            renew = tuple(state.held_by(self._id))
        elif self._is_behind:
            return None
        elif not self._queue.may_work:
            pass  # the others would trust a checkpoint of this worker, which may lack their jobs
        elif state.requested_purges:
            return state.requested_purges[0]
        elif self._follower.delayed.update_first_job() or self._needs_checkpoint():
            return self._take_checkpoint() or self._plan_event(now, renew)
        return self._plan_event(now, renew)

    def _plan_event(self, now: float, renew: tuple[str, ...]) -> Update | Release | None:
        state = self._state
        delayed = self._follower.delayed
        count = self._count_free()
        has_results = any(run.result for run in self._runs.values())
        done = {key for key, run in self._runs.items() if isinstance(run.result, _Done)}
        need = Need(count, now, delayed.tick(), has_results, must_renew=bool(renew), done=done)
        plan = self._planner.plan(state, self._follower.backlog, delayed.schedule, need)
        if not self._take_turn(plan, now, is_sent_anyway=bool(renew or has_results)):
            if not (renew or has_results):
                return None
            plan = Claim()
        self._log_rejections(plan.reject)
        if isinstance(plan, Release):
            return plan
        is_probe = count and (state.needs_round_trip(self._id, now) or delayed.take_probe())
        is_announcement = count and self._follower.claim_order.take_announcement(self._id)
        if not (renew or plan or has_results or is_probe or is_announcement):
            return None
        progress = {key: run.progress for key, run in self._runs.items() if run.progress} if renew else None
        return self._build_update(
            renew=renew,
            progress=progress or None,
            count=count,
            reclaim=plan.reclaim,
            claim=plan.claim,
            reject=plan.reject,
            skip=plan.skip,
        )

    def _take_turn(self, plan: Claim | Release, now: float, *, is_sent_anyway: bool) -> bool:
        """Return whether to ask for the planned jobs now, or else leave them to other workers for a while."""
        claim_order = self._follower.claim_order
        # A claim costs nothing in an update that is sent anyway.
        if not plan or (is_sent_anyway and not claim_order.is_broken(self._id)):
            claim_order.stop_waiting()
            return True
        return claim_order.take_turn(self._id, _count_jobs(plan), now, _find_retry(plan))

    def _log_rejections(self, rejections: Iterable[Failure]) -> None:
        for reason, number in Counter(failure.error for failure in rejections).items():
            log.error("queue %s: rejecting %d of its jobs: %s", self._queue.name, number, reason)


def _count_jobs(plan: Claim | Release) -> int:
    """Return how many free slots of other workers make `plan` needless. One worker's release serves all."""
    return 1 if isinstance(plan, Release) else len(plan.reclaim) + len(plan.claim)


def _find_retry(plan: Claim | Release) -> str | None:
    return plan.reclaim[0][0] if isinstance(plan, Claim) and plan.reclaim else None


def _name_done(job: ClaimedJob) -> JobRef:
    """A `done` raises the cursor to its place, and a delayed job can lie beyond ordinary jobs that still wait."""
    return job.id, NO_PLACE if job.due else job.place


def _cancel_lost_job(run: _JobRun, task: asyncio.Task[None]) -> None:
    # A finished job's result counts without a lease.
    if not (run.is_held or run.is_replying or run.is_done_elsewhere):
        task.cancel()
