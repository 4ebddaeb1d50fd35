"""Reads and writes one queue's events in its room, and decides whose events count."""

import asyncio
import logging
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Set
from contextlib import aclosing, suppress
from datetime import datetime
from functools import partial

from unibus.client._bots.policy import AllowList
from unibus.client._context import ClientContext
from unibus.client._queues.events import (
    LAST_PLACE,
    ClaimedJob,
    FirstDelayed,
    MemberEvent,
    Place,
    Purge,
    QueueEvent,
    Release,
    Retry,
    Snapshot,
    Update,
    encode_event,
    parse_event,
)
from unibus.client._queues.job import format_job_id
from unibus.client._queues.search import CheckpointSearch, StoredCheckpoint
from unibus.client._queues.state import QueueState
from unibus.client._queues.trust import Trust, follow_declarations, keep_list
from unibus.client._reading.cursor import RewindRange
from unibus.client._reading.reader import Batch, RoomReader
from unibus.client._room_session import RoomSession
from unibus.client._sending.outbox import Precondition
from unibus.client.messages import (
    START,
    Bookmark,
    Message,
    MessageRoom,
    Position,
    Receipt,
    RejectedFrame,
    due_of,
    frame_of,
    from_unix_ms,
    is_for_queue,
    log_rejection,
    queue_of,
)
from unibus.crypto.nkeys import DeviceId
from unibus.errors import BusRestoredError, InvalidInputError, NotFoundError, UnlistedWorkersError
from unibus.model.names import HANDLE
from unibus.model.numbering import MAX_NUMBER
from unibus.model.room.queues import Declaration, queue_digest

CHECKPOINT_FRAMES = 64
"""The least number of frames between two checkpoints."""
MAX_FIRST_JOB_AGE = 3600.0  # seconds
_FRAME_BYTES = 16 * 1024  # a generous estimate
_GROWTH = 4
_MAX_NAMED_STRANGERS = 3  # in the log, or a fleet that shares a queue's name would write a line for each machine
_MAX_NEIGHBOURS = 1000  # a member can invent any number of queues
_MAX_SKIPPED_FRAMES = 1000  # reading past this many costs about as much as opening another delivery

log = logging.getLogger("unibus.client")


