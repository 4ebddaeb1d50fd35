"""Decides which idle worker claims a job first. No I/O or clocks.

If every idle worker claimed every job, and verified every claim, a job's cost would grow with the square of their
number. Each update shows how many slots its worker has left, so a worker can tell whether others will take the waiting
jobs. The order only delays claims, and by at most `MAX_WAIT`: `QueueState` alone decides who gets a job.

A broken worker is idle more often than any other, so workers that fail or reject jobs come last.
"""

from typing import NamedTuple

from cachetools import FIFOCache

from unibus.client._queues.events import Update
from unibus.client._queues.state import QueueState

WAIT_PER_WORKER = 0.05  # seconds
MAX_WAIT = 0.5  # seconds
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


class _IdleWorker(NamedTuple):
    jobs: int = 0
    age: int = 0
    slots: int = 0


class ClaimOrder:
    """One worker's view of the workers that have free slots. `now` is in seconds of the caller's monotonic clock.

    Attributes:
        turn_at: When the worker stops waiting for others, or None if it is not waiting.
    """

    def __init__(self) -> None:
        self.turn_at: float | None = None
        self._idle: FIFOCache[str, _IdleWorker] = FIFOCache(_MAX_WORKERS)
        self._failed_at: FIFOCache[str, int] = FIFOCache(_MAX_WORKERS)  # by worker
        self._failed_by: FIFOCache[str, str] = FIFOCache(_MAX_RETRIES)  # by job id
        self._update_count = 0
        self._waiting_since: float | None = None

    def record(self, update: Update, state: QueueState) -> None:
        """Note an update's failures, and how many slots it has left free. `state` must already reflect the update."""
        self._update_count += 1
        for failure in update.failed:
            self._failed_by[failure.id] = update.worker
        if update.failed or update.reject:
            self._failed_at[update.worker] = self._update_count
        elif update.done:
            self._failed_at.pop(update.worker, None)

        held = state.held_by(update.worker)
        granted = sum(1 for job_id, _ in update.reclaim + update.claim if job_id in held)
        if update.count > granted:
            self._idle[update.worker] = _IdleWorker(len(held), -self._update_count, update.count - granted)
        else:
            self._idle.pop(update.worker, None)

    def take_turn(self, worker: str, jobs: int, now: float, retry: str | None = None) -> bool:
        """Return whether `worker` should ask for this many jobs now. If not, ask again at `turn_at` or on a change.

        `retry` is the id of the first of these jobs, if that job has had an attempt.
        """
        own_rank = self._rank(worker, retry)
        ahead = [other.slots for name, other in self._idle.items() if self._rank(name, retry) < own_rank]
        is_failing = own_rank.has_failed_job or own_rank.failed_at
        if ahead and (is_failing or sum(ahead) >= jobs):
            if self._waiting_since is None:
                self._waiting_since = now
            wait = MAX_WAIT if is_failing else min(MAX_WAIT, WAIT_PER_WORKER * len(ahead))
            self.turn_at = self._waiting_since + wait
            if now < self.turn_at:
                return False
            self._idle.clear()  # a dead worker must not delay the next job too
        self.stop_waiting()
        return True

    def _rank(self, worker: str, retry: str | None) -> _Rank:
        idle = self._idle.get(worker, _IdleWorker())
        has_failed_job = retry is not None and self._failed_by.get(retry) == worker
        return _Rank(has_failed_job, self._failed_at.get(worker, 0), idle.jobs, idle.age)

    def stop_waiting(self) -> None:
        """Note that the worker has nothing to ask for, or that it has asked."""
        self.turn_at = None
        self._waiting_since = None
