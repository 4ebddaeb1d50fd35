"""Decides who holds each job of a queue. No I/O or clocks.

Every worker applies the same events in the room's order, so all agree. The outcome depends neither on the jobs'
messages, which can be deleted, nor on time: `now` only tells this worker when a claim is worth sending.

Jobs are granted in the room's order. One cursor therefore stands for all finished jobs and all waiting ones.
"""

from collections import Counter
from collections.abc import Iterable
from dataclasses import replace
from itertools import chain, islice

from unibus.client._queues.events import ClaimedJob, Failure, JobRef, Purge, Snapshot, Update, shorten_error

MAX_ACTIVE = 1000
"""Jobs that are running or waiting for a retry. At this number, new jobs wait."""
MAX_FAILED = 1000
"""Failed jobs in a checkpoint. Others are evicted, and found again by reading all events."""
MAX_STOPS = 5
"""A job fails once this many stops have interrupted it, because it may be stopping its own worker."""
MAX_RETRY_DELAY = 300.0  # seconds
RECONNECT_TIME = 15.0  # seconds that a worker may need to renew its leases after an outage
_SPARE_CANDIDATES = 8


class QueueState:
    """A queue after some prefix of its room. `now` is in seconds of the caller's monotonic clock.

    Attributes:
        through: The last message applied.
        start: Messages up to here are older than the queue.
        start_time: When the queue starts, in Unix seconds, or 0 if it was not given as a time.
        cursor: The last job that was granted.
        last_job: The last job seen.
        active: The jobs that are running or waiting for another attempt, by id.
        failed: The jobs that have no attempt left, oldest first.
        has_evicted: Whether any job has ever been evicted from `failed`.
        devices: The nkeys of the devices whose events the state trusts. Revoking any of them invalidates the state.
        erased: The last frame of a worker's user that was deleted before it was applied, and the deleter's handle.
        evicted: With `keep_evicted`, the jobs evicted since the snapshot. They never affect the rest of the state.
        requested_purges: The room owners' purges that no worker has repeated yet, and which have no effect until then.
    """

    def __init__(self, snapshot: Snapshot, now: float, *, keep_evicted: bool = False) -> None:
        self.through = snapshot.through
        self.start = snapshot.start
        self.start_time = snapshot.start_time
        self.cursor = snapshot.cursor
        self.last_job = snapshot.last_job
        self.active = {job.id: replace(job) for job in snapshot.active}
        self.failed = {job.id: replace(job) for job in snapshot.failed}
        self.has_evicted = snapshot.has_evicted
        self._keep_evicted = keep_evicted
        self.evicted: dict[str, ClaimedJob] = {}
        self.devices = set(snapshot.devices)
        self.erased = snapshot.erased
        self.frames_since_checkpoint = 0
        self.requested_purges: list[Purge] = []
        self._due_at: dict[str, float] = {}
        self._awaiting_round_trip: set[str] = set()  # the leases that are in their first half; see `record_round_trip`
        for job in self.active.values():
            self._start_timer(job, now)

    def snapshot(self) -> Snapshot:
        return Snapshot(
            through=self.through,
            start=self.start,
            start_time=self.start_time,
            cursor=self.cursor,
            last_job=self.last_job,
            active=tuple(map(replace, self.active.values())),
            failed=tuple(map(replace, self.failed.values())),
            has_evicted=self.has_evicted,
            devices=tuple(sorted(self.devices)),
            erased=self.erased,
        )

    @property
    def waiting_after(self) -> tuple[int, int]:
        """The position after which no job has been claimed."""
        return max(self.start, self.cursor)

    @property
    def free_slots(self) -> int:
        """How many more jobs fit in a checkpoint."""
        return max(0, MAX_ACTIVE + MAX_FAILED - len(self.active) - len(self.failed))

    def held_by(self, worker: str) -> dict[str, ClaimedJob]:
        return {job.id: job for job in self.active.values() if job.worker == worker}

    def next_due(self, worker: str) -> float | None:
        """Return when the next half of another worker's lease, or the next retry delay, ends."""
        return min((self._due_at[job.id] for job in self.active.values() if job.worker != worker), default=None)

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

    def backdate_delays(self, job_ids: Iterable[str], age: float, now: float) -> None:
        """Note that the retry delays of these jobs began at least `age` seconds ago. Leases are not affected."""
        for job_id in job_ids:
            if (job := self.active.get(job_id)) and not job.worker:
                remaining = max(0.0, job.wait - age)
                self._due_at[job_id] = min(self._due_at[job_id], now + remaining)

    def choose_candidates(
        self, worker: str, count: int, waiting: Iterable[JobRef], now: float
    ) -> tuple[tuple[tuple[str, int], ...], tuple[JobRef, ...]]:
        """Return `Update.reclaim` and `Update.claim` for `count` jobs. `waiting` lists the unclaimed jobs in order."""
        others = [job for job in self.active.values() if job.worker != worker]
        # Before this claim is stored, every other worker may finish its jobs and take as many again.
        limit = count + _SPARE_CANDIDATES + 2 * sum(1 for job in others if job.worker) if count else 0
        due = (
            (job.id, job.revision)
            for job in others
            if self._due_at[job.id] <= now and job.id not in self._awaiting_round_trip
        )
        return tuple(islice(due, limit)), tuple(islice(waiting, limit if len(self.active) < MAX_ACTIVE else 0))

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

    def retry_evicted(self, jobs: Iterable[JobRef], now: float) -> None:
        """Give as many evicted jobs as fit a new set of attempts."""
        for job_id, place in jobs:
            if self.free_slots and job_id not in self.active and job_id not in self.failed:
                self.evicted.pop(job_id, None)
                self._assign(ClaimedJob(job_id, place), "", 0.0, now)
                self._exempt_from_purges(job_id)

    def record_erased(self, erased: tuple[int, str]) -> None:
        """Record a deleted frame, whose events may have finished any earlier job, even a job that was retried."""
        self.erased = erased
        for job in self.active.values():
            job.confirmed = False

    def confirm(self, job_ids: Iterable[str]) -> None:
        """Let active jobs run although they precede the `erased` frame."""
        for job_id in self.active.keys() & job_ids:
            self.active[job_id].confirmed = True

    def explain_erased(self, job_id: str, sequence: int) -> str | None:
        """Return why the job in frame `sequence` must not run, or None."""
        number, handle = self.erased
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
        for job in (self.active | self.failed | self.evicted).values():
            last = purge.waiting if job.id in self.active else purge.failed
            if not job.worker and job.place <= last and job.id not in purge.keep:
                self._remove(job.id)

    def _find_unchanged(self, claims: Iterable[tuple[str, int]]) -> Iterable[ClaimedJob]:
        for job_id, revision in claims:
            if (job := self.active.get(job_id) or self.failed.get(job_id)) and job.revision == revision:
                self.retry([job_id], 0.0)  # the claimant accepted a retry from someone who is no longer an owner
                yield job

    def _take_new(self, update: Update, now: float, *, revoked: bool) -> Iterable[ClaimedJob]:
        rejected = {failure.id: failure for failure in update.reject}
        skipped = set(update.skip)
        for job_id, place in update.claim:
            if place > self.cursor and len(self.active) < MAX_ACTIVE:
                self.cursor = place
                if job_id in rejected:
                    self._fail(ClaimedJob(job_id, place), rejected[job_id], now, revoked=revoked)
                elif job_id not in skipped:
                    yield ClaimedJob(job_id, place)

    def _assign(self, job: ClaimedJob, worker: str, wait: float, now: float) -> None:
        job.worker = worker
        job.wait = wait
        job.revision = job.revision + 1
        self.active[job.id] = job
        self._start_timer(job, now)

    def _start_timer(self, job: ClaimedJob, now: float) -> None:
        is_lease = bool(job.worker and job.wait)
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
            if len(self.failed) > MAX_FAILED:  # one sender's failures must not push out everyone else's
                [(sender, _)] = Counter(item.sender for item in self.failed.values()).most_common(1)
                oldest = self.failed.pop(next(item.id for item in self.failed.values() if item.sender == sender))
                self.has_evicted = True
                if self._keep_evicted:
                    self.evicted[oldest.id] = oldest

    def _remove(self, job_id: str) -> None:
        for jobs in (self.active, self.failed, self.evicted, self._due_at):
            jobs.pop(job_id, None)
        self._awaiting_round_trip.discard(job_id)


def may_retry(job: ClaimedJob, only_from: str | None) -> bool:
    """Return whether a failed job may be retried by the user `only_from`, or if that is None by a worker or an owner.

    A sender cannot retry a job that was rejected without an attempt. Retries run before waiting jobs and need one claim
    each, so retrying many rejected jobs would block the queue.
    """
    return only_from is None or (only_from == job.sender and job.attempts > 0)


def retry_delay(attempts: int, max_attempts: int, backoff: float) -> float | None:
    """Return the seconds to wait after this many failed attempts, or None if the job has failed for good."""
    if attempts >= max_attempts:
        return None
    return min(backoff * 2.0 ** min(attempts - 1, 32), max(backoff, MAX_RETRY_DELAY))
