"""The client's own copy of the directory and of its rooms, verified record by record.

The trust rules, all here:
1. A log only grows. Shorter than remembered is LogRolledBackError, once every node insists on it; different at a place that
   was seen before is LogForkedError. A room that this identity was in and that is not there is RoomMissingError: who has gone
   from a room is shown its log up to the record that says so.
2. Every record's signature, place and rights are checked by the same reducers as in the daemon. Else LogInvalidError.
3. Nothing is taken in part: a page is applied record by record, and the first that does not hold ends it.
4. What holds is remembered (`TrustStore`) before the caller acts on it.
5. Who was known to be off the bus when a room's log was looked at adds nothing to it after that, whatever directory
   head their record names. Known for long, because the last record of an honest one may be on its way.
6. Of a log that is in use, nothing is taken that leads elsewhere than to what another process of this identity has
   verified. And after a look that ended in a lie, nothing is sealed until another one has ended well: see `lied`.
7. An announced record is taken by the same rules, and settles no doubt: wherever there is one, the log is fetched.

Whoever may write can have any number of frames name records that are nowhere. So what a frame is the reason to ask for
is asked for by `look_for` and `look_again`, where one look answers for all frames that had come when it began.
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
"""Seconds from a look at a node's log that brought nothing to the next one that a frame is the reason for: a member who
adds records has all others look as often."""


class _Known(NamedTuple):
    """What was remembered of a log when a look at it began: its head, and `TrustStore.settled`."""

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
        """How many looks at the directory have begun, and which was the last that ended well."""
        self._looking: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._in_vain: dict[tuple[str, URL], float] = {}
        """When a log's newest look that brought nothing began, by node."""
        self._lies: set[str] = set()

    @property
    def nodes(self) -> int:
        """How many nodes there are to ask."""
        return len(self._api.nodes)

    def held(self, log: str) -> Directory | Room | None:
        """What is verified of the log with exactly this name; None for one that was never opened."""
        if log.startswith(ROOM_PREFIX):
            return self.rooms.get(log.removeprefix(ROOM_PREFIX))
        return self.directory if log == DIRECTORY else None

    def contradiction(self, room: Room) -> VerificationError | None:
        """Why nothing should be sealed for `room` now, as far as its owners say; see `contradictions`."""
        return self._memory.contradictions.of(room, self.directory)

    def lied(self, room: str) -> bool:
        """Whether the last look at the log of `room`, or at the directory, has ended in a lie of the server's."""
        return not self._lies.isdisjoint((DIRECTORY, room_log(room)))

    async def sync(self, log: str) -> Directory | Room:
        """Fetch and verify what is new in `log`, as one of these two does."""
        return await (self.sync_directory() if log == DIRECTORY else self.sync_room(log.removeprefix(ROOM_PREFIX)))

    async def sync_directory(self) -> Directory:
        """Fetch and verify what is new in the directory. Raises Untrusted errors as the rules say."""
        next_look = self._looks + 1
        async with self._locks[DIRECTORY]:
            if self._looked < next_look:  # else somebody has looked since this was asked: all who wait share one look
                self._looks += 1
                with self._noting_lies(DIRECTORY):
                    await self._sync(DIRECTORY, self.directory)
                self._looked = self._looks
        return self.directory

    async def sync_room(self, room: str) -> Room:
        """Fetch and verify what is new in a room. Raises NotFoundError when this identity is not in it, else RoomMissingError."""
        check_room_id(room)
        async with self._locks[room_log(room)]:
            with self._noting_lies(room_log(room)):
                state = await self._sync_room(room)
        if state.departure(self.user):
            raise NotFoundError(f"you are no longer in the room {state.name!r}, as its log says")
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
                f"the server no longer shows the room {name!r}, {room}, and nothing says that you have gone from "
                "it: it hides the room, or was restored from an older backup; ask others who are in it"
            ) from error
        if state.head.sequence == 0:
            raise NotFoundError("there is no such room for you")
        self.rooms[room] = state
        return state

    async def take_announced(self, log: str, raws: Sequence[bytes]) -> bool:
        """Take the records that the server announced for `log`. False if it has to be fetched all the same.

        Announcements may be lost, late or out of order, so one that does not fit is held against nobody.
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
        # Rule 5 needs to know where the log ends, which only a look shows; but after a record that names a revocation,
        # the reducer sees to it.
        if any(record.directory is not None and record.directory.sequence < settled for record in new):
            raise HeadConflictError("this record was signed before a revocation that has long been known")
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
        """Fetch what is new in `log` unless something is `there`, of which a frame speaks that came at `came`.

        `came` is as `time.monotonic` has it; None is not known, and then no look before this one counts. Whoever sent
        the frame may be lying: each node is asked once, and then stays in its place. Raises as the two above.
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
        """Have `log` as new as it was at `came`, when a frame came that raises the question. Raises as `look_for`."""
        async with self._looking[log]:
            await self._look(log, came)

    async def _look(self, log: str, came: float | None) -> None:
        asked = log, self._api.nodes.current
        last = self._in_vain.get(asked)
        if last is not None and came is not None:
            if came < last:
                return  # what its sender knew was there to be shown when that look began
            await asyncio.sleep(last + APART - time.monotonic())
        began, known = time.monotonic(), self._records(log)
        await self.sync(log)
        if self._records(log) == known:
            self._in_vain[asked] = began

    def _records(self, log: str) -> int:
        state = self.held(log)
        return 0 if state is None else state.head.sequence

    async def _sync(self, log: str, state: Directory | Room) -> None:
        used = state.head != EMPTY  # by others, also while this goes on
        # Before anything is asked for: what another process is shown meanwhile may be newer than the answer.
        before = self._recall(log)
        remembered, shown = before.head, state.head
        known = max(state.head.sequence, remembered.sequence)  # less than that is LogRolledBackError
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
            raise LogInvalidError(f"the server names {shown.sequence} records of {log} and shows {state.head.sequence}")
        if state.head_at(shown.sequence) not in {shown, None}:
            raise LogForkedError(f"the server names another head of {log} than its own records give")
        if remembered != EMPTY and state.head_at(remembered.sequence) != remembered:
            raise forked(log, remembered)
        self._remember(log, state, settled)

    async def _take(self, log: str, state: Directory | Room, record: Record | UnibusError, before: _Known) -> None:
        if isinstance(state, Room) and isinstance(record, Record):
            await self._know_directory(record)  # if that cannot be had now, it says nothing against this record
        try:
            if isinstance(record, UnibusError):
                raise record
            if isinstance(state, Directory):
                if state.bus is None and record.head.hash != self.bus:
                    raise LogForkedError(f"the server's directory does not begin with the record that makes {self.bus}")
                state.check(record)
                state.apply(record)
            else:
                state.check(record, self.directory)
                self._check_signer(log, record, before)
                state.apply(record, self.directory)
        except HeadConflictError as error:
            raise LogForkedError(f"the server's {log} log does not continue the one seen before: {error}") from error
        except VerificationError:
            raise
        except UnibusError as error:
            raise invalid(log, state.head.sequence + 1, error) from error

    async def _know_directory(self, record: Record) -> None:
        named = record.directory
        if named is not None:  # by who was shown it, though the node that is asked first may be behind
            await self.look_for(DIRECTORY, lambda: named.sequence <= self.directory.head.sequence)

    def _check_signer(self, log: str, record: Record, before: _Known) -> None:
        if record.sequence > before.head.sequence and self.directory.revoked_at(record.signer, before.settled):
            who = self.directory.handle_of(record.signer)
            raise LogInvalidError(f"record {record.sequence} of {log} is {who}'s, who had long been off the bus")

    def _remember(self, log: str, state: Directory | Room, settled: int) -> None:
        self._memory.remember(log, state.head)
        if isinstance(state, Directory):
            self._memory.learn(state.last_revocation, time.time())
        else:
            inside = self.user in state.roles
            if inside:  # else what came after they went is not shown, and may come to light when they are back
                self._memory.settle(log, settled)
            self._memory.visit(state.id, state.head.sequence, state.name if inside else None)
        self._memory.save()


def check_way(log: str, head: Head, records: Sequence[Record | UnibusError], known: Head) -> None:
    """Return if `records`, which follow on `head`, lead to `known`, or if that is before `head`.

    Raises LogForkedError, LogInvalidError.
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
    """What is said of a log that does not lead to the head that is `known`."""
    return LogForkedError(f"the server's {log} log is another than the one seen before, at {known.sequence}")


def invalid(log: str, sequence: int, error: UnibusError) -> LogInvalidError:
    """What is said of a record that does not hold."""
    return LogInvalidError(f"record {sequence} of {log} does not hold: {error}")
