"""Decides who holds each job of a queue. No I/O or clocks.

Every worker applies the same events in the room's order, so all agree. The outcome depends neither on the jobs'
messages, which can be deleted, nor on time: `now` only tells this worker when a claim is worth sending.

Jobs are granted in the room's order. One cursor therefore stands for all finished jobs and all waiting ones.

Delayed jobs bypass the cursor. They are *pending* until a release makes them active, and marks stand for the released
ones. They have limits of their own, so a worker that knows no delayed jobs still agrees about every ordinary job.
"""

from collections import Counter
from collections.abc import Container, Iterable
from dataclasses import replace
from itertools import chain, islice

from unibus.client._checkpoint import NO_CHECKPOINT
from unibus.client._queues.events import (
    ClaimedJob,
    Failure,
    JobRef,
    Mark,
    Place,
    Purge,
    Release,
    Snapshot,
    Update,
    shorten_error,
)

MAX_ACTIVE = 1000
"""Jobs that are running or waiting for a retry. At this number, new jobs wait."""
MAX_FAILED = 1000
"""Failed jobs in a checkpoint. Others are evicted, and found again by reading all events."""
MAX_DELAYED = 500
"""Takes the place of `MAX_FAILED` for delayed jobs, which are counted apart."""
MAX_ACTIVE_DELAYED = 10_000
"""Takes the place of `MAX_ACTIVE` for delayed jobs. Many fall due together, and can then all meet one rate limit."""
MAX_MARKS = 100
"""Workers need a few marks. The limit keeps a stolen device from making checkpoints too large."""
MAX_STOPS = 5
"""A job fails once this many stops have interrupted it, because it may be stopping its own worker."""
MAX_RETRY_DELAY = 300.0  # seconds
RECONNECT_TIME = 15.0  # seconds that a worker may need to renew its leases after an outage
_SPARE_CANDIDATES = 8
_MAX_FULL_ENTRIES = 1800  # jobs and progress values that are sure to fit in a checkpoint
_SHORT_ERROR_BYTES = 40


