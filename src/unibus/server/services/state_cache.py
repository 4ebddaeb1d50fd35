"""The daemon's verified in-memory state: the whole directory and an LRU cache of rooms.

It is built from stored records by the same reducers that clients use, so a tampered store fails to load. Services
change it only through `append`.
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
from unibus.server.services.migration_log import LOG as MIGRATION_LOG
from unibus.server.services.migration_log import Move, last_move
from unibus.server.store.damage import DamageTracker
from unibus.server.store.interface import Append, PositionTaken, Store
from unibus.tasks import spread

PAGE = 500
ROOMS_KEPT = 2048
BEGUN_KEPT = 64
_READING = "this node is still loading the bus's records: try again"


class StateCache:
    """Caches the directory and rooms. `lock(log)` serializes changes to one log."""

    def __init__(self, store: Store, damage: DamageTracker | None = None) -> None:
        self._damage = damage or DamageTracker()
        self._store = store
        self._loaded = False
        self.directory = Directory()
        self.restored = 0
        """Requests and invites dated up to this Unix time may predate the last restore. 0 if there was none."""
        self._move: Move | None = None
        self._moves_read = self._moves_heard = 0
        self._rooms: OrderedDict[str, Room] = OrderedDict()
        self._loading: Counter[str] = Counter()
        self._begun: dict[str, Room] = {}
        """Rooms whose loading was cancelled, kept so that the next caller can resume."""
        self._heard: dict[str, int] = {}
        """The newest known position of the directory and of each room that is cached or in use."""
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._turns: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    def lock(self, log: str) -> asyncio.Lock:
        """Return a log's lock. Hold it from the first check until the change is applied."""
        return self._locks.setdefault(log, asyncio.Lock())

    def heard(self, log: str, position: int) -> None:
        """Register that the store has a new record, so that later reads catch up to it."""
        room = log.removeprefix(ROOM_PREFIX)
        if log == MIGRATION_LOG:
            self._moves_heard = position
        elif log == DIRECTORY or room in self._rooms or room in self._loading:
            self._heard[log] = position

    async def refresh(self) -> None:
        """Call `load` if the directory is known to have new records."""
        if self._heard.get(DIRECTORY, 0) > self.directory.head.sequence:
            await self.load()

    async def load(self) -> None:
        """Read new directory records from the store.

        Raises:
            StorageUnavailableError: The store is unavailable or contains an invalid record.
        """
        while True:
            before, _ = await last_move(self._store)
            await self._read_on(DIRECTORY, self.directory)
            self._moves_read, self._move = await last_move(self._store)
            if self._moves_read == before:  # otherwise this may have read a partly migrated directory
                break
        self._loaded = True

    @property
    def moving(self) -> bool:
        """Whether a migration into this store is in progress."""
        begun = self._move is not None and self._move.stage == "begun"
        return begun or self._moves_heard > self._moves_read

    @property
    def floor(self) -> int:
        """The Unix time up to which signed requests are rejected, as they may predate a restore or migration."""
        return max(self.restored, self._move.floor if self._move is not None else 0)

    def check_read(self) -> None:
        """Check that the store is up to date and has been loaded.

        Raises:
            StorageUnavailableError: It is stale or still loading.
        """
        self._store.check_current()
        if not self._loaded:
            raise StorageUnavailableError(_READING)

    def check_current(self) -> None:
        """Check that the state can be used for authorization. A stale directory could include revoked users.

        Raises:
            StorageUnavailableError: The state is stale, loading or being migrated.
        """
        self.check_read()
        self.check_moved()

    def check_moved(self) -> None:
        """Raise `StorageUnavailableError` if a migration is in progress."""
        if self.moving:
            raise StorageUnavailableError(BEING_MOVED)

    def holds(self, room: str) -> bool:
        """Return whether the room's state is in memory."""
        return room in self._rooms

    async def has(self, room: str) -> bool:
        """Return whether the room exists, without loading it."""
        return await self._store.last(room_log(room)) is not None

    async def room(self, room: str) -> Room:
        """Return a room's current state, loading it if necessary.

        Raises:
            NotFoundError: The room does not exist.
            StorageUnavailableError: The store is unavailable or contains an invalid record.
        """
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
            raise StorageUnavailableError(_READING)  # a peer's removal can arrive before the first load
        if self.directory.bus is None:
            raise NotFoundError("this bus has no users yet")
        # One loader at a time, each resuming where the last was cancelled. A large room takes longer to load than the
        # login timeout, and after a restart all its members connect at once, so independent loads would never finish.
        async with self._turns.setdefault(room, asyncio.Lock()):
            if room in self._rooms:
                return
            state = self._begun.pop(room, None) or Room(self.directory.bus, room)
            self._begin_hearing(room)
            try:
                await self._read_on(room_log(room), state)
                if state.head.sequence == 0:
                    raise NotFoundError("no such room, or you are not a member")
                self._keep(state)
            except asyncio.CancelledError:
                self._begun[room] = state
                if len(self._begun) > BEGUN_KEPT:
                    del self._begun[next(iter(self._begun))]
                raise
            finally:
                self._end_hearing(room)

    def _begin_hearing(self, room: str) -> None:
        """Track the room's new records until `_unwatch`, even while it is not cached."""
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
        # A writer and a reader may each have built a state. Keep the newer one.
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
        return StorageUnavailableError(f"a stored record is invalid: {error}; restore from a backup")

    async def extend(
        self,
        record: Record,
        room: Room | None,
        *,
        attachments: Mapping[str, bytes] | None = None,
        marks: Mapping[str, bytes | None] | None = None,
        beside: Sequence[Append] = (),
    ) -> None:
        """Store a checked record and apply it. The caller holds the log's lock and shields this from cancellation.

        Args:
            record: The record, which has passed the reducer's `check`.
            room: The room that it belongs to, or None for the directory.
            attachments: Sealed keys by recipient.
            index_entries: Index changes.
            extra_appends: Entries for other logs, written in the same transaction.

        Raises:
            HeadConflictError: Another writer appended first. Its records have been applied.
        """
        if room is not None:
            self._begin_hearing(room.id)  # another node may append right after this record
        try:
            await self._store.append(
                Append(record.log, record.sequence, record.raw, attachments or {}, marks or {}), *beside
            )
            # A store notification may have applied this record already.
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
            f"the log's head is record {taken.length}: fetch the new records and sign again",
            sequence=last.position if last else 0,
            hash=(Head(last.position, digest(last.value)) if last else EMPTY).hash,
        )

    def _apply(self, record: Record, room: Room | None) -> None:
        if room is None:
            self.directory.apply(record)
        else:
            room.apply(record, self.directory)


def _names(record: Record) -> int:
    return record.directory.sequence if record.directory else 0
