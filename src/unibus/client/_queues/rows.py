"""Works out which queues a room has, from what each worker says about itself. No I/O.

Each distinct list of workers under a queue's name is a *row* with a state of its own. Only the listed users' events
count in a row, and only a user's own events and the declarations that bind the user say which list that user follows.
So a hostile member can add rows, but can neither change nor hide the row of a worker who does not list that member.
"""

from collections import defaultdict
from collections.abc import Iterable, Set
from dataclasses import dataclass
from typing import NamedTuple

from unibus.client._queues.events import ClaimedJob, Place, QueueEvent, Release, Retry, Snapshot, Update
from unibus.client._queues.log import QueueLog, unix_stored_at
from unibus.client._queues.state import MAX_RETRY_DELAY, QueueState
from unibus.client._queues.trust import keep_list
from unibus.client.messages import START, Message, Position
from unibus.crypto.nkeys import DeviceId
from unibus.model.directory.state import DirectoryState
from unibus.model.room.queues import queue_digest
from unibus.model.room.state import RoomState

MAX_QUEUES = 100
"""How many queues of each member are shown, because a member can invent any number."""


class RowKey(NamedTuple):
    queue: str
    workers: tuple[str, ...]


class Checkpoint(NamedTuple):
    position: Position
    snapshot: Snapshot
    stored_at: float = 0.0


NO_CHECKPOINT = Checkpoint(START, Snapshot())
"""Stands in for the checkpoints that retention or a revocation has taken, so that the remaining claims are replayed."""


@dataclass(slots=True)
class WorkerRecord:
    """What one user has said about one queue: their list of workers, and their latest valid checkpoint."""

    workers: tuple[str, ...]
    checkpoint: Checkpoint | None = None

    def update(self, message: Message, event: Update | Snapshot, directory: DirectoryState) -> None:
        """Apply the user's next event."""
        if not message.device_revoked:  # a thief could have listed an accomplice, whose claims would then count
            self._update_workers(message, event, directory)
        if isinstance(event, Snapshot) and event.through < message.position:
            places = {"cursor": min(event.cursor, message.position), "start": min(event.start, message.position)}
            marks = tuple(mark for mark in event.marks or () if mark.through < message.position)
            devices = (*event.devices, message.device_id)
            snapshot = event.model_copy(update={"devices": devices, "marks": marks, **places})
            if all(directory.active_user_of(DeviceId(device)) for device in snapshot.devices):
                self.checkpoint = Checkpoint(message.position, snapshot, unix_stored_at(message))
        elif isinstance(event, Update) and (event.claim or event.done) and self.checkpoint is None:
            self.checkpoint = NO_CHECKPOINT

    def _update_workers(self, message: Message, event: Update | Snapshot, directory: DirectoryState) -> None:
        if isinstance(event.workers, list):
            handles = {handle for handle in event.workers if isinstance(handle, str) and directory.owner_of(handle)}
            self.workers = tuple(sorted({message.handle, *handles}))
        elif isinstance(event, Snapshot):  # without a list, the devices show whom a worker trusts
            devices = directory.devices.keys() & map(DeviceId, event.devices)
            handles = {directory.handle_of(directory.user_of(device)) for device in devices}
            self.workers = tuple(sorted({*self.workers, *handles}))


class Roster:
    """Who has worked on which queue.

    Attributes:
        handles: For every queue's name, the users who have worked on it.
        omitted: The users who have further queues without a record.
        devices: The nkeys of the devices that the records trust. Revoking any of them invalidates the roster.
    """

    def __init__(self) -> None:
        self.handles = defaultdict[str, set[str]](set)
        self.omitted: set[str] = set()
        self.devices: set[str] = set()
        self._records = defaultdict[str, dict[str, WorkerRecord]](dict)  # by handle and queue
        self._releasers = defaultdict[str, set[str]](set)  # by queue, the users who have released delayed jobs

    def add(self, queue: str, message: Message, event: QueueEvent, directory: DirectoryState, *, limit: bool) -> None:
        """Note a worker's event. With `limit`, keep records of only the sender's first `MAX_QUEUES` queues."""
        self.handles[queue].add(message.handle)
        if isinstance(event, Release):
            self._releasers[queue].add(message.handle)
        if not isinstance(event, Update | Snapshot):  # other events name no list of workers
            return
        records = self._records[message.handle]
        if limit and queue not in records and len(records) >= MAX_QUEUES:
            self.omitted.add(message.handle)
            return
        if not message.device_revoked:
            self.devices.add(message.device_id)
        record = records.setdefault(queue, WorkerRecord((message.handle,)))
        # A checkpoint without marks would make the released jobs look pending again.
        is_outdated = isinstance(event, Snapshot) and event.marks is None and self._releasers[queue] & {*record.workers}
        if not is_outdated:
            record.update(message, event, directory)

    def list_rows(self, room: RoomState) -> dict[RowKey, set[str]]:
        """Return each row, with the users who follow its list."""
        rows = defaultdict[RowKey, set[str]](set)
        for handle, records in self._records.items():
            for queue, record in records.items():
                # A replaced worker's last events name an old list, whose row would fill with waiting jobs.
                declarations = room.declarations.get(queue_digest(room.id, queue), ())
                was_declared = any(handle in declaration.listed.trusted for declaration in declarations)
                binding = keep_list(declarations, set(record.workers)).binding if was_declared else None
                workers = tuple(sorted(binding.listed.trusted)) if binding else record.workers
                rows[RowKey(queue, workers)].add(handle)
        return rows

    def find_checkpoint(self, key: RowKey) -> Checkpoint | None:
        """Return what a new worker with this list would load, or None if the queue would count as new."""
        records = (self._records[handle].get(key.queue) for handle in self.handles[key.queue].intersection(key.workers))
        checkpoints = [record.checkpoint for record in records if record and record.checkpoint]
        return max(checkpoints, key=lambda checkpoint: checkpoint.position, default=None)