class QueueState:
    """A queue after some prefix of its room. `now` is in seconds of the caller's monotonic clock.

    Attributes:
        through: The last message applied.
        last_frame: Identifies that message's frame, whose number a restored bus can give to another frame.
        start: Messages up to here are older than the queue.
        start_time: When the queue starts, in Unix seconds, or 0 if it was not given as a time.
        start_due: Delayed jobs up to `start` belong to the queue if they are due after these Unix milliseconds.
        cursor: The last job that was granted.
        last_job: The last job seen.
        active: The jobs that are running or waiting for another attempt, by id.
        failed: The jobs that have no attempt left, oldest first.
        has_evicted: Whether any job has ever been evicted from `failed`.
        devices: The nkeys of the devices whose events the state trusts. Revoking any of them invalidates the state.
        erased: The last frame of a worker's user that was deleted before it was applied, and the deleter's handle.
        erased_at: When that frame was stored at the latest, in Unix milliseconds.
        marks: They cover the delayed jobs that have been released or purged.
        first_delayed: Where reading for pending jobs begins, or None if there is none. It never affects an event.
        evicted: With `keep_evicted`, the jobs evicted since the snapshot. They never affect the rest of the state.
        requested_purges: The room owners' purges that no worker has repeated yet, and which have no effect until then.
        stored_at: When the node stored the checkpoint or the last event, in Unix seconds. It never affects an event.
    """

    def __init__(self, snapshot: Snapshot, now: float, *, keep_evicted: bool = False, stored_at: float = 0.0) -> None:
        self.through = snapshot.through
        self.last_frame = NO_CHECKPOINT
        self.start = snapshot.start
        self.start_time = snapshot.start_time
        self.start_due = snapshot.start_due
        self.cursor = snapshot.cursor
        self.last_job = snapshot.last_job
        self.active = {job.id: replace(job) for job in snapshot.active}
        self.failed = {job.id: replace(job) for job in snapshot.failed}
        self.has_evicted = snapshot.has_evicted
        self._keep_evicted = keep_evicted
        self.evicted: dict[str, ClaimedJob] = {}
        self.devices = set(snapshot.devices)
        self.erased = snapshot.erased
        self.erased_at = snapshot.erased_at
        self.marks = snapshot.marks or ()
        self.first_delayed = snapshot.first_delayed
        self.frames_since_checkpoint = 0
        self.requested_purges: list[Purge] = []
        self.stored_at = stored_at
        self._assigned_at: dict[str, float] = {}  # the value of `stored_at` when each active job's timer started
        self._due_at: dict[str, float] = {}
        self._awaiting_round_trip: set[str] = set()  # the leases that are in their first half; see `record_round_trip`
        for job in self.active.values():
            self._start_timer(job, now)

    def snapshot(self) -> Snapshot:
        active = tuple(map(replace, self.active.values()))
        failed = tuple(map(replace, self.failed.values()))
        jobs = active + failed
        has_delayed = any(job.due for job in jobs)
        _make_fit(jobs, has_delayed=has_delayed)
        return Snapshot(
            type="checkpoint-with-delayed" if has_delayed else "checkpoint",
            through=self.through,
            start=self.start,
            start_time=self.start_time,
            cursor=self.cursor,
            last_job=self.last_job,
            active=active,
            failed=failed,
            has_evicted=self.has_evicted,
            devices=tuple(sorted(self.devices)),
            erased=self.erased,
            erased_at=self.erased_at,
            start_due=self.start_due,
            marks=self.marks,
            first_delayed=self.first_delayed,
        )

    @property
    def waiting_after(self) -> tuple[int, int]:
        """The position after which no job has been claimed."""
        return max(self.start, self.cursor)

    def count_free_slots(self, *, delayed: bool) -> int:
        """Return how many more delayed or ordinary jobs fit in a checkpoint."""
        limit = 2 * MAX_DELAYED if delayed else MAX_ACTIVE + MAX_FAILED
        return max(0, limit - len(_select(chain(self.active.values(), self.failed.values()), delayed=delayed)))

    def count_release_slots(self) -> int:
        """Return how many more delayed jobs can become active."""
        return max(0, MAX_ACTIVE_DELAYED - self._count_delayed_active())

    def _count_delayed_active(self) -> int:
        return len(_select(self.active.values(), delayed=True)) if self.marks else 0

    def is_pending(self, place: Place, due: int) -> bool:
        """Return whether a delayed job belongs to the queue, and has been neither released nor purged."""
        return (place > self.start or due > self.start_due) and not self._is_covered(place, due)

    def _is_covered(self, place: Place, due: int) -> bool:
        return any(mark.covers(place, due) for mark in self.marks)

    def merge_mark(self, new: Mark) -> tuple[Mark, ...] | None:
        """Return the marks together with `new`, or None if they would be too many."""
        if any(mark.contains(new) for mark in self.marks):
            return self.marks
        marks = (new, *(mark for mark in self.marks if not new.contains(mark)))
        return marks if len(marks) <= MAX_MARKS else None

    def held_by(self, worker: str) -> dict[str, ClaimedJob]:
        return {job.id: job for job in self.active.values() if job.worker == worker}

    def has_lease_expired(self, job: ClaimedJob, unix_time: float) -> bool:
        """Return whether a job's worker has not renewed its lease in time. This is for display, not for takeovers."""
        return bool(job.worker and job.wait) and self._assigned_at.get(job.id, unix_time) + job.wait < unix_time

    def find_head(self, done: Container[str] = ()) -> ClaimedJob | None:
        """Return the job that an ordered queue must end next: one that is held, or else the earliest active one."""
        jobs = (job for job in self.active.values() if not job.due and job.id not in done)
        return min(jobs, key=lambda job: (not job.worker, job.place), default=None)

    def next_due(self, worker: str, clock: int = 0, *, ordered: bool = False) -> float | None:
        """Return when the next half of another worker's lease, or the next retry delay, ends.

        Delayed jobs count only if they are due at `clock`, in Unix milliseconds.
        """
        jobs = (job for job in self.active.values() if job.worker != worker and job.due <= clock)
        if ordered:  # a job behind the head can be overdue, and would wake the worker without end
            head = self.find_head()
            jobs = (job for job in jobs if job.due or job is head)
        return min((self._due_at[job.id] for job in jobs), default=None)

    def needs_round_trip(self, worker: str, now: float) -> bool:
        """Return whether another worker's lease is waiting for `record_round_trip`."""
        return any(self._due_at[key] <= now and self.active[key].worker != worker for key in self._awaiting_round_trip)

    def record_round_trip(self, sent_at: float, now: float) -> None:
        """Note that the caller has read an event that it began to send at `sent_at`, so the bus works.

        A missing renewal may be the bus's fault, so a lease's timer pauses halfway until this call. A slow round trip
        means an outage, so the lease is extended by the round trip's duration, up to a limit, to let its holder
        reconnect.
        """
        for key in [key for key in self._awaiting_round_trip if self._due_at[key] <= now]:
            half = self.active[key].wait / 2
            self._due_at[key] = now + half + min(now - sent_at, half + RECONNECT_TIME)
            self._awaiting_round_trip.remove(key)

    def backdate_delays(self, unix_time: float, now: float) -> None:
        """Count each retry delay from its failure, instead of from when it was read. Leases are not affected."""
        for job in self.active.values():
            if job.failed_at:
                remaining = max(0.0, job.failed_at / 1000 + job.wait - unix_time)
                self._due_at[job.id] = min(self._due_at[job.id], now + remaining)

    def end_delay(self, job_id: str, now: float) -> None:
        """Let this worker claim an active job without waiting for its retry delay. A lease is not affected."""
        if not self.active[job_id].worker:
            self._due_at[job_id] = now

    def date_failures(self, job_ids: Iterable[str], sent_at: int) -> None:
        """Note that these jobs failed by the Unix milliseconds `sent_at`, unless their time is already known."""
        for job in map(self.active.get, job_ids):
            if job and job.wait and not job.worker and not job.failed_at:
                job.failed_at = sent_at

    def choose_candidates(
        self, worker: str, count: int, waiting: Iterable[JobRef], now: float
    ) -> tuple[tuple[tuple[str, int], ...], tuple[JobRef, ...]]:
        """Return `Update.reclaim` and `Update.claim` for `count` jobs. `waiting` lists the unclaimed jobs in order."""
        limit = self._count_candidates(worker, count)
        reclaim = islice((job for job in self._list_free(worker, now) if not job.due), limit)
        has_space = len(self.active) - self._count_delayed_active() < MAX_ACTIVE
        return tuple((job.id, job.revision) for job in reclaim), tuple(islice(waiting, limit if has_space else 0))

    def choose_next(
        self, worker: str, waiting: Iterable[JobRef], now: float, done: Container[str]
    ) -> tuple[tuple[tuple[str, int], ...], tuple[JobRef, ...]]:
        """Like `choose_candidates`, for an ordered queue. The same update reports the jobs in `done` as done.

        The update names one job and no spare ones, so it wins nothing if another worker is first.
        """
        if (head := self.find_head(done)) is None:
            return (), tuple(islice(waiting, 1))
        return tuple((job.id, job.revision) for job in self._list_free(worker, now) if job is head), ()

    def choose_released(self, worker: str, count: int, now: float, clock: int) -> tuple[tuple[str, int], ...]:
        """Return `Update.reclaim` for `count` delayed jobs that are due at `clock`, in Unix milliseconds."""
        jobs = (job for job in self._list_free(worker, now) if 0 < job.due <= clock)
        return tuple((job.id, job.revision) for job in islice(jobs, self._count_candidates(worker, count)))

    def _count_candidates(self, worker: str, count: int) -> int:
        if not count:
            return 0
        # Before this claim is stored, every other worker may finish its jobs and take as many again.
        return count + _SPARE_CANDIDATES + 2 * sum(1 for job in self.active.values() if job.worker not in {"", worker})

    def _list_free(self, worker: str, now: float) -> Iterable[ClaimedJob]:
        """Yield the active jobs whose lease or retry delay has ended."""
        for job in self.active.values():
            if job.worker != worker and self._due_at[job.id] <= now and job.id not in self._awaiting_round_trip:
                yield job

    def release(self, release: Release, now: float) -> None:
        """Apply a release from a listed worker: all of it, or nothing if its jobs or its mark do not fit."""
        rejected = {failure.id: failure for failure in release.reject}
        jobs = {
            job_id: ClaimedJob(job_id, place, due=due)
            for job_id, place, due in release.jobs
            if release.mark.covers(place, due) and not self._is_covered(place, due)
            if job_id not in self.active and job_id not in self.failed
        }
        marks = self.merge_mark(release.mark)
        if marks is None or len(jobs.keys() - rejected.keys()) > self.count_release_slots():
            return
        self.marks = marks
        for job in jobs.values():
            if failure := rejected.get(job.id):
                self._fail(job, failure.model_copy(update={"delay": None}), now, revoked=False)
            else:
                self._assign(job, "", 0.0, now)

    def apply(self, update: Update, now: float, *, revoked: bool = False) -> None:
        """Apply an update from a listed worker.

        An update from a `revoked` device starts no lease or retry delay, and its claims use no attempts. The update
        still grants the same jobs, because other workers' later claims depend on those grants.
        """
        lease = 0.0 if revoked else update.lease
        for job_id, place in update.done:  # also after a lost lease: the work has been done
            self._remove(job_id)
            self.cursor = max(self.cursor, place)  # in case retention has deleted the claim
        for failure in update.failed:
            if (job := self.active.get(failure.id)) and job.worker == update.worker:
                self._fail(job, failure, now, revoked=revoked)
        for job_id in update.renew:
            if (job := self.active.get(job_id)) and job.worker == update.worker:
                self._assign(job, update.worker, lease, now)
                job.progress = "" if revoked else update.find_progress(job_id)
        free = chain(self._find_unchanged(update.reclaim), self._take_new(update, now, revoked=revoked))
        for job in islice(free, update.count):
            job.attempts += not revoked
            self._assign(job, update.worker, lease, now)
        if update.leave:
            for job in self.held_by(update.worker).values():
                job.attempts = max(0, job.attempts - 1)
                if not revoked:
                    job.stops = min(job.stops + 1, MAX_STOPS)
                self._assign(job, "", 0.0, now)

    def retry(self, job_ids: Iterable[str], now: float, *, only_from: str | None = None) -> None:
        """Give failed jobs a new set of attempts. `only_from` is as for `may_retry`."""
        for job_id in job_ids:
            if (job := self.failed.get(job_id)) and may_retry(job, only_from):
                job.attempts = 0
                self.active[job_id] = self.failed.pop(job_id)
                self._due_at[job_id] = now
                self._exempt_from_purges(job_id)

    def retry_evicted(self, jobs: Iterable[ClaimedJob], now: float) -> None:
        """Give as many evicted jobs as fit a new set of attempts."""
        free = {delayed: self.count_free_slots(delayed=delayed) for delayed in (False, True)}
        for job in jobs:
            if free[bool(job.due)] and job.id not in self.active and job.id not in self.failed:
                free[bool(job.due)] -= 1
                self.evicted.pop(job.id, None)
                self._assign(job, "", 0.0, now)
                self._exempt_from_purges(job.id)

    def record_erased(self, erased: tuple[int, str], stored_at: int) -> None:
        """Record a deleted frame, whose events may have finished any earlier job, even a job that was retried."""
        self.erased = erased
        self.erased_at = stored_at
        for job in self.active.values():
            job.confirmed = False

    def confirm(self, job_ids: Iterable[str]) -> None:
        """Let active jobs run although they precede the `erased` frame."""
        for job_id in self.active.keys() & job_ids:
            self.active[job_id].confirmed = True

    def explain_erased(self, job_id: str, sequence: int, due: int) -> str | None:
        """Return why the job in frame `sequence` must not run, or None."""
        number, handle = self.erased
        if due > self.erased_at:  # no worker could have released the job yet
            return None
        if sequence >= number or (job_id in self.active and self.active[job_id].confirmed):
            return None
        return (
            f"{handle} deleted frame {number}, in which a worker may have finished this job; "
            "if it should run, use `unibus queue retry` as a worker's user"
        )

    def _exempt_from_purges(self, job_id: str) -> None:
        self.requested_purges = [
            purge.model_copy(update={"keep": (*purge.keep, job_id)}) for purge in self.requested_purges
        ]

    def purge(self, purge: Purge) -> None:
        """Drop waiting and failed jobs. Running ones stay."""
        self.cursor = max(self.cursor, purge.waiting)
        self.requested_purges = [item for item in self.requested_purges if item != purge]
        if purge.delayed is not None:
            self.marks = self.merge_mark(purge.delayed) or self.marks
        for job in (self.active | self.failed | self.evicted).values():
            if job.id not in self.active:
                is_purged = job.place <= purge.failed
            elif job.due:
                is_purged = purge.delayed is not None and purge.delayed.covers(job.place, job.due)
            else:
                is_purged = job.place <= purge.waiting
            if is_purged and not job.worker and job.id not in purge.keep:
                self._remove(job.id)

    def _find_unchanged(self, claims: Iterable[tuple[str, int]]) -> Iterable[ClaimedJob]:
        for job_id, revision in claims:
            if (job := self.active.get(job_id) or self.failed.get(job_id)) and job.revision == revision:
                self.retry([job_id], 0.0)  # the claimant accepted a retry from someone who is no longer an owner
                yield job

    def _take_new(self, update: Update, now: float, *, revoked: bool) -> Iterable[ClaimedJob]:
        rejected = {failure.id: failure for failure in update.reject}
        skipped = set(update.skip)
        limit = MAX_ACTIVE + self._count_delayed_active()
        for job_id, place in update.claim:
            if place > self.cursor and len(self.active) < limit:
                self.cursor = place
                if job_id in rejected:
                    self._fail(ClaimedJob(job_id, place), rejected[job_id], now, revoked=revoked)
                elif job_id not in skipped:
                    yield ClaimedJob(job_id, place)

    def _assign(self, job: ClaimedJob, worker: str, wait: float, now: float) -> None:
        job.worker = worker
        job.wait = wait
        job.progress = ""
        job.failed_at = 0
        job.revision = job.revision + 1
        self.active[job.id] = job
        self._start_timer(job, now)

    def _start_timer(self, job: ClaimedJob, now: float) -> None:
        is_lease = bool(job.worker and job.wait)
        self._assigned_at[job.id] = self.stored_at
        self._due_at[job.id] = now + (job.wait / 2 if is_lease else job.wait)
        (self._awaiting_round_trip.add if is_lease else self._awaiting_round_trip.discard)(job.id)

    def _fail(self, job: ClaimedJob, failure: Failure, now: float, *, revoked: bool) -> None:
        if revoked and failure.delay is not None:
            self._assign(job, "", 0.0, now)
            return
        job.sender = failure.sender
        job.attempts = failure.attempts
        job.error = shorten_error(failure.error)
        self._assign(job, "", failure.delay or 0.0, now)
        if failure.delay is None:
            self._remove(job.id)
            self.failed[job.id] = job
            job.confirmed = False  # checkpoints omit default values, and have no space for this flag on failed jobs
            job.stops = 0  # likewise, and a retry begins a new count
            self._evict(delayed=bool(job.due))

    def _evict(self, *, delayed: bool) -> None:
        """Keep the failed jobs of one sort within their limit. One sender's must not push out everyone else's."""
        limit = MAX_DELAYED if delayed else MAX_FAILED
        if len(self.failed) <= limit or len(jobs := _select(self.failed.values(), delayed=delayed)) <= limit:
            return
        [(sender, _)] = Counter(job.sender for job in jobs).most_common(1)
        oldest = self.failed.pop(next(job.id for job in jobs if job.sender == sender))
        self.has_evicted = True
        if self._keep_evicted:
            self.evicted[oldest.id] = oldest

    def _remove(self, job_id: str) -> None:
        for jobs in (self.active, self.failed, self.evicted, self._assigned_at, self._due_at):
            jobs.pop(job_id, None)
        self._awaiting_round_trip.discard(job_id)


