"""The daemon's verified in-memory state: the whole directory and an LRU cache of rooms.

The state is built from stored records with the same checks that clients apply, so a tampered store fails to load.
Services change the state only through `append`. If a newer node raises a log to an unsupported protocol level, the log
is read only up to the upgrade record. Such a log cannot grant access, because an unread record could be a removal.
"""

import asyncio
from collections import Counter, OrderedDict
from collections.abc import Mapping, Sequence
from weakref import WeakValueDictionary

import structlog
from cachetools import FIFOCache

from unibus._errors import HeadConflictError, NodeOutdatedError, StorageUnavailableError
from unibus._util.tasks import map_in_threads
from unibus.crypto.heads import EMPTY_HEAD, Head, digest
from unibus.errors import NotFoundError, UnibusError
from unibus.model.api.damage import Damage
from unibus.model.directory import Directory
from unibus.model.levels import is_supported
from unibus.model.records import DIRECTORY, ROOM_PREFIX, Record, is_unsupported_upgrade, read_records, room_log
from unibus.model.room import VerifiedRoom
from unibus.server.services.limits.record_quota import charged_device, stored_size
from unibus.server.services.state.migration_log import MIGRATION_LOG, MigrationEntry, last_migration
from unibus.server.store.damage import DamageTracker
from unibus.server.store.interface import Append, PositionConflictError, Store

PAGE_SIZE = 500
MAX_CACHED_ROOMS = 2048
MAX_PARTIAL_ROOMS = 64
MIGRATION_IN_PROGRESS = "a restore or migration to this cluster is in progress: wait for the node with --import"
_STILL_LOADING = "this node is still loading the bus's records: try again"
_INVALID_DIRECTORY = (
    "this node's copy of the directory has an invalid record: if the other nodes are healthy, start this one with an "
    "empty data directory; otherwise restore a backup"
)

logger = structlog.stdlib.get_logger("unibus.state")


class InvalidRecordError(StorageUnavailableError):
    """A stored record violates its log's rules, so reading it again does not help."""


def check_level(state: Directory | VerifiedRoom) -> None:
    """Raise `NodeOutdatedError` if this node cannot follow a log beyond the head of `state`."""
    if not is_supported(state.level):
        subject, extra = ("the bus", {}) if isinstance(state, Directory) else (f"room {state.id}", {"room": state.id})
        message = f"a newer unibus has raised {subject} to protocol level {state.level}: upgrade this node"
        raise NodeOutdatedError(message, **extra)