class QuietLog(QueueLog):
    """A `QueueLog` without the warning that is meant for a worker's operator."""

    def _report_revoked(self, message: Message) -> None:
        pass


class RetryTimes:
    """When jobs were retried, which no checkpoint says. Times are Unix seconds."""

    def __init__(self) -> None:
        self._times: dict[tuple[str, str], dict[str, float]] = {}  # by queue and job id, and then by user id

    def add(self, queue: str, message: Message, retry: Retry) -> None:
        if not message.device_revoked:
            for job_id in (*retry.jobs, *dict(retry.evicted), *(ref[0] for ref in retry.evicted_delayed)):
                self._times.setdefault((queue, job_id), {})[message.sender_id] = unix_stored_at(message)

    def find(self, log: QueueLog, job: ClaimedJob) -> float | None:
        """Return the time of the last retry by someone who may retry the job."""
        times = self._times.get((log.name, job.id), {})
        return max((at for user, at in times.items() if log.restriction_of(user) in {None, job.sender}), default=None)

    def keep_only(self, job_ids: Set[str]) -> None:
        self._times = {(queue, job_id): times for (queue, job_id), times in self._times.items() if job_id in job_ids}


class JobChange(NamedTuple):
    """Where and when a job got its revision. For a job that was loaded from a checkpoint, both are upper bounds."""

    revision: int
    position: Place
    stored_at: float


class Row:
    """The state of one queue as the workers of `log` see it.

    Attributes:
        changes: By job id, the last claim, renewal or failure.
        postponed_until: By job id, the Unix time at which a long wait ends that the job's handler has asked for.
    """

    def __init__(self, log: QueueLog) -> None:
        self.log = log
        self.state = QueueState(Snapshot(), 0)
        self.changes: dict[str, JobChange] = {}
        self.postponed_until: dict[str, float] = {}
        self._loaded: Checkpoint | None = None

    @property
    def claimed(self) -> dict[str, ClaimedJob]:
        return self.state.active | self.state.failed | self.state.evicted

    def load(self, checkpoint: Checkpoint, *, find_evicted: bool) -> None:
        """Continue from the workers' latest checkpoint. With `find_evicted`, replay all events if it omits failures."""
        snapshot = checkpoint.snapshot
        if snapshot.has_evicted and find_evicted:
            if self._loaded is not None:
                return
            snapshot = snapshot.rewind()
        if checkpoint is not self._loaded:
            self.state = QueueState(snapshot, 0, keep_evicted=True)
            self._loaded = checkpoint
            self._record_changes(self.claimed, checkpoint.stored_at)

    def apply(self, message: Message, *, is_member_event: bool) -> None:
        """Advance past an event of the queue. A stranger's claims are not even parsed, since there may be hundreds."""
        if message.position <= self.state.through:
            return
        if is_member_event or message.handle in self.log.workers:
            event = self.log.apply(self.state, message)
            self.state.cursor = min(self.state.cursor, message.position)  # a forged purge must not hide later jobs
            if isinstance(event, Update):
                failed = (failure.id for failure in event.failed)
                job_ids = [*failed, *event.renew, *dict(event.reclaim), *dict(event.claim)]
                self._record_changes(job_ids, unix_stored_at(message))
            elif isinstance(event, Release):
                self._record_changes((failure.id for failure in event.reject), unix_stored_at(message))
        else:
            self.state.through = message.position

    def _record_changes(self, job_ids: Iterable[str], stored_at: float) -> None:
        state = self.state
        for job_id in job_ids:
            job = state.active.get(job_id) or state.failed.get(job_id) or state.evicted.get(job_id)
            known = self.changes.get(job_id)
            if job is not None and (known is None or known.revision != job.revision):
                self.changes[job_id] = JobChange(job.revision, state.through, stored_at)
                if not job.worker and job.wait > MAX_RETRY_DELAY:  # no backoff is that long
                    self.postponed_until[job_id] = stored_at + job.wait

    def forget_finished(self) -> None:
        self.changes = {job_id: self.changes[job_id] for job_id in self.claimed.keys() & self.changes.keys()}
        self.postponed_until = {
            job_id: at for job_id, at in self.postponed_until.items() if job_id in self.state.active
        }

    def has_lease_expired(self, job: ClaimedJob, now: float) -> bool:
        """Return whether a job's worker has not renewed its lease by the Unix time `now`."""
        return bool(job.worker and job.wait) and self.changes[job.id].stored_at + job.wait < now
