"""Follows all queues of a room, for `unibus queue list`, `unibus queue watch` and the web interface.

What this reader shows must never decide what a worker runs, or which result a submitter trusts: any member can add a
row, and can claim to be the worker of a queue that has none.
"""

import time
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import aclosing
from copy import deepcopy
from dataclasses import dataclass, field
from functools import partial
from heapq import merge
from operator import attrgetter

from unibus.client._bots.policy import AllowList
from unibus.client._context import ClientContext
from unibus.client._queues.events import ClaimedJob, MemberEvent, Place, Purge, Retry, parse_event
from unibus.client._queues.job import Job, describe_claimed
from unibus.client._queues.job_index import EVERY_QUEUE, REPLIES, IndexedJob, JobIndex
from unibus.client._queues.queue import apply_requested_purges
from unibus.client._queues.rows import MAX_QUEUES, QuietLog, RetryTimes, Roster, Row, RowKey
from unibus.client._queues.state import QueueState
from unibus.client._queues.trust import follow_declarations
from unibus.client._reading.cursor import RewindRange
from unibus.client._room_session import RoomSession
from unibus.client.messages import (
    START,
    Bookmark,
    Message,
    MessageRoom,
    Position,
    RejectedFrame,
    due_of,
    durable_bookmark_after,
    frame_of,
    log_rejection,
    queue_of,
)
from unibus.errors import BusRestoredError, ForbiddenError
from unibus.model.names import HANDLE
from unibus.model.room.queues import queue_digest

DEFAULT_LATE = 900  # seconds after which an unfinished job counts as late
_WINDOW_BYTES = 256 * 2**20


@dataclass(slots=True)
class QueueSummary:
    """One queue, as one list of workers sees it.

    Attributes:
        workers: The listed workers, or none if the queue has never had a worker.
        unclaimed: The jobs that no worker has claimed, as several lists in the room's order.
        active: The jobs that are running or between two attempts.
        expired: The ids of the active jobs whose lease has expired. These jobs wait for another worker.
        retried_at: By id, when each retried job was last retried, in Unix seconds.
        through: The last event that was applied.
        delayed: The jobs that are not due yet. They count neither as waiting nor as late.
        loses_delayed: Whether retention has removed delayed jobs, or will remove some before they are due.
        oldest_at: When the oldest waiting or running job was stored, due or retried, in Unix seconds.
        authors: The users who have caused the row: those who follow its list, or else the senders of its jobs.
        is_abandoned: Whether the users who followed this list can no longer write in the room.
    """

    queue: str
    workers: tuple[str, ...]
    unclaimed: list[Sequence[IndexedJob]]
    active: list[ClaimedJob] = field(default_factory=list)
    failed: list[ClaimedJob] = field(default_factory=list)
    expired: set[str] = field(default_factory=set)
    retried_at: dict[str, float] = field(default_factory=dict)
    through: Place = START
    delayed: list[IndexedJob] = field(default_factory=list)
    loses_delayed: bool = False
    oldest_at: float | None = None
    authors: set[str] = field(default_factory=set)
    is_abandoned: bool = False

    @property
    def key(self) -> str:
        """Identifies the row. It includes the workers, so that a forged row cannot pass for the real one."""
        return " ".join([self.queue, *self.workers])

    @property
    def counts(self) -> dict[str, int]:
        """The number of jobs in each state, apart from "done"."""
        running = sum(1 for job in self.active if job.worker and job.wait)  # a revoked device's lease has no length
        running -= len(self.expired)
        waiting = sum(map(len, self.unclaimed)) + len(self.active) - running
        return {"waiting": waiting, "running": running, "failed": len(self.failed)}

    @property
    def age(self) -> float | None:
        """The seconds since `oldest_at`."""
        return None if self.oldest_at is None else max(0.0, time.time() - self.oldest_at)

    def iter_places(self) -> Iterator[Place]:
        """Yield where the jobs are: first the few that a worker holds, then the failed, waiting and delayed ones."""
        yield from (job.place for job in self.active if job.worker)
        yield from sorted(job.place for job in self.failed)
        yield from (job.place for job in self.active if not job.worker)
        yield from (job.position for job in merge(*self.unclaimed))
        yield from (job.position for job in sorted(self.delayed, key=attrgetter("due")))