def _make_fit(jobs: tuple[ClaimedJob, ...], *, has_delayed: bool) -> None:
    """Shorten the texts of a checkpoint's jobs if it might not fit in a frame. Renewals repeat the progress."""
    if len(jobs) + sum(1 for job in jobs if job.progress) > _MAX_FULL_ENTRIES:
        for job in jobs:
            job.progress = ""
    if has_delayed and len(jobs) > _MAX_FULL_ENTRIES:
        for job in jobs:
            job.error = shorten_error(job.error, _SHORT_ERROR_BYTES)


def _select(jobs: Iterable[ClaimedJob], *, delayed: bool) -> list[ClaimedJob]:
    return [job for job in jobs if bool(job.due) == delayed]


def may_retry(job: ClaimedJob, only_from: str | None) -> bool:
    """Return whether a failed job may be retried by the user `only_from`, or if that is None by a worker or an owner.

    A sender cannot retry a job that was rejected without an attempt. Retries run before waiting jobs and need one claim
    each, so retrying many rejected jobs would block the queue.
    """
    return only_from is None or (only_from == job.sender and job.attempts > 0)


def retry_delay(attempts: int, max_attempts: float, backoff: float) -> float | None:
    """Return the seconds to wait after this many failed attempts, or None if the job has failed for good."""
    if attempts >= max_attempts:
        return None
    return min(backoff * 2.0 ** min(attempts - 1, 32), max(backoff, MAX_RETRY_DELAY))
