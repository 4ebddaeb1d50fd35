"""Decides which idle worker claims a job first. No I/O or clocks.

If every idle worker claimed every job, and verified every claim, a job's cost would grow with the square of their
number. Each update shows how many slots its worker has left, so a worker can tell whether others will take the waiting
jobs. The order only delays claims: `QueueState` alone decides who gets a job.

A broken worker is idle more often than any other, so workers that fail or reject jobs come last.
"""

from typing import NamedTuple

from cachetools import FIFOCache

from unibus.client._queues.events import Update
from unibus.client._queues.state import QueueState

WAIT_PER_WORKER = 0.05  # seconds
MAX_WAIT = 0.5  # seconds
BROKEN_AFTER = 3
"""A worker counts as broken once this many jobs in a row have failed their first attempt on it."""
BROKEN_WAIT = 10.0
"""Seconds for which a broken worker leaves a job to the healthy workers, even if they are busy."""
_MAX_WORKERS = 256
_MAX_RETRIES = 2000


class _Rank(NamedTuple):
    """The lowest rank claims first.

    Attributes:
        has_failed_job: Whether the worker failed the last attempt of the job that is claimed.
        failed_at: The number of the update with the worker's last failure or rejection, or 0 after a success.
        jobs: How many jobs the worker holds.
        age: Lowest for the worker that was most recently seen alive.
    """

    has_failed_job: bool
    failed_at: int
    jobs: int
    age: int


class _Failures(NamedTuple):
    """A worker's failures since its last success: the number of the last one's update, and how many jobs they began."""

    last_at: int = 0
    jobs: int = 0


class _IdleWorker(NamedTuple):
    jobs: int = 0
    age: int = 0
    slots: int = 0


class ClaimOrder:
    """One worker's view of the workers that have free slots. `now` is in seconds of the caller's monotonic clock.

    Attributes:
        turn_at: When the worker stops waiting for others, or None if it is not waiting.
    """

    def __init__(self, state: QueueState) -> None:
        self.turn_at: float | None = None
        self._state = state
        self._idle: FIFOCache[str, _IdleWorker] = FIFOCache(_MAX_WORKERS)
        self._failures: FIFOCache[str, _Failures] = FIFOCache(_MAX_WORKERS)  # by worker
        self._failed_by: FIFOCache[str, str] = FIFOCache(_MAX_RETRIES)  # by job id
        self._update_count = 0
        self._needs_announcement = False
        self._waiting_since: float | None = None

    def record(self, update: Update) -> None:
        """Note an update's failures, and how many slots it has left free. The state must already reflect the update."""
        self._update_count += 1
        for failure in update.failed:
            self._failed_by[failure.id] = update.worker
        if update.done and update.worker in self._failures:
            self._failures[update.worker] = _Failures()
        elif update.failed or update.reject:
            self._record_failures(update)

        held = self._state.held_by(update.worker)
        granted = sum(1 for job_id, _ in update.reclaim + update.claim if job_id in held)
        if update.count > granted:
            self._idle[update.worker] = _IdleWorker(len(held), -self._update_count, update.count - granted)
        else:
            self._idle.pop(update.worker, None)

    def _record_failures(self, update: Update) -> None:
        # After its first failure, or two in a row, a worker may not know of the idle workers that it should wait for.
        self._needs_announcement |= update.worker not in self._failures or self._is_failing(update.worker)
        earlier = self._failures.get(update.worker, _Failures())
        new_jobs = sum(1 for failure in update.failed if failure.attempts == 1)
        self._failures[update.worker] = _Failures(self._update_count, earlier.jobs + new_jobs)

    def _is_failing(self, worker: str) -> bool:
        return self._failures.get(worker, _Failures()).last_at > 0

    def take_announcement(self, worker: str) -> bool:
        """Return whether an idle `worker` should store an empty update, so that a failing worker learns of it."""
        is_needed = self._needs_announcement and not self._is_failing(worker)
        self._needs_announcement = False
        return is_needed

    def take_turn(self, worker: str, jobs: int, now: float, retry: str | None = None) -> bool:
        """Return whether `worker` should ask for this many jobs now. If not, ask again at `turn_at` or on a change.

        `retry` is the id of the first of these jobs, if that job has had an attempt.
        """
        if wait := self._choose_wait(worker, jobs, retry):
            if self._waiting_since is None:
                self._waiting_since = now
            self.turn_at = self._waiting_since + wait
            if now < self.turn_at:
                return False
            self._idle.clear()  # a dead worker must not delay the next job too
        self.stop_waiting()
        return True

    def is_broken(self, worker: str) -> bool:
        return self._failures.get(worker, _Failures()).jobs >= BROKEN_AFTER

    def _choose_wait(self, worker: str, jobs: int, retry: str | None) -> float:
        """Return the seconds for which a worker leaves the jobs to others."""
        if self.is_broken(worker):
            busy = {job.worker for job in self._state.active.values() if job.worker}
            if not all(map(self._is_failing, busy)):
                return BROKEN_WAIT
        failed_by = self._failed_by.get(retry) if retry else None
        own_rank = self._rank(worker, self._idle.get(worker, _IdleWorker()), failed_by)
        ahead = [other.slots for name, other in self._idle.items() if self._rank(name, other, failed_by) < own_rank]
        if ahead and (own_rank.has_failed_job or own_rank.failed_at):
            return MAX_WAIT
        return min(MAX_WAIT, WAIT_PER_WORKER * len(ahead)) if sum(ahead) >= jobs else 0

    def _rank(self, worker: str, idle: _IdleWorker, failed_by: str | None) -> _Rank:
        failed_at = self._failures[worker].last_at if worker in self._failures else 0
        return _Rank(worker == failed_by, failed_at, idle.jobs, idle.age)

    def stop_waiting(self) -> None:
        """Note that the worker has nothing to ask for, or that it has asked."""
        self.turn_at = None
        self._waiting_since = None
