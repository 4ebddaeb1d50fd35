"""Tells which of several jobs with one idempotency key counts. No I/O or clocks.

A keyed job names the last frame that its sender had searched for the key. The job is a *repeat* if the same user stored
the same key for the same queue between that frame and the job, within the key's lifetime. Senders and workers apply
this one rule to the room's order, so they agree.
"""

from collections import OrderedDict
from collections.abc import Callable
from typing import NamedTuple

from unibus.client.messages import Message, Receipt, frame_of, searched_through, submitted_to
from unibus.crypto.nkeys import DeviceId

KEY_LIFETIME = 3600.0  # seconds
MAX_KEYS = 50_000  # per room and queue; the oldest are forgotten first
_MAX_JOBS_PER_KEY = 100


class KeyedJob(NamedTuple):
    """A job with a key. `stored_at` is in Unix seconds by the node's clock."""

    receipt: Receipt
    user: str
    device: DeviceId
    stored_at: float
    searched: int | None

    @classmethod
    def of(cls, message: Message) -> KeyedJob:
        frame = frame_of(message)
        stored_at = frame.checkpoint.stored_at / 1_000_000
        receipt = Receipt(*message.position, frame.id)
        return cls(receipt, message.sender_id, frame.envelope.device, stored_at, searched_through(message))

    def repeats(self, other: KeyedJob) -> bool:
        if self.searched is None:
            return False
        is_in_gap = self.searched < other.receipt.sequence and other.receipt < self.receipt
        return is_in_gap and self.stored_at - other.stored_at <= KEY_LIFETIME


IsVoid = Callable[[KeyedJob], bool]
"""Returns whether a job is deleted, or its device revoked."""


class KeyIndex:
    """One queue's keyed jobs. If it is given every message after the frame `after`, it knows all jobs since then."""

    def __init__(self, queue: str, after: int = 0) -> None:
        self.after = after
        self._queue = queue
        self._jobs = OrderedDict[tuple[str, str], list[KeyedJob]]()  # by user and key

    @property
    def is_full(self) -> bool:
        return len(self._jobs) >= MAX_KEYS

    def add(self, message: Message) -> None:
        if (key := message.idempotency_key) is None or submitted_to(message) != self._queue:
            return
        job = KeyedJob.of(message)
        jobs = self._jobs.setdefault((job.user, key), [])
        if job not in jobs:
            jobs.append(job)
            del jobs[:-_MAX_JOBS_PER_KEY]
        self._jobs.move_to_end((job.user, key))
        if len(self._jobs) > MAX_KEYS:
            _, forgotten = self._jobs.popitem(last=False)
            self.after = max(self.after, forgotten[-1].receipt.sequence)

    def forget(self, user: str, key: str) -> None:
        self._jobs.pop((user, key), None)

    def find(self, user: str, key: str, receipt: Receipt) -> KeyedJob | None:
        return next((job for job in self._jobs.get((user, key), ()) if job.receipt.id == receipt.id), None)

    def find_original(self, key: str, job: KeyedJob, is_void: IsVoid) -> KeyedJob | None:
        """Return the job that `job` repeats, or None if `job` counts."""
        earlier = (other for other in self._jobs.get((job.user, key), ()) if job.repeats(other) and not is_void(other))
        return min(earlier, default=None)
