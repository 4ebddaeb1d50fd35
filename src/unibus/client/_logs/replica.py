"""The client's verified copy of the directory and the room logs.

Trust rules:

1. Logs only grow. A log that is shorter on every node raises `LogRolledBackError`; one that differs from a verified
   head raises `LogForkedError`. A known room that disappears raises `RoomMissingError`, because even a former member
   may read the log up to their departure.
2. The daemon's reducers check each record's signature, position and permissions (`LogInvalidError`).
3. Records are applied whole and in order, up to the first invalid one.
4. Verified heads are saved in the `TrustStore` before the caller acts on them.
5. A user whose revocation was settled at a room's last sync cannot extend that log, whichever directory head their
   record names. Revocations settle after a grace period, because an honest last record may be in flight.
6. A log in use only accepts records that lead to the head verified by other processes of this identity. After a
   verification failure, nothing is encrypted until a sync succeeds (`is_suspect`).
7. Announced records follow the same rules. In any doubt, the log is fetched instead.

A writer can send any number of frames that refer to nonexistent records. Syncs triggered by frames therefore go through
`sync_until` and `sync_since`, where one request covers all frames that arrived before it started.
"""

import asyncio
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import aclosing, contextmanager
from typing import NamedTuple

from yarl import URL

from unibus.client._http.api import ControlApi
from unibus.client._http.pages import read_pages
from unibus.client._state.trust_store import TrustStore
from unibus.crypto.heads import EMPTY, Head
from unibus.errors import (
    HeadConflictError,
    LogForkedError,
    LogInvalidError,
    NotFoundError,
    RoomMissingError,
    UnibusError,
    VerificationError,
)
from unibus.model.directory import Directory
from unibus.model.names import check_room_id
from unibus.model.records import DIRECTORY, ROOM_PREFIX, Record, read_record, room_log
from unibus.model.room import Room
from unibus.model.wire import RecordsPage

APART = 0.1
"""Seconds between a sync that found nothing and the next frame-triggered one. A member could cause as many requests
by appending records.
"""


class _Known(NamedTuple):
    """A log's stored head and settled revocation at the start of a sync."""

    head: Head
    settled: int


