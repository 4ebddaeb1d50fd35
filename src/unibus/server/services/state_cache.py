"""The daemon's own verified state: the whole directory, and the rooms that were used last.

It is computed from the store's records by the same code that clients use, which checks all signatures: a store that was
tampered with does not load. Only services change it, through `extend`.
"""

import asyncio
from collections import Counter, OrderedDict
from collections.abc import Mapping, Sequence
from weakref import WeakValueDictionary

from unibus.crypto.heads import EMPTY, Head, digest
from unibus.errors import HeadConflictError, NotFoundError, StorageUnavailableError, UnibusError
from unibus.model.damage import Damage
from unibus.model.directory import Directory
from unibus.model.migration import BEING_MOVED
from unibus.model.records import DIRECTORY, ROOM_PREFIX, Record, read_records, room_log
from unibus.model.room import Room
from unibus.server.services.migration_log import LOG as MOVES
from unibus.server.services.migration_log import Move, last_move
from unibus.server.store.damage import DamageTracker
from unibus.server.store.interface import Append, PositionTaken, Store
from unibus.tasks import spread

PAGE = 500
ROOMS_KEPT = 2048
BEGUN_KEPT = 64
_READING = "this node is still reading the bus's records: try again"


class StateCache:
    """The directory and rooms, as in the store. `lock(log)` serializes changes of one log."""

    def __init__(self, store: Store, damage: DamageTracker | None = None) -> None:
        self._damage = damage or DamageTracker()
        self._store = store
        self._loaded = False
        self.directory = Directory()
        self.restored = 0
        """The Unix time up to which an invite may have been used before a backup was restored; 0 if none was."""
        self._move: Move | None = None
        self._moves_read = self._moves_heard = 0
        self._rooms: OrderedDict[str, Room] = OrderedDict()
        self._loading: Counter[str] = Counter()
        self._begun: dict[str, Room] = {}
        """Rooms that were partly read when their caller gave up."""
        self._heard: dict[str, int] = {}
        """The newest known record of each log: the directory's, and those of rooms that are held, read or written."""
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._turns: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    def lock(self, log: str) -> asyncio.Lock:
        """The lock of one log. Hold it from the first check until the change is applied."""
        return self._locks.setdefault(log, asyncio.Lock())

    def heard(self, log: str, position: int) -> None:
        """The store has the record `position` of `log`: no later answer may ignore it."""
        room = log.removeprefix(ROOM_PREFIX)
        if log == MOVES:
            self._moves_heard = position
        elif log == DIRECTORY or room in self._rooms or room in self._loading:
            self._heard[log] = position

    async def refresh(self) -> None:
        """Read what is new in the directory. Raises StorageUnavailableError."""
        if self._heard.get(DIRECTORY, 0) > self.directory.head.sequence:
            await self.load()

    async def load(self) -> None:
        """Read the directory on from the store. Raises StorageUnavailableError if its records are invalid."""
        while True:
            before, _ = await last_move(self._store)
            await self._read_on(DIRECTORY, self.directory)
            self._moves_read, self._move = await last_move(self._store)
            if self._moves_read == before:  # or what was read may be a part of what was just being moved in
                break
        self._loaded = True

    @property
    def moving(self) -> bool:
        """Whether a bus is being moved into this store, so that it is incomplete."""
        begun = self._move is not None and self._move.stage == "begun"
        return begun or self._moves_heard > self._moves_read

    @property
    def floor(self) -> int:
        """The Unix time up to which signed requests are refused: they may have been used before a restore or a move."""
        return max(self.restored, self._move.floor if self._move is not None else 0)

    def check_read(self) -> None:
        """Return if the store is up to date and was read. Raises StorageUnavailableError."""
        self._store.check_current()
        if not self._loaded:
            raise StorageUnavailableError(_READING)

    def check_current(self) -> None:
        """Return if the directory is up to date. Raises StorageUnavailableError: an old one may have removed users."""
        self.check_read()
        self.check_moved()

    def check_moved(self) -> None:
        """Return unless a bus is just being moved in. Raises StorageUnavailableError."""
        if self.moving:
            raise StorageUnavailableError(BEING_MOVED)

    def holds(self, room: str) -> bool:
        """Whether the room's state is in memory."""
        return room in self._rooms

    async def has(self, room: str) -> bool:
        """Whether there is such a room, which is not read for that. Raises StorageUnavailableError."""
        return await self._store.last(room_log(room)) is not None

    async def room(self, room: str) -> Room:
        """The room's current state. Raises NotFoundError if it does not exist, StorageUnavailableError."""
        log = room_log(room)
        if room not in self._rooms:
            await self._load_room(room)
        state = self._rooms[room]
        self._rooms.move_to_end(room)
        if self._heard.get(log, 0) > state.head.sequence:
            await self._read_on(log, state)
        return state

    async def _load_room(self, room: str) -> None:
        if not self._loaded:
            raise StorageUnavailableError(_READING)  # another node's removal may be heard of before
        if self.directory.bus is None:
            raise NotFoundError("this bus has no users yet")
        # One after the other, each from where the last gave up. Whoever connects has less time than a large room takes,
        # and after a restart all come at once: each by themselves, none would ever be through.
        async with self._turns.setdefault(room, asyncio.Lock()):
            if room in self._rooms:
                return
            state = self._begun.pop(room, None) or Room(self.directory.bus, room)
            self._begin_hearing(room)
            try:
                await self._read_on(room_log(room), state)
                if state.head.sequence == 0:
                    raise NotFoundError("there is no such room for you")
                self._keep(state)
            except asyncio.CancelledError:
                self._begun[room] = state
                if len(self._begun) > BEGUN_KEPT:
                    del self._begun[next(iter(self._begun))]
                raise
            finally:
                self._end_hearing(room)

    def _begin_hearing(self, room: str) -> None:
        """Until `_end_hearing`, new records of `room` are noted although its state is not, or no longer, held."""
        self._loading[room] += 1

    def _end_hearing(self, room: str) -> None:
        self._loading[room] -= 1
        if not self._loading[room]:
            del self._loading[room]
        self._forget(room)

    def _forget(self, room: str) -> None:
        if room not in self._rooms and room not in self._loading:
            self._heard.pop(room_log(room), None)

    def _keep(self, state: Room) -> None:
        # Who makes a room and who reads it may have one each: the one that has seen more stays.
        known = self._rooms.get(state.id)
        if known is None or known.head.sequence < state.head.sequence:
            self._rooms[state.id] = state
        while len(self._rooms) > ROOMS_KEPT:
            evicted, _ = self._rooms.popitem(last=False)
            self._forget(evicted)

    async def _read_on(self, log: str, state: Directory | Room) -> None:
        """Apply the records that `state` does not have yet. Concurrent calls apply each record only once."""
        while page := await self._store.entries(log, state.head.sequence, PAGE):
            records = await spread(read_records, [entry.value for entry in page])
            for position, record in enumerate(records, page[0].position):
                if isinstance(record, UnibusError):
                    raise self._damaged(log, record) from record
                if state is not self.directory and _names(record) > self.directory.head.sequence:
                    await self.load()
                if position == state.head.sequence + 1:
                    self._take(log, record, state if isinstance(state, Room) else None)

    def _take(self, log: str, record: Record, room: Room | None) -> None:
        try:
            if room is None:
                self.directory.check(record)
            else:
                room.check(record, self.directory)
            self._apply(record, room)
        except UnibusError as error:
            raise self._damaged(log, error) from error

    def _damaged(self, log: str, error: UnibusError) -> StorageUnavailableError:
        self._damage.report(Damage(kind="log", name=log, detail=error.message))
        return StorageUnavailableError(f"a stored record does not hold: {error}; restore from a backup")

    async def extend(
        self,
        record: Record,
        room: Room | None,
        *,
        attachments: Mapping[str, bytes] | None = None,
        marks: Mapping[str, bytes | None] | None = None,
        beside: Sequence[Append] = (),
    ) -> None:
        """Append a checked record and apply it. What is in `beside` is written in the same step.

        The caller holds the log's lock and shields this from cancellation. Raises HeadConflictError when another writer was
        faster; its records are read before that.
        """
        if room is not None:
            self._begin_hearing(room.id)  # others may go on with it at once
        try:
            await self._store.append(
                Append(record.log, record.sequence, record.raw, attachments or {}, marks or {}), *beside
            )
            # A store that tells of its records may have had this one read from it already.
            state = self.directory if room is None else room
            if state.head.sequence < record.sequence:
                self._apply(record, room)
            if room is not None:
                self._keep(room)
        except PositionTaken as taken:
            raise await self._conflict(record.log, room, taken) from taken
        finally:
            if room is not None:
                self._end_hearing(room.id)

    async def _conflict(self, log: str, room: Room | None, taken: PositionTaken) -> HeadConflictError:
        await self._read_on(log, self.directory if room is None else room)
        last = await self._store.last(log)
        return HeadConflictError(
            f"the log's head is record {taken.length}: fetch what is new and sign again",
            sequence=last.position if last else 0,
            hash=(Head(last.position, digest(last.value)) if last else EMPTY).hash,
        )

    def _apply(self, record: Record, room: Room | None) -> None:
        if room is None:
            self.directory.apply(record)
        else:
            room.apply(record, self.directory)


def _names(record: Record) -> int:
    """The newest directory record that the signer of a room's record knew."""
    return record.directory.sequence if record.directory else 0