class StateCache:
    """Caches the directory and rooms. `lock(log)` serializes changes to one log."""

    def __init__(self, store: Store, damage: DamageTracker | None = None) -> None:
        self._damage = damage or DamageTracker()
        self._store = store
        self._loaded = False
        self.directory = Directory()
        self.directory_bytes: Counter[str] = Counter()
        """The bytes of directory records that count towards each user's total quota."""
        self.directory_damage: str | None = None
        """Set while an invalid record hides the rest of the directory, which could hold a revocation."""
        self.restore_cutoff = 0
        """Requests and invites dated up to this Unix time may have been used before the last restore, which lost the
        evidence of that use. 0 if there was no restore.
        """
        self._migration: MigrationEntry | None = None
        self._migration_log_loaded = 0  # the migration log's length when it was last loaded
        self._migration_log_latest = 0  # the migration log's newest position that the store has reported
        self._rooms: OrderedDict[str, VerifiedRoom] = OrderedDict()
        self._watch_counts: Counter[str] = Counter()
        self._partial_rooms: FIFOCache[str, VerifiedRoom] = FIFOCache(MAX_PARTIAL_ROOMS)
        """Rooms whose loading was cancelled, kept so that the next caller can resume."""
        self._latest_positions: dict[str, int] = {}
        """The newest known position of the directory and of each room that is cached or in use."""
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._load_locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    def lock(self, log: str) -> asyncio.Lock:
        """Return a log's lock. Hold it from the first check until the change is applied."""
        return self._locks.setdefault(log, asyncio.Lock())

    def on_record(self, log: str, position: int) -> None:
        """Register that the store has a new record, so that later reads catch up to it."""
        room = log.removeprefix(ROOM_PREFIX)
        if log == MIGRATION_LOG:
            self._migration_log_latest = position
        elif log == DIRECTORY or room in self._rooms or room in self._watch_counts:
            self._latest_positions[log] = position

    async def refresh(self) -> None:
        """Call `load` if the directory is known to have new records."""
        if self._latest_positions.get(DIRECTORY, 0) > self.directory.head.sequence:
            await self.load()

    async def load(self) -> None:
        """Read new directory records from the store.

        Raises:
            StorageUnavailableError: The store is unavailable or contains an invalid record.
        """
        while True:
            before, _ = await last_migration(self._store)
            await self._catch_up(DIRECTORY, self.directory)
            self._migration_log_loaded, self._migration = await last_migration(self._store)
            if self._migration_log_loaded == before:  # otherwise this may have read a partly migrated directory
                break
        self._loaded = True
        self.directory_damage = None

    @property
    def migrating(self) -> bool:
        """Whether a migration into this store is in progress."""
        started = self._migration is not None and self._migration.stage == "started"
        return started or self._migration_log_latest > self._migration_log_loaded

    @property
    def migration_cutoff(self) -> int:
        """The Unix time up to which requests need a server nonce, as the migration's source may have accepted them."""
        return self._migration.replay_cutoff if self._migration is not None else 0

    def check_loaded(self) -> None:
        """Check that the store is up to date and has been loaded. Unlike `check_current`, this allows a migration.

        Raises:
            StorageUnavailableError: The store is stale, or the directory is still loading.
        """
        self._store.check_current()
        if not self._loaded:
            raise StorageUnavailableError(_STILL_LOADING)

    def check_current(self) -> None:
        """Check that the state can be used for authorization. A stale directory could include revoked users.

        Raises:
            StorageUnavailableError: The state is stale, loading, being migrated, damaged or too new.
        """
        self.check_loaded()
        self.check_open()

    def check_open(self) -> None:
        """Raise `StorageUnavailableError` if a migration is in progress, or the directory is damaged or too new."""
        if self.migrating:
            raise StorageUnavailableError(MIGRATION_IN_PROGRESS)
        if self.directory_damage is not None:
            raise StorageUnavailableError(self.directory_damage)
        check_level(self.directory)

    def bus_id(self) -> str | None:
        """Return the bus ID, or None if the bus has not been created.

        Raises:
            StorageUnavailableError: This node's state may be stale.
        """
        self.check_current()
        return self.directory.bus

    def is_cached(self, room: str) -> bool:
        """Return whether the room's state is in memory."""
        return room in self._rooms

    async def room_exists(self, room: str) -> bool:
        """Return whether the room exists, without loading it."""
        return await self._store.last(room_log(room)) is not None

    async def room(self, room: str) -> VerifiedRoom:
        """Return a room's current state, loading it if necessary.

        Raises:
            NotFoundError: The room does not exist.
            StorageUnavailableError: The store is unavailable or contains an invalid record.
            NodeOutdatedError: This node does not support the room's protocol level.
        """
        state = await self.readable_part(room)
        check_level(state)
        return state

    async def readable_part(self, room: str) -> VerifiedRoom:
        """Like `room`, but if the room's protocol level is unsupported, return the state at the upgrade record."""
        log = room_log(room)
        if room not in self._rooms:
            await self._load_room(room)
        state = self._rooms[room]
        self._rooms.move_to_end(room)
        if self._latest_positions.get(log, 0) > state.head.sequence:
            await self._catch_up(log, state)
        return state

    async def _load_room(self, room: str) -> None:
        if not self._loaded:
            # Reached when another node's record removes a member before this node has loaded the directory.
            raise StorageUnavailableError(_STILL_LOADING)
        if self.directory.bus is None:
            raise NotFoundError("this bus has no users yet: its operator must run `unibus init HANDLE`")
        # One loader at a time, each resuming where the last was cancelled. A large room takes longer to load than the
        # login timeout, and after a restart all its members connect at once, so independent loads would never finish.
        async with self._load_locks.setdefault(room, asyncio.Lock()):
            if room in self._rooms:
                return
            state = self._partial_rooms.pop(room, None) or VerifiedRoom(self.directory.bus, room)
            self._watch(room)
            try:
                await self._catch_up(room_log(room), state)
                if state.head.sequence == 0:
                    raise NotFoundError("no such room, or you are not a member")
                self._cache_room(state)
            except asyncio.CancelledError:
                self._partial_rooms[room] = state
                raise
            finally:
                self._unwatch(room)

    def _watch(self, room: str) -> None:
        """Track the room's new records until `_unwatch`, even while it is not cached."""
        self._watch_counts[room] += 1

    def _unwatch(self, room: str) -> None:
        self._watch_counts[room] -= 1
        if not self._watch_counts[room]:
            del self._watch_counts[room]
        self._drop_position(room)

    def _drop_position(self, room: str) -> None:
        if room not in self._rooms and room not in self._watch_counts:
            self._latest_positions.pop(room_log(room), None)

    def _cache_room(self, state: VerifiedRoom) -> None:
        # A writer and a reader may each have built a state. Keep the newer one.
        cached = self._rooms.get(state.id)
        if cached is None or cached.head.sequence < state.head.sequence:
            self._rooms[state.id] = state
        while len(self._rooms) > MAX_CACHED_ROOMS:
            evicted, _ = self._rooms.popitem(last=False)
            self._drop_position(evicted)

    async def _catch_up(self, log: str, state: Directory | VerifiedRoom) -> None:
        """Apply the records that `state` does not have yet. Concurrent calls apply each record only once."""
        while is_supported(state.level) and (page := await self._store.entries(log, state.head.sequence, PAGE_SIZE)):
            records = await map_in_threads(read_records, [entry.value for entry in page])
            for position, record in enumerate(records, page[0].position):
                if not is_supported(state.level):
                    return
                if isinstance(record, UnibusError):
                    raise self._report_damage(log, record) from record
                if state is not self.directory and _directory_sequence(record) > self.directory.head.sequence:
                    await self.load()
                    check_level(self.directory)
                if position == state.head.sequence + 1:
                    self._check_and_apply(log, record, state if isinstance(state, VerifiedRoom) else None)

    def _check_and_apply(self, log: str, record: Record, room: VerifiedRoom | None) -> None:
        try:
            if room is None:
                self.directory.check(record)
            else:
                room.check(record, self.directory)
            self._apply(record, room)
        except UnibusError as error:
            raise self._report_damage(log, error) from error
        if is_unsupported_upgrade(record):
            logger.warning("a newer unibus has raised the protocol level of a log: upgrade this node", log=log)

    def _report_damage(self, log: str, error: UnibusError) -> InvalidRecordError:
        self._damage.report(Damage(kind="log", name=log, detail=error.message))
        if log == DIRECTORY:
            self.directory_damage = _INVALID_DIRECTORY
        return InvalidRecordError(f"a stored record is invalid: {error}; restore from a backup")

    async def append(
        self,
        record: Record,
        room: VerifiedRoom | None,
        *,
        sealed_keys: Mapping[str, bytes] | None = None,
        index_entries: Mapping[str, bytes | None] | None = None,
        extra_appends: Sequence[Append] = (),
    ) -> None:
        """Store a checked record and apply it. The caller holds the log's lock and shields this from cancellation.

        Args:
            record: The record, which has passed `Directory.check` or `VerifiedRoom.check`.
            room: The room that it belongs to, or None for the directory.
            sealed_keys: By recipient. The store keeps them as the entry's attachments.
            index_entries: Index changes.
            extra_appends: Entries for other logs, written in the same transaction.

        Raises:
            HeadConflictError: Another writer appended first. Its records have been applied.
        """
        if room is not None:
            self._watch(room.id)  # another node may append right after this record
        try:
            await self._store.append(
                Append(record.log, record.sequence, record.raw, sealed_keys or {}, index_entries or {}), *extra_appends
            )
            # A store notification may have applied this record already.
            state = self.directory if room is None else room
            if state.head.sequence < record.sequence:
                self._apply(record, room)
            if room is not None:
                self._cache_room(room)
        except PositionConflictError as conflict:
            raise await self._catch_up_after_conflict(record.log, room, conflict) from conflict
        finally:
            if room is not None:
                self._unwatch(room.id)

    async def _catch_up_after_conflict(
        self, log: str, room: VerifiedRoom | None, conflict: PositionConflictError
    ) -> HeadConflictError:
        await self._catch_up(log, self.directory if room is None else room)
        last = await self._store.last(log)
        return HeadConflictError(
            f"the log's head is record {conflict.length}: fetch the new records and sign again",
            sequence=last.position if last else 0,
            hash=(Head(last.position, digest(last.value)) if last else EMPTY_HEAD).hash,
        )

    def _apply(self, record: Record, room: VerifiedRoom | None) -> None:
        if room is None:
            if device := charged_device(record, self.directory):
                self.directory_bytes[device.user] += stored_size(record, {})
            self.directory.apply(record)
        else:
            room.apply(record, self.directory)


def _directory_sequence(record: Record) -> int:
    return record.directory.sequence if record.directory else 0