class QueueOverview:
    """Reads a room's queues. Call `refresh`, then `summarize`, as often as needed.

    Args:
        context: The client's shared components.
        session: The room's session.
        room: The room that the messages belong to.
        queues: Follow only the queues with these names. By default, follow all.
        trusted: Also follow each queue as this list of workers sees it, for `summarize_trusted`. An empty list
            stands for the workers whom this user trusts by default.
        max_frames: Begin this many frames before the room's end. By default, read the whole room.

    Attributes:
        roster: Who has worked on which queue.
        searched_since: If `max_frames` has left older frames unread, when the first frame read was stored.
    """

    def __init__(
        self,
        context: ClientContext,
        session: RoomSession,
        room: MessageRoom,
        *,
        queues: Collection[str] = (),
        trusted: Collection[str] | None = None,
        max_frames: int | None = None,
    ) -> None:
        self._context = context
        self._session = session
        self._room = room
        self._queues = frozenset(queues)
        self._trusted = None if trusted is None else frozenset(trusted)
        self._max_frames = max_frames
        self._log = QuietLog(context, session, room, "", set())
        self._last_rejected = 0
        self._reset()

    def _reset(self) -> None:
        self.roster = Roster()
        self._rows: dict[RowKey, Row] = {}
        self._last_events: dict[str, Position] = {}  # by queue
        self._rewind()

    def _rewind(self) -> None:
        self.searched_since: float | None = None
        self._jobs = JobIndex()
        self._retries = RetryTimes()
        self._is_pruned = False
        self._bookmark: Bookmark | None = None
        self._window_start: Place = START
        self._oldest_stored = START
        self._deletion_count = 0

    async def refresh(self) -> None:
        """Read up to the room's end. After an error, the next call continues where this one stopped."""
        # 1. Note the new jobs, and what the workers say about themselves.
        if self._log.any_revoked(self.roster.devices.union(*(row.state.devices for row in self._rows.values()))):
            self._reset()
        try:
            await self._scan()
        except BusRestoredError:
            self._reset()
            await self._scan()
        if self._is_pruned and self._list_rows().keys() - self._rows.keys():
            self._rewind()  # a new queue can begin with jobs that all other queues have finished
            await self._scan()

        # 2. Bring each row from its latest checkpoint to the same end.
        self._load_rows()
        await self._replay()

        # 3. Forget the jobs that are finished or gone.
        self._prune()
        await self._remove_gone_jobs()

    async def _scan(self) -> None:
        start: Bookmark | RewindRange = self._bookmark or Bookmark(START)
        if self._bookmark is None and self._max_frames:
            start = RewindRange(None, self._max_frames, _WINDOW_BYTES, None)
        async with aclosing(self._log.read(start, on_rejected=self._on_rejected)) as frames:
            async for opening, messages in frames:
                if opening and opening.after and isinstance(start, RewindRange):
                    self._window_start = (opening.after + 1, -1)
                message = None
                for message in messages:
                    self._note(message)
                if message is not None:
                    self._bookmark = durable_bookmark_after(message)
                    if self._window_start != START and self.searched_since is None:
                        self.searched_since = frame_of(message).checkpoint.stored_at / 1_000_000

    def _on_rejected(self, rejection: RejectedFrame) -> None:
        is_restore = isinstance(rejection.error, BusRestoredError)
        is_rollback = is_restore and "discontinuity" not in rejection.error.extra
        # Whatever follows the room's last message is reported again at each read.
        if rejection.sequence <= self._last_rejected and not is_rollback:
            return
        self._last_rejected = rejection.sequence
        if is_restore:
            raise rejection.error
        log_rejection(rejection)

    def _note(self, message: Message) -> None:
        queue = queue_of(message)
        if queue is None or due_of(message):
            self._jobs.add(message)
        elif self._is_followed(queue) and (event := parse_event(message)) is not None:
            self._last_events[queue] = message.position
            if isinstance(event, Retry):
                self._retries.add(queue, message, event)
            elif isinstance(event, Purge) and self._is_purge_of_unserved(queue, message):
                self._jobs.purge(queue, event)
            elif not isinstance(event, MemberEvent):
                limit = not self._queues and message.handle not in self._find_trusted(queue)
                self.roster.add(queue, message, event, self._context.directory, limit=limit)

    def _is_purge_of_unserved(self, queue: str, message: Message) -> bool:
        is_from_owner = self._log.restriction_of(message.sender_id) is None and not message.device_revoked
        return is_from_owner and queue not in self.roster.handles

    def _is_followed(self, queue: str) -> bool:
        return queue in self._queues if self._queues else bool(HANDLE.fullmatch(queue))

    def _find_trusted(self, queue: str) -> tuple[str, ...]:
        if self._trusted is None:
            return ()
        declarations = self._session.log.state.declarations.get(queue_digest(self._session.log.id, queue), ())
        workers = self._trusted or follow_declarations(declarations, self._log.handle, queue, AllowList(None)).workers
        return tuple(sorted(workers))

    def _list_rows(self) -> dict[RowKey, set[str]]:
        """Return the rows that have a state, each with the users who follow its list."""
        rows = self.roster.list_rows(self._session.log.state)
        if self._trusted is not None:
            rows = {RowKey(queue, self._find_trusted(queue)): set() for queue in self.roster.handles} | rows
        return {key: followers for key, followers in rows.items() if self.roster.find_checkpoint(key)}

    def _load_rows(self) -> None:
        rows = {}
        for key in self._list_rows():
            row = self._rows.get(key)
            if row is None:
                row = Row(QuietLog(self._context, self._session, self._room, key.queue, set(key.workers)))
            if checkpoint := self.roster.find_checkpoint(key):
                row.load(checkpoint, find_evicted=self._window_start == START)
            rows[key] = row
        self._rows = rows

    async def _replay(self) -> None:
        behind = defaultdict[str, list[Row]](list)
        for key, row in self._rows.items():
            if row.state.through < self._last_events[key.queue]:
                behind[key.queue].append(row)
        if not behind:
            return
        start = max(self._window_start, min(row.state.through for rows in behind.values() for row in rows))
        end = max(self._last_events[queue] for queue in behind)
        async with aclosing(self._log.read(Bookmark(Position(*start)), on_rejected=lambda _: None)) as frames:
            async for _, messages in frames:
                for message in messages:
                    if message.position > end:
                        return
                    if rows := behind.get(queue_of(message) or ""):
                        is_member_event = isinstance(parse_event(message), MemberEvent)
                        for row in rows:
                            row.apply(message, is_member_event=is_member_event)

    def _prune(self) -> None:
        end: Place = self._bookmark.position if self._bookmark else START
        cursors = {group: end for group in self._jobs.groups if not self._is_followed(group)}
        if not self._rows and not self._queues:
            cursors[EVERY_QUEUE] = START  # the first worker will run these messages
        for key, row in self._rows.items():
            row.forget_finished()
            for group in (key.queue, EVERY_QUEUE, REPLIES):
                cursors[group] = min(cursors.get(group, end), row.state.waiting_after)
        claimed = [job for row in self._rows.values() for job in row.claimed.values()]
        places = {job.place for job in claimed}
        self._jobs.prune(cursors, places)
        for queue in self._jobs.delayed:
            states = [row.state for key, row in self._rows.items() if key.queue == queue]
            if states or not self._is_followed(queue):
                self._jobs.prune_delayed(queue, partial(_is_unfinished, states, places))
        self._retries.keep_only({job.id for job in claimed})
        self._is_pruned = True

    async def _remove_gone_jobs(self) -> None:
        room = self._session.log.state
        if room.deletions.count != self._deletion_count:
            self._deletion_count = room.deletions.count
            self._jobs.remove(lambda job: room.deletions.hides(job.sender_id, job.id))
        has_delayed = any(self._jobs.delayed.values()) or any(row.state.first_delayed for row in self._rows.values())
        if room.retentions and (self._window_start != START or has_delayed or any(self._jobs.groups.values())):
            async with aclosing(self._log.read_after(START)) as messages:
                oldest = await anext(messages, None)
            if oldest is None:
                self._jobs = JobIndex()
            elif oldest.position != self._oldest_stored:
                self._oldest_stored = oldest.position
                self._jobs.remove(lambda job: job.position < self._oldest_stored)

    def find_first(self, places: Iterable[Place]) -> IndexedJob | None:
        """Return the oldest of a summary's jobs at these places."""
        return min(filter(None, map(self._jobs.find, places)), default=None)

    async def select_expired(self, jobs: Mapping[str, IndexedJob]) -> set[str]:
        """Return the keys of the jobs that retention has removed. A job that someone has deleted does not count."""
        if not (jobs and self._session.log.state.retentions):
            return set()
        async with aclosing(self._log.read_after(START)) as messages:
            oldest = await anext(messages, None)
        deletions = self._session.log.state.deletions
        return {
            key
            for key, job in jobs.items()
            if (oldest is None or job.position < oldest.position) and not deletions.hides(job.sender_id, job.id)
        }

    def summarize(self) -> tuple[list[QueueSummary], set[str]]:
        """Return the queues in the order of their names, and the users who have more queues than are shown."""
        followers = {key: handles for key, handles in self._list_rows().items() if handles and key in self._rows}
        served = {key for key, handles in followers.items() if any(map(self._log.may_write, handles))}
        served_names = {key.queue for key in served}
        summaries = [
            self._summarize_row(key, is_abandoned=key not in served)
            for key in followers
            if key in served or key.queue not in served_names  # otherwise another user has replaced these workers
        ]

        for summary in summaries:
            summary.authors = followers[RowKey(summary.queue, summary.workers)]

        omitted_workers = set(filter(self._log.may_write, self.roster.omitted))
        omitted = set(omitted_workers)
        counts = Counter[str]()
        names = {key.queue for key in followers}
        for queue in self._jobs.groups | self._jobs.delayed:
            jobs = self._jobs.groups.get(queue, [])
            delayed = self._jobs.delayed.get(queue, [])
            if not (jobs or delayed) or queue in names or not self._is_followed(queue):
                continue
            if omitted_workers.intersection(self.roster.handles.get(queue, ())):
                continue  # the queue has a worker, whose events were not applied
            senders = {job.sender_id for job in jobs + delayed}
            counts.update(senders)
            if self._queues or any(counts[sender] <= MAX_QUEUES for sender in senders):
                authors = set(map(self._context.directory.handle_of, senders))
                summary = QueueSummary(
                    queue, (), [jobs], oldest_at=jobs[0].stored_at if jobs else None, authors=authors
                )
                self._add_delayed(summary, delayed)
                summaries.append(summary)
            else:
                omitted.update(filter(self._log.may_write, map(self._context.directory.handle_of, senders)))
        return sorted(summaries, key=lambda summary: (summary.queue, summary.workers)), omitted

    def summarize_messages(self) -> QueueSummary | None:
        """Return the plain messages that wait for the room's first worker, as a queue with the name `EVERY_QUEUE`.

        The result is None if no message waits, or once any queue has had a worker, whose row then counts them.
        """
        jobs = self._jobs.list_after(EVERY_QUEUE, START)
        if self._rows or not jobs:
            return None
        senders = {job.sender_id for job in jobs}
        authors = set(map(self._context.directory.handle_of, senders))
        return QueueSummary(EVERY_QUEUE, (), [jobs], oldest_at=jobs[0].stored_at, authors=authors)

    def _summarize_row(self, key: RowKey, *, is_abandoned: bool = False) -> QueueSummary:
        row = self._rows[key]
        state = row.state
        groups = [key.queue, EVERY_QUEUE]
        if state.requested_purges:
            state = deepcopy(state)
            if is_abandoned:
                groups = [key.queue]  # a retired machine's queue must not collect the fleet's later commands
                for job in state.active.values():
                    job.worker = ""  # nobody will finish the job, so the purge may drop it
            apply_requested_purges(state)
        unclaimed = [self._jobs.list_after(group, state.waiting_after) for group in groups]
        summary = QueueSummary(key.queue, key.workers, unclaimed, through=state.through, is_abandoned=is_abandoned)
        for job in row.claimed.values():
            if (retried_at := self._retries.find(row.log, job)) is not None:
                summary.retried_at[job.id] = retried_at
        times = [jobs[0].stored_at for jobs in unclaimed if jobs]
        for job in state.active.values():
            if (stored_at := self._find_stored_at(job)) is not None:
                summary.active.append(job)
                ready_at = summary.retried_at.get(job.id, max(stored_at, job.due / 1000))
                times.append(max(ready_at, row.postponed_until.get(job.id, 0)))
        summary.expired = {job.id for job in summary.active if row.has_lease_expired(job, time.time())}
        failed = (state.evicted | state.failed).values()
        summary.failed = [job for job in failed if self._find_stored_at(job) is not None]
        summary.oldest_at = min(times, default=None)
        delayed = self._jobs.delayed.get(key.queue, [])
        self._add_delayed(summary, [job for job in delayed if state.is_pending(job.position, job.due)])
        summary.loses_delayed |= row.log.has_lost_delayed(state, self._oldest_stored)
        return summary

    def _add_delayed(self, summary: QueueSummary, pending: list[IndexedJob]) -> None:
        """Add the delayed jobs that no worker has released. Those that are due count as waiting."""
        now = time.time()
        summary.delayed = [job for job in pending if job.due / 1000 > now]
        if due := [job for job in pending if job.due / 1000 <= now]:
            summary.unclaimed.append(due)
            summary.oldest_at = min(summary.oldest_at or now, *(job.ready_at for job in due))
        if max_age := self._session.log.state.retention.seconds:
            summary.loses_delayed = any(job.stored_at + max_age < job.ready_at for job in summary.delayed)

    def _find_stored_at(self, job: ClaimedJob) -> float | None:
        """Return when a job was stored at the latest, or None if it was deleted or has expired."""
        if self._oldest_stored <= job.place < self._window_start:
            return None if self._session.log.state.deletions.hides(job.sender, job.id) else self.searched_since
        indexed = self._jobs.find(job.place)
        return None if indexed is None else indexed.stored_at

    def summarize_trusted(self, queue: str) -> QueueSummary | None:
        """Return a queue as `Queue.jobs` lists it for the `trusted` workers, or None if none has worked on it."""
        key = RowKey(queue, self._find_trusted(queue))
        if key not in self._rows:
            return None
        summary = self._summarize_row(key)
        # `Queue.jobs` also lists the replies of other users, although a worker skips those by default.
        replies = self._jobs.list_after(REPLIES, self._rows[key].state.waiting_after)
        handle_of = self._context.directory.handle_of
        purged = max((purge.waiting for purge in self._rows[key].state.requested_purges), default=START)
        trusted = set(key.workers)
        summary.unclaimed.append(
            [reply for reply in replies if reply.position > purged and handle_of(reply.sender_id) not in trusted]
        )
        return summary

    async def fetch_jobs(self, summary: QueueSummary, places: Iterable[Place] | None = None) -> list[Job]:
        """Return a queue's jobs at some of the places from `summary.iter_places`, or by default at all of them."""
        failed = {job.place: job for job in summary.failed}
        claimed = failed | {job.place: job for job in summary.active}
        jobs: dict[Place, Job | None] = dict.fromkeys(summary.iter_places() if places is None else places)
        async with aclosing(self._log.read_frames(sequence for sequence, _ in jobs)) as messages:
            async for message in messages:
                if message.position not in jobs:
                    continue
                if (job := claimed.get(message.position)) is not None:
                    jobs[message.position] = describe_claimed(
                        message, job, has_failed=message.position in failed, has_expired=job.id in summary.expired
                    )
                else:
                    jobs[message.position] = Job(message, "waiting")
        return [job for job in jobs.values() if job is not None]

    async def purge_failed(self, summary: QueueSummary, through: Place) -> None:
        """Drop the jobs that had failed by the `through` of an earlier summary. Jobs that have failed since stay.

        Raises:
            ForbiddenError: This identity is neither one of the row's workers nor an owner of the room.
        """
        if not summary.failed:
            return
        row = self._rows[RowKey(summary.queue, summary.workers)]
        if row.log.restriction_of(self._context.user) is not None:
            raise ForbiddenError(f"only a worker or a room owner can purge queue {summary.queue!r}")
        seen = {job.id: job.place for job in summary.failed if row.changes[job.id].position <= through}
        last = max(seen.values(), default=START)
        keep = tuple(job.id for job in (*summary.active, *summary.failed) if job.id not in seen and job.place <= last)
        await row.log.send(Purge(failed=last, keep=keep), row.log.require_history(row.state))


def _is_unfinished(states: list[QueueState], claimed: set[Place], job: IndexedJob) -> bool:
    return job.position in claimed or any(state.is_pending(job.position, job.due) for state in states)