class QueueLog:
    """A queue's view of its room.

    Attributes:
        explicit_workers: The handles whose events are trusted, or None to follow the queue's declarations.
        allowed: Only the room owners whom this list permits can make a worker trust further users.
        ignores_declarations: Set for a bot, which anyone can invite to a room of their own.
        neighbours: The room's other queues, each as its name and the handle of a user who works on it.
    """

    def __init__(
        self, context: ClientContext, session: RoomSession, room: MessageRoom, name: str, workers: Set[str] | None
    ) -> None:
        self.context = context
        self.session = session
        self.name = name
        self.handle = context.directory.handle_of(context.user)
        self.digest = queue_digest(session.log.id, name)
        self.explicit_workers = workers
        self.allowed = AllowList(None)
        self.ignores_declarations = False
        self._trust: tuple[tuple[Declaration, ...], AllowList, Trust] | None = None
        self._untrusted: set[str] = set()
        self.neighbours: set[tuple[str, str]] = set()
        self._reported_strangers: set[str] = set()
        self._reported_devices: set[str] = set()
        self._reported_expiry: tuple[int, int] | None = None
        self._room = room

    @property
    def declarations(self) -> tuple[Declaration, ...]:
        return () if self.ignores_declarations else self.session.log.state.declarations.get(self.digest, ())

    @property
    def trust(self) -> Trust:
        """Never outdated: a new worker's first frame is delivered only after the record that declares the worker."""
        declarations = self.declarations
        if self._trust is None or self._trust[0] is not declarations or self._trust[1] is not self.allowed:
            if self.explicit_workers is None:
                trust = follow_declarations(declarations, self.handle, self.name, self.allowed)
            else:
                trust = keep_list(declarations, self.explicit_workers)
            self._trust = (declarations, self.allowed, trust)
        return self._trust[2]

    @property
    def workers(self) -> Set[str]:
        """The handles whose events count."""
        return self.trust.workers

    @property
    def may_work(self) -> bool:
        return self.trust.permits_work(self.handle)

    @property
    def is_ordered(self) -> bool:
        """A bot trusts no declaration, but must not work on a queue that its own user runs in order."""
        if not self.ignores_declarations:
            return self.trust.is_ordered
        declarations = self.session.log.state.declarations.get(self.digest)
        return bool(declarations and declarations[-1].listed.ordered and self.handle in declarations[-1].listed.workers)

    @property
    def strangers(self) -> set[str]:
        """The other members who were seen working on a queue of this name."""
        return self._untrusted.difference(self.workers)

    def encode(self, event: QueueEvent) -> bytes:
        if isinstance(event, Update | Snapshot):  # updates too, because retention can remove every checkpoint
            event = event.model_copy(update={"workers": sorted(self.workers)})
        return encode_event(self.name, event)

    async def send(self, event: QueueEvent, precondition: Precondition | None = None) -> Receipt:
        """Store an event. An event that names positions needs the `precondition` from `require_history`."""
        outbox = self.session.queue_outbox
        data = self.encode(event)
        future = outbox.enqueue(data) if precondition is None else outbox.enqueue_if(data, precondition)
        try:
            return await future
        finally:
            future.withdraw()

    def require_history(self, state: QueueState) -> Precondition:
        """Return the precondition that the bus has all messages that `state` has applied.

        After a restore, an event that was planned on the lost messages would move the cursor past restored jobs.
        """
        return Precondition(partial(self._check_history, state))

    async def _check_history(self, state: QueueState) -> None:
        frame = state.last_frame
        if not frame.sequence:
            return
        rejections: list[RejectedFrame] = []
        start = Bookmark(Position(frame.sequence, -1), frame)
        async with aclosing(self.read(start, on_rejected=rejections.append)) as frames:
            await anext(frames)
        if not any(isinstance(rejection.error, BusRestoredError) for rejection in rejections):
            return
        messages = await self.fetch_frame(frame.sequence)  # the restore may have kept this frame
        if not any(frame_of(message).checkpoint.stored_at == frame.stored_at for message in messages.values()):
            raise self._restored_error()

    def _restored_error(self) -> BusRestoredError:
        return BusRestoredError(f"the bus was restored, and has lost messages of queue {self.name!r}: try again")

    async def read(
        self,
        start: Bookmark | datetime | RewindRange | None,
        *,
        follow: bool = False,
        on_rejected: Callable[[RejectedFrame], None] = log_rejection,
    ) -> AsyncGenerator[Batch]:
        """Yield the start, and each frame's messages and events."""
        reader = RoomReader(
            self.context, self.session.log.id, on_rejected, start, follow=follow, source=self._room, queue_events=True
        )
        with self.session.reading(reader):
            async with aclosing(reader.batches()) as batches:
                async for batch in batches:
                    yield batch

    def follow(self, state: QueueState) -> AsyncGenerator[Iterable[Message]]:
        """Yield the messages of each frame after `state`. Raise `BusRestoredError` if the node loses any."""
        return self._read_on(state, follow=True)

    async def _read_on(self, state: QueueState, *, follow: bool) -> AsyncGenerator[Iterable[Message]]:
        has_started = False
        has_earlier_restore = False

        def on_rejected(rejection: RejectedFrame) -> None:
            nonlocal has_earlier_restore
            log_rejection(rejection)
            if isinstance(rejection.error, BusRestoredError):
                if has_started:
                    raise rejection.error
                has_earlier_restore = True

        start = Bookmark(Position(*state.through), state.last_frame)
        async with aclosing(self.read(start, follow=follow, on_rejected=on_rejected)) as frames:
            async for _, messages in frames:
                if has_earlier_restore and not has_started:
                    await self._check_history(state)
                has_started = True
                yield messages

    async def read_after(self, place: tuple[int, int]) -> AsyncGenerator[Message]:
        """Yield the stored messages and events after a position."""
        async with aclosing(self.read(Bookmark(Position(*place)))) as frames:
            async for _, messages in frames:
                for message in messages:
                    yield message

    def is_job(self, message: Message) -> bool:
        """Return whether a message is neither an event nor a worker's reply.

        Another queue's job counts too, and is skipped when it is claimed. Stored claims name such jobs, and all
        workers must agree on the state.
        """
        return queue_of(message) is None and (message.reply_to is None or message.handle not in self.workers)

    def is_delayed_job(self, message: Message) -> bool:
        return bool(due_of(message)) and is_for_queue(message, self.name)

    def event_in(self, message: Message) -> QueueEvent | None:
        """Return a message's event, if it is for this queue and its sender may send it."""
        event = parse_event(message) if queue_of(message) == self.name else None
        if event is None or isinstance(event, MemberEvent) or message.handle in self.workers:
            return event
        self._untrusted.add(message.handle)
        return None

    def _report_stranger(self, handle: str) -> None:
        self._reported_strangers.add(handle)
        was_declared = any(handle in declaration.listed.trusted for declaration in self.declarations[:-1])
        if was_declared and handle not in self.declarations[-1].listed.trusted:
            return  # the user was forgotten on purpose
        if len(self._reported_strangers) <= _MAX_NAMED_STRANGERS:
            log.warning(
                "ignoring the claims of %s, who is not a listed worker of queue %s: "
                "to share the jobs, declare all workers with `unibus queue workers`, and omit --worker; "
                "to run each job on every machine, give each machine a queue of its own",
                handle,
                self.name,
            )
        elif len(self._reported_strangers) == _MAX_NAMED_STRANGERS + 1:
            log.warning("queue %s has further unlisted workers, whose names are not logged", self.name)

    def apply(self, state: QueueState, message: Message) -> QueueEvent | None:
        """Advance `state` past a message, and return the message's event, as `event_in` does."""
        unread = state.through[0] + (state.through[1] >= 0)
        if erased := self.find_erased(range(unread, message.position.sequence)):
            state.record_erased(erased, frame_of(message).checkpoint.stored_at // 1000)
        state.frames_since_checkpoint += message.position.sequence != state.through[0]
        state.through = (message.position.sequence, message.position.offset)
        state.last_frame = frame_of(message).checkpoint
        if self.is_job(message):
            state.last_job = state.through
            return None
        self._record_neighbour(message)
        if self.is_delayed_job(message):
            state.first_delayed = state.first_delayed or _name_delayed(message)
        event = self.event_in(message)
        if isinstance(event, Update | Release | Snapshot | Retry | Purge):
            self._apply_event(state, message, event)
        # Warn only while the queue is in use. If loading it fails, the error already names the strangers.
        if len(self._untrusted) > len(self._reported_strangers):
            self._untrusted = self.strangers | self._reported_strangers
            for handle in sorted(self._untrusted - self._reported_strangers):
                self._report_stranger(handle)
        return event

    def _apply_event(self, state: QueueState, message: Message, event: QueueEvent) -> None:
        revoked = self._track_device(state, message)
        state.stored_at = unix_stored_at(message)
        if isinstance(event, Snapshot) and event.marks is not None and self._verify_checkpoint(message, event):
            state.frames_since_checkpoint = 0
        elif isinstance(event, Update):
            # An update that names a future position would move the cursor past jobs that have not been sent yet.
            if all(place < state.through for _, place in event.done + event.claim):
                state.apply(event, time.monotonic(), revoked=revoked)
                if event.failed:
                    state.date_failures((failure.id for failure in event.failed), _unix_ms_sent_at(message))
        elif isinstance(event, Release) and event.mark.through < state.through:
            state.release(event, time.monotonic())
        elif isinstance(event, Retry) and not revoked:
            self._apply_retry(state, message, event)
        elif isinstance(event, Purge):
            self._apply_purge(state, message, event)

    def _apply_retry(self, state: QueueState, message: Message, retry: Retry) -> None:
        state.retry(retry.jobs, time.monotonic(), only_from=self.restriction_of(message.sender_id))
        if message.handle in self.workers:  # anyone else could name a finished job
            evicted = [ClaimedJob(job_id, place) for job_id, place in retry.evicted]
            evicted += (ClaimedJob(job_id, place, due=due) for job_id, place, due in retry.evicted_delayed)
            state.retry_evicted(evicted, time.monotonic())
            # Only a worker's retry confirms a job. An owner could delete a finished job's events, and then retry it.
            state.confirm([*retry.jobs, *(job.id for job in evicted)])

    def _record_neighbour(self, message: Message) -> None:
        name = queue_of(message)
        is_own = name == self.name and message.handle in self.workers
        if name and not is_own and len(self.neighbours) < _MAX_NEIGHBOURS:
            self.neighbours.add((name, message.handle))

    def find_erased(self, frames: range) -> tuple[int, str] | None:
        """Find the last of `frames` that a worker's user sent and someone else deleted.

        The result is the frame's number and the deleter's handle. Nothing shows whether the frame held events or
        ordinary messages. A revoked device counts as someone else.
        """
        directory = self.context.directory
        deletions = self.session.log.state.deletions
        if not frames or not deletions.count:
            return None
        owners = (directory.owner_of(handle) for handle in self.workers)
        users = {owner.user for owner in owners if owner}
        erased = (
            (number, directory.handle_of(directory.user_of(signer)))
            for user in users
            for number, signer in deletions.find_erased(user, frames)
            if directory.active_user_of(signer) not in users
        )
        return max(erased, default=None)

    def _track_device(self, state: QueueState, message: Message) -> bool:
        """Return whether an event's device is revoked, and add a worker's active device to `state.devices`.

        Other members' devices are not tracked, or any member could invalidate `state` by revoking a device.
        """
        revoked = self._is_revoked(message.device_id)
        if message.handle in self.workers:
            if revoked:
                self._report_revoked(message)
            else:
                state.devices.add(message.device_id)
        return revoked

    def _apply_purge(self, state: QueueState, message: Message, purge: Purge) -> None:
        if max(purge.waiting, purge.failed, purge.delayed.through if purge.delayed else START) >= state.through:
            return  # it would drop jobs that have not been sent yet
        if message.handle in self.workers:
            state.purge(purge)
        elif self.restriction_of(message.sender_id) is None and not self._is_revoked(message.device_id):
            state.requested_purges.append(purge)  # roles change, so workers may disagree about who is an owner

    def _is_revoked(self, device_id: str) -> bool:
        return self.context.directory.active_user_of(DeviceId(device_id)) is None

    def any_revoked(self, nkeys: Iterable[str]) -> bool:
        return any(self._is_revoked(nkey) for nkey in nkeys)

    def _verify_checkpoint(self, message: Message, snapshot: Snapshot) -> Snapshot | None:
        """Return the checkpoint with its sender among its devices, or None if any of them is revoked."""
        devices = (*snapshot.devices, message.device_id)
        if self.any_revoked(devices):
            return None
        return snapshot.model_copy(update={"devices": devices})

    def _report_revoked(self, message: Message) -> None:
        if message.device_id not in self._reported_devices:
            self._reported_devices.add(message.device_id)
            log.warning(
                "the revoked device %r of %s worked on queue %s from position %s on: its leases, retries and "
                "checkpoints are ignored, but jobs that it finished, skipped or purged do not run again; "
                "if it was stolen, check their results",
                self.context.directory.devices[DeviceId(message.device_id)].name,
                message.handle,
                self.name,
                message.position,
            )

    async def wait_until_outdated(self, state: QueueState) -> None:
        """Return once a device that `state` trusts is revoked, or a worker that continues must trust other users."""
        workers = self.workers
        await self.wait_until(lambda: self.any_revoked(state.devices) or (self.may_work and self.workers != workers))

    async def wait_until(self, condition: Callable[[], bool]) -> None:
        """Return once a condition on the directory or the room's log holds."""
        changed = asyncio.Event()
        observers = self.context.replica.observers

        def on_records(*_: object) -> None:
            changed.set()

        observers.add(on_records)
        try:
            while not condition():
                await changed.wait()
                changed.clear()
        finally:
            observers.discard(on_records)

    def restriction_of(self, user: str) -> str | None:
        """Return None if `user` may manage all jobs, as workers and owners may, or `user` if only their own jobs."""
        directory = self.context.directory
        is_owner = self.session.log.state.role(user, directory) == "owner"
        return None if is_owner or directory.handle_of(user) in self.workers else user

    async def open(
        self, since: Bookmark | datetime | None, admit: Callable[[Snapshot | None], Awaitable[None]] | None = None
    ) -> QueueState:
        """Return the current state, creating the queue if necessary. Workers that create it concurrently agree.

        `admit` gets the latest checkpoint, or None if the queue is new, and can raise before anything is stored.
        """
        while True:
            workers = self.workers
            with suppress(BusRestoredError):
                state = await self._open(since, admit)
                if self.workers == workers:
                    return state

    async def _open(
        self, since: Bookmark | datetime | None, admit: Callable[[Snapshot | None], Awaitable[None]] | None
    ) -> QueueState:
        # The start is fixed before the search, so it precedes the claims of any worker whose checkpoint is missed.
        start = Bookmark(START) if since == Bookmark(START) else await self.locate(since)
        checkpoint, first_delayed = await self._find_checkpoint()
        if admit is not None:
            await admit(checkpoint and checkpoint.snapshot)
        if checkpoint is None:
            start_time = max(0, int(since.timestamp())) if isinstance(since, datetime) else 0
            place = (start.position.sequence, start.position.offset)
            start_due = 1000 * (start_time or int(time.time()))  # skipping old jobs must not drop tomorrow's
            snapshot = Snapshot(start=place, start_time=start_time, start_due=start_due, first_delayed=first_delayed)
            snapshot = snapshot.rewind()
            await self.send(snapshot, Precondition(partial(self._check_start, start)))
            await self.report_expired(QueueState(snapshot, 0), place)
            checkpoint = StoredCheckpoint(snapshot)
        return await self._replay(checkpoint)

    async def _check_start(self, start: Bookmark) -> None:
        """Raise `BusRestoredError` if new jobs can get positions before a new queue's start."""
        if start.checkpoint.sequence and (await self.locate(start)).position != start.position:
            raise self._restored_error()

    def may_write(self, handle: str) -> bool:
        user = self.context.directory.owner_of(handle)
        return user is not None and self.session.log.state.may_write(user.user, self.context.directory)

    async def load(self, *, evicted: bool = True) -> QueueState | None:
        """Return the current state, with its `evicted` jobs, or None if the queue has never had a worker."""
        checkpoint, _ = await self._find_checkpoint()
        if checkpoint is None:
            return None
        if evicted and checkpoint.snapshot.has_evicted:
            checkpoint = StoredCheckpoint(checkpoint.snapshot.rewind())
        return await self._replay(checkpoint, keep_evicted=True)

    async def replay_all(self) -> QueueState:
        """Return the state that a first worker would have if it began at the room's start."""
        return await self._replay(StoredCheckpoint(Snapshot()))

    def not_found(self) -> NotFoundError:
        """Return the error for a queue that `load` did not find."""
        strangers = " or ".join(sorted(self.strangers))
        workers = " or ".join(sorted(self.workers))
        hint = "start a worker first"
        if strangers:
            hint += f", or if you trust {strangers}, add them with --worker (in Python, workers=)"
            hint += ", or ask a room owner to run `unibus queue workers`" if self.explicit_workers is None else ""
        elif erased := self.find_erased(range(MAX_NUMBER)):
            number, deleted_by = erased
            hint += f"; {deleted_by} deleted frame {number}, which may have held its events"
        error = UnlistedWorkersError if strangers else NotFoundError
        return error(f"{self.session.log.name} has no queue {self.name!r} that is run by {workers}: {hint}")

    async def find_queues(self) -> dict[str, list[str]]:
        """Return the names of all the room's queues, each with the handles that have worked on it."""
        queues: dict[str, set[str]] = {}
        async with aclosing(self.read_after(START)) as messages:
            async for message in messages:
                name = queue_of(message) or ""
                is_new = HANDLE.fullmatch(name) and message.handle not in queues.get(name, ())
                if is_new and not isinstance(parse_event(message), MemberEvent | None):
                    queues.setdefault(name, set()).add(message.handle)
        return {name: sorted(queues[name]) for name in sorted(queues)}

    @property
    def retention_mark(self) -> object:
        """A value that changes when retention may have removed unread frames: after a new limit or a reconnect."""
        count = len(self.session.log.state.retentions)
        return count and (count, self.context.connections.acquire_nowait(None))

    async def report_expired(self, state: QueueState, after: tuple[int, int]) -> None:
        """Warn if retention may have removed jobs that waited after the position `after`. Their number is unknown."""
        room = self.session.log.state
        age = time.time() - room.created
        is_past_age_limit = any(limit.seconds and age > limit.seconds for limit in room.retentions)
        has_size_limit = any(limit.bytes for limit in room.retentions)
        if after == self._reported_expiry or not (is_past_age_limit or has_size_limit):
            return
        async with aclosing(self.read_after(START)) as messages:
            oldest = await anext(messages, None)
        if oldest is None or oldest.position <= after:
            return
        is_certain = after < state.last_job < oldest.position
        # A size limit keeps the newest frame, so only an age limit or a deletion can have emptied a room.
        may_have_been_emptied = is_past_age_limit or room.deletions.count > 0
        if after == START and not is_certain and not may_have_been_emptied and await self._began_in_empty_room():
            return
        if is_certain or not START < after <= state.start:  # the queue's start may lie between messages
            self._reported_expiry = after
            log.warning(
                "the retention of %s %s removed jobs of queue %s before they ran: nothing is left from before %s",
                self.session.log.name,
                "has" if is_certain else "may have",
                self.name,
                f"{oldest.sent_at.astimezone():%Y-%m-%d %H:%M:%S} (position {oldest.position})",
            )

    async def find_oldest(self) -> Place:
        """Return the place before which the room has no message."""
        async with aclosing(self.read_after(START)) as messages:
            oldest = await anext(messages, None)
        return LAST_PLACE if oldest is None else oldest.position

    def has_lost_delayed(self, state: QueueState, oldest: Place) -> bool:
        """Return whether retention has removed a delayed job that was still pending. `oldest` is from `find_oldest`."""
        first = state.first_delayed
        if first is None or first.place >= oldest or not state.is_pending(first.place, first.due):
            return False
        return not self.session.log.state.deletions.hides(first.sender, first.id)

    async def report_expired_delayed(self, state: QueueState) -> None:
        """Log an error if retention has removed pending delayed jobs. Their number is unknown."""
        first = state.first_delayed
        if first and self.session.log.state.retentions and self.has_lost_delayed(state, await self.find_oldest()):
            log.error(
                "the retention of %s has removed delayed jobs of queue %s before they ran, such as job %s, due %s",
                self.session.log.name,
                self.name,
                format_job_id(first.place[0], first.id),
                f"{from_unix_ms(first.due).astimezone():%Y-%m-%d %H:%M:%S}",
            )

    async def _began_in_empty_room(self) -> bool:
        """Return whether the queue's first checkpoint is stored, with only other new and unused queues before it."""
        new_queues = set()
        async with aclosing(self.read_after(START)) as messages:
            async for message in messages:
                name = queue_of(message)
                event = parse_event(message) if name else None
                if isinstance(event, Snapshot) and event.through == event.start:
                    if name == self.name and message.handle in self.workers:
                        return True
                    new_queues.add(name)
                elif name not in new_queues or (isinstance(event, Update) and event.claim):
                    return False
        return False

    async def _find_first_job(self) -> Message | None:
        """Return the first ordinary job, or an earlier delayed job that has long been due."""
        old_due = (time.time() - MAX_FIRST_JOB_AGE) * 1000
        async with aclosing(self.read_after(START)) as messages:
            async for message in messages:
                if is_for_queue(message, self.name) and (self.is_job(message) or 0 < due_of(message) < old_due):
                    return message
        return None

    async def check_first_job(self) -> None:
        """Keep a mistyped name, or a forgotten list of workers, from running a room's whole history again."""
        first = await self._find_first_job()
        if first is not None and _age_of(first) > MAX_FIRST_JOB_AGE:
            erased = self.find_erased(range(first.position.sequence, MAX_NUMBER))
            doubt = ""
            if erased:
                number, deleted_by = erased
                doubt = f" or has lost its events ({deleted_by} deleted frame {number})"
            raise InvalidInputError(
                f"queue {self.name!r} is new{doubt}, and {self.session.log.name} has messages from "
                f"{first.sent_at.astimezone():%Y-%m-%d %H:%M}: check the queue's name and workers, "
                "then pass --since start to run them, or --since now to skip them (in Python, since=)"
            )

    async def locate(self, since: Bookmark | datetime | None) -> Bookmark:
        async with aclosing(self.read(since)) as frames:
            start, _ = await anext(frames)
            return start.bookmark if start else Bookmark(START)

    async def _replay(self, checkpoint: StoredCheckpoint, *, keep_evicted: bool = False) -> QueueState:
        """Apply the stored events after a checkpoint, and count their retry delays from when they were sent."""
        state = QueueState(
            checkpoint.snapshot, time.monotonic(), keep_evicted=keep_evicted, stored_at=checkpoint.stored_at
        )
        if checkpoint.snapshot.marks is None:
            state.frames_since_checkpoint = MAX_NUMBER  # a new checkpoint spares other readers the long search
        state.date_failures(state.active, checkpoint.sent_at)
        async with aclosing(self._read_on(state, follow=False)) as frames:
            async for messages in frames:
                for message in messages:
                    self.apply(state, message)
        state.backdate_delays(time.time(), time.monotonic())
        return state

    async def _find_checkpoint(self) -> tuple[StoredCheckpoint | None, FirstDelayed | None]:
        """Search backwards in growing steps for the latest valid checkpoint.

        Return the checkpoint, or else None and the first delayed job, if the queue is new.
        """
        search = CheckpointSearch()
        end = None
        count = CHECKPOINT_FRAMES
        while end != 0 and search.latest is None:
            window = RewindRange(end, count, min(count * _FRAME_BYTES, MAX_NUMBER), end)
            async with aclosing(self.read(window, on_rejected=lambda _: None)) as frames:
                async for start, messages in frames:
                    end = start.after if start else end
                    for message in messages:
                        self._search(search, message)
            count = min(count * _GROWTH, MAX_NUMBER)
        return search.choose(), search.first_delayed

    def _search(self, search: CheckpointSearch, message: Message) -> None:
        event = self.event_in(message)
        if isinstance(event, Snapshot) and (snapshot := self._verify_checkpoint(message, event)):
            search.add_checkpoint(
                StoredCheckpoint(snapshot, _unix_ms_sent_at(message), message.position, unix_stored_at(message))
            )
        elif isinstance(event, Release):
            search.has_releases = True
        elif isinstance(event, Update) and (event.claim or event.done):
            search.has_claims = True
        elif self.is_delayed_job(message):
            search.add_delayed(_name_delayed(message))

    async def read_jobs(self, after: tuple[int, int]) -> AsyncGenerator[Message]:
        """Yield the jobs that are stored after a position."""
        async with aclosing(self.read(Bookmark(Position(*after)))) as frames:
            async for _, messages in frames:
                for message in filter(self.is_job, messages):
                    yield message

    async def read_frames(self, sequences: Iterable[int]) -> AsyncGenerator[Message]:
        """Yield the messages of these frames in order, and those of frames that lie close between them."""
        ranges: list[list[int]] = []
        for sequence in sorted(sequences):
            if ranges and sequence - ranges[-1][1] <= _MAX_SKIPPED_FRAMES:
                ranges[-1][1] = sequence
            else:
                ranges.append([sequence, sequence])
        for first, last in ranges:
            async with aclosing(self.read_range(first, last)) as messages:
                async for message in messages:
                    yield message

    async def read_range(self, first: int, last: int) -> AsyncGenerator[Message]:
        """Yield the messages of the frames from `first` to `last`."""
        async with aclosing(self.read(RewindRange(first, 1, 1, last))) as frames:
            async for _, messages in frames:
                for message in messages:
                    if message.position.sequence >= first:
                        yield message

    async def fetch_frame(self, sequence: int) -> dict[str, Message]:
        """Return the messages of one frame that are not deleted or expired, by id."""
        return {message.id: message async for message in self.read_frames([sequence])}


def _name_delayed(message: Message) -> FirstDelayed:
    return FirstDelayed(
        message.id, (message.position.sequence, message.position.offset), due_of(message), message.sender_id
    )


def unix_stored_at(message: Message) -> float:
    """Return Unix seconds by the node's clock, which no member can choose."""
    return frame_of(message).checkpoint.stored_at / 1_000_000


def _unix_ms_sent_at(message: Message) -> int:
    return int(message.sent_at.timestamp() * 1000)


def _age_of(message: Message) -> float:
    """Return the seconds since a message was signed, or 0 if its sender's clock is ahead."""
    return max(0.0, time.time() - message.sent_at.timestamp())