class Replica:
    """Verified state of one bus as one client sees it."""

    def __init__(self, api: ControlApi, memory: TrustStore, bus: str, user: str) -> None:
        self._api = api
        self.user = user
        self._memory = memory
        self.bus = bus
        self.directory = Directory()
        self.rooms: dict[str, Room] = {}
        self._locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._looks = self._looked = 0
        """The number of directory syncs started, and the number of the last successful one."""
        self._looking: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._in_vain: dict[tuple[str, URL], float] = {}
        """Start time of the latest sync that found nothing, by log and node."""
        self._lies: set[str] = set()

    @property
    def nodes(self) -> int:
        """The number of known nodes."""
        return len(self._api.nodes)

    def held(self, log: str) -> Directory | Room | None:
        """Return a log's verified state, or None if it was never synced."""
        if log.startswith(ROOM_PREFIX):
            return self.rooms.get(log.removeprefix(ROOM_PREFIX))
        return self.directory if log == DIRECTORY else None

    def contradiction(self, room: Room) -> VerificationError | None:
        """Return an error if an owner has seen a different log of `room`; see `ForkEvidence`."""
        return self._memory.contradictions.of(room, self.directory)

    def lied(self, room: str) -> bool:
        """Return whether the last sync of the room or the directory failed verification."""
        return not self._lies.isdisjoint((DIRECTORY, room_log(room)))

    async def sync(self, log: str) -> Directory | Room:
        """Fetch and verify the new records of the directory or a room."""
        return await (self.sync_directory() if log == DIRECTORY else self.sync_room(log.removeprefix(ROOM_PREFIX)))

    async def sync_directory(self) -> Directory:
        """Fetch and verify the directory's new records.

        Raises:
            VerificationError: The server violated a trust rule.
        """
        next_look = self._looks + 1
        async with self._locks[DIRECTORY]:
            if self._looked < next_look:  # waiters share any sync that started after their call
                self._looks += 1
                with self._noting_lies(DIRECTORY):
                    await self._sync(DIRECTORY, self.directory)
                self._looked = self._looks
        return self.directory

    async def sync_room(self, room: str) -> Room:
        """Fetch and verify a room's new records.

        Raises:
            NotFoundError: This identity is not a member.
            VerificationError: The server violated a trust rule.
        """
        check_room_id(room)
        async with self._locks[room_log(room)]:
            with self._noting_lies(room_log(room)):
                state = await self._sync_room(room)
        if state.departure(self.user):
            raise NotFoundError(f"you are no longer in the room {state.name!r}")
        return state

    async def _sync_room(self, room: str) -> Room:
        state = self.rooms.get(room) or Room(self.bus, room)
        try:
            await self._sync(room_log(room), state)
        except NotFoundError as error:
            name = self._memory.name_of(room)
            if name is None:
                raise
            raise RoomMissingError(
                f"room {name!r} ({room}) is missing on the server, and there is no record that you left it; "
                "the server is hiding it or was restored from an older backup, so check with other members"
            ) from error
        if state.head.sequence == 0:
            raise NotFoundError(f"room {room} does not exist, or you are not a member")
        self.rooms[room] = state
        return state

    async def take_announced(self, log: str, raws: Sequence[bytes]) -> bool:
        """Apply announced records. Return False if the log must still be fetched.

        Announcements can be lost, late or reordered, so a record that does not fit is not an error.
        """
        async with self._locks[log]:
            state = self.held(log)
            if state is None or log in self._lies:
                return False
            try:
                await self._take_announced(log, state, [read_record(raw) for raw in raws])
            except UnibusError:
                return False
        return state.active(self.user) if isinstance(state, Directory) else self.user in state.roles

    async def _take_announced(self, log: str, state: Directory | Room, records: Sequence[Record]) -> None:
        new = [record for record in records if state.head_at(record.sequence) != record.head]
        if not new:
            return
        before = self._recall(log)
        settled = self._memory.revocation.at(time.time())
        # Rule 5 depends on where the log ends, which only a fetch shows. Once a record refers to the revocation, the
        # reducer enforces it.
        if any(record.directory is not None and record.directory.sequence < settled for record in new):
            raise HeadConflictError("the record refers to a directory head from before a known revocation")
        check_way(log, state.head, new, before.head)
        for record in new:
            await self._take(log, state, record, before)
        self._remember(log, state, settled)

    def _recall(self, log: str) -> _Known:
        self._memory.recall()
        return _Known(self._memory.heads.get(log, EMPTY), self._memory.settled(log))

    @contextmanager
    def _noting_lies(self, log: str) -> Iterator[None]:
        try:
            yield
        except VerificationError:
            self._lies.add(log)
            raise
        self._lies.discard(log)

    async def look_for(self, log: str, there: Callable[[], bool], came: float | None = None) -> None:
        """Sync `log` from one node after another until it has what a frame refers to.

        The sender may be lying, so each node is tried once and is not demoted for lacking the records.

        Args:
            log: The log's name.
            condition: Returns whether the required records are present.
            received_at: The frame's arrival (`time.monotonic`). Syncs that started later are not repeated. None forces
                a sync.
        """
        if there():
            return
        nodes, serves = self._api.nodes, None
        async with self._looking[log]:
            try:
                for node in nodes:
                    if there():
                        break
                    nodes.turn_to(node)
                    await self._look(log, came)
                    serves = serves or nodes.current
            finally:
                if serves is not None and not there():
                    nodes.turn_to(serves)

    async def look_again(self, log: str, came: float) -> None:
        """Ensure that `log` is at least as recent as it was at `received_at` (`time.monotonic`)."""
        async with self._looking[log]:
            await self._look(log, came)

    async def _look(self, log: str, came: float | None) -> None:
        asked = log, self._api.nodes.current
        last = self._in_vain.get(asked)
        if last is not None and came is not None:
            if came < last:
                return  # that sync would have found every record known to the sender
            await asyncio.sleep(last + APART - time.monotonic())
        began, known = time.monotonic(), self._records(log)
        await self.sync(log)
        if self._records(log) == known:
            self._in_vain[asked] = began

    def _records(self, log: str) -> int:
        state = self.held(log)
        return 0 if state is None else state.head.sequence

    async def _sync(self, log: str, state: Directory | Room) -> None:
        used = state.head != EMPTY  # other tasks may read the state during this sync
        # Load this before fetching: afterwards, another process may have stored a head newer than our response.
        before = self._recall(log)
        remembered, shown = before.head, state.head
        known = max(state.head.sequence, remembered.sequence)
        settled = self._memory.revocation.at(time.time())

        def fetch(after: int) -> Awaitable[RecordsPage]:
            return self._api.records(log, after, known)

        waiting: list[Record | UnibusError] = []
        async with aclosing(read_pages(fetch, state.head.sequence)) as pages:
            async for page in pages:
                waiting += page.records
                shown = page.head
                if used:
                    if state.head.sequence + len(waiting) < remembered.sequence:
                        continue
                    check_way(log, state.head, waiting, remembered)
                for record in waiting:
                    await self._take(log, state, record, before)
                waiting.clear()
        if state.head.sequence < shown.sequence:
            raise LogInvalidError(
                f"the server reports {shown.sequence} records in the {log} log but returned {state.head.sequence}"
            )
        if state.head_at(shown.sequence) not in {shown, None}:
            raise LogForkedError(f"the head that the server reports for the {log} log does not match its records")
        if remembered != EMPTY and state.head_at(remembered.sequence) != remembered:
            raise forked(log, remembered)
        self._remember(log, state, settled)

    async def _take(self, log: str, state: Directory | Room, record: Record | UnibusError, before: _Known) -> None:
        if isinstance(state, Room) and isinstance(record, Record):
            await self._know_directory(record)  # outside the try: a failed fetch does not make the record invalid
        try:
            if isinstance(record, UnibusError):
                raise record
            if isinstance(state, Directory):
                if state.bus is None and record.head.hash != self.bus:
                    raise LogForkedError(
                        f"the server's directory does not start with the genesis record of bus {self.bus}"
                    )
                state.check(record)
                state.apply(record)
            else:
                state.check(record, self.directory)
                self._check_signer(log, record, before)
                state.apply(record, self.directory)
        except HeadConflictError as error:
            raise LogForkedError(f"the server's {log} log does not continue the verified log: {error}") from error
        except VerificationError:
            raise
        except UnibusError as error:
            raise invalid(log, state.head.sequence + 1, error) from error

    async def _know_directory(self, record: Record) -> None:
        named = record.directory
        if named is not None:  # the current node may lag behind the signer's
            await self.look_for(DIRECTORY, lambda: named.sequence <= self.directory.head.sequence)

    def _check_signer(self, log: str, record: Record, before: _Known) -> None:
        if record.sequence > before.head.sequence and self.directory.revoked_at(record.signer, before.settled):
            who = self.directory.handle_of(record.signer)
            raise LogInvalidError(f"record {record.sequence} of {log} is signed by {who}, who was already revoked")

    def _remember(self, log: str, state: Directory | Room, settled: int) -> None:
        self._memory.remember(log, state.head)
        if isinstance(state, Directory):
            self._memory.learn(state.last_revocation, time.time())
        else:
            inside = self.user in state.roles
            if inside:  # a former member cannot see later records, which appear if they are added again
                self._memory.settle(log, settled)
            self._memory.visit(state.id, state.head.sequence, state.name if inside else None)
        self._memory.save()


def check_way(log: str, head: Head, records: Sequence[Record | UnibusError], known: Head) -> None:
    """Check that `records` lead from `head` to `trusted_head`, unless `head` is already past it.

    Raises:
        LogForkedError: They lead to another head.
        LogInvalidError: A record is malformed.
    """
    if known.sequence < head.sequence:
        return
    for record in records[: known.sequence - head.sequence]:
        if isinstance(record, UnibusError):
            raise invalid(log, head.sequence + 1, record) from record
        if record.previous != head.digest:
            raise forked(log, known)
        head = record.head
    if head != known:
        raise forked(log, known)


def forked(log: str, known: Head) -> LogForkedError:
    """Return the error for a log that does not contain a verified head."""
    return LogForkedError(f"the server's {log} log differs from the verified log at record {known.sequence}")


def invalid(log: str, sequence: int, error: UnibusError) -> LogInvalidError:
    """Return the error for a record that failed verification."""
    return LogInvalidError(f"record {sequence} of {log} is invalid: {error}")
