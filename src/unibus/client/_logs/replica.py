"""The client's verified copy of the directory and the room logs.

Trust rules:

1. Logs only grow. A log that is shorter on every node raises `LogRolledBackError`; one that differs from a verified
   head raises `LogForkedError`. A known room that disappears raises `RoomMissingError`, because even a former member
   may read the log up to their departure.
2. Each record's signature, position and permissions are checked by the same code as in the node (`LogInvalidError`).
3. Records are applied whole and in order, up to the first invalid one.
4. Verified heads are saved in the `TrustStore` before the caller acts on them.
5. A revoked device cannot extend a room's log by naming a directory head from before the revocation. Its last honest
   record may still be in flight, so this applies once the revocation is *settled* (its grace period is over) and the
   room has been synced since.
6. Other processes of this identity may have verified a newer head. If other tasks already read a log's state, new
   records are applied only once they are known to lead to that head. After a verification failure, nothing is encrypted
   until a sync succeeds (`is_suspect`).
7. Announced records follow the same rules. If one cannot be applied, the log is fetched instead.
8. Only the user can accept a rollback (see `rollback`). Each log is then verified again from its first record, and its
   state object is replaced.
9. A log ends for this version at a valid record that raises it to an unknown level (`UpgradeRequiredError`). That head
   is saved too, so the node cannot get the client to continue by hiding the record later.
10. A log's first sync may start from a `LogCache`, but only at or before the saved head, and only if the records from
    there lead to it. The result is then the same as without the cache.
11. Nothing is saved or used unless the directory confirms the CA of the line on which it arrived (see `Line`).
12. A head in the node's listing of rooms replaces a fetch only if that fetch would change nothing: the head is the
    saved one, the log is not suspect, and no revocation has settled since the room's last fetch.

A writer can send any number of frames that refer to nonexistent records. Syncs triggered by frames therefore go through
`sync_until` and `sync_since`, where one request covers all frames that arrived before it started.
"""

import asyncio
import logging
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import aclosing, contextmanager
from copy import deepcopy
from math import inf
from typing import NamedTuple

from yarl import URL

from unibus._errors import (
    HeadConflictError,
    LogForkedError,
    LogInvalidError,
    LogRolledBackError,
    LostRoomError,
    RewrittenLogError,
    RoomMissingError,
    ShortenedLogError,
)
from unibus.client._http.api import ControlApi
from unibus.client._http.line import NodeCaContext
from unibus.client._http.pages import read_pages
from unibus.client._logs.unknown_devices import describe_unknown_device, find_unknown_devices
from unibus.client._state.log_cache import LogCache
from unibus.client._state.rollback_facts import collect_rollback_facts
from unibus.client._state.trust_store import DEVICE_PREFIX, TrustStore
from unibus.crypto.heads import EMPTY_HEAD, Head
from unibus.crypto.nkeys import DeviceId
from unibus.errors import (
    NotFoundError,
    RollbackError,
    UnavailableError,
    UnibusError,
    UnknownUserError,
    UpgradeRequiredError,
    VerificationError,
)
from unibus.errors._remedies import Advice, Remedy
from unibus.model.api.schemas import RecordsPage
from unibus.model.directory import Directory
from unibus.model.levels import is_supported
from unibus.model.names import check_room_id
from unibus.model.records import DIRECTORY, ROOM_PREFIX, Record, is_unsupported_upgrade, read_record, room_log
from unibus.model.room import VerifiedRoom

MIN_SYNC_INTERVAL = 0.1
"""Seconds between a sync that found nothing and the next one that a frame triggers. Syncs that find records are not
throttled, because a member has to append a record to cause each one.
"""
ROLLBACK_POLL_INTERVAL = 2.0  # seconds
_ROLLBACKS: dict[type[VerificationError], type[RollbackError]] = {
    LogRolledBackError: ShortenedLogError,
    LogForkedError: RewrittenLogError,
    RoomMissingError: LostRoomError,
}
_ROLLBACK_ADVICE = (
    "the node is hiding records or was restored to an earlier state; "
    "if its operator confirms a restore, run `unibus rollback accept`"
)

logger = logging.getLogger("unibus.client.devices")


class _Checkpoint(NamedTuple):
    """A log's stored head, level and settled revocation, and the trust store's generation, at the start of a sync."""

    head: Head
    level: int
    settled_revocation: int
    generation: int


class LogReplica:
    """Verified state of one bus as one client sees it."""

    def __init__(
        self, api: ControlApi, trust_store: TrustStore, bus: str, device: DeviceId, cache: LogCache | None = None
    ) -> None:
        self._api = api
        self._cache = cache
        self.device = device
        self.user = ""
        """The id of the device's user, from the first directory sync on."""
        self._trust_store = trust_store
        self.bus = bus
        self.directory = Directory()
        self.rooms: dict[str, VerifiedRoom] = {}
        self.upgraded: dict[str, Directory | VerifiedRoom] = {}
        """By log: the state at the record that raised the log to an unsupported level. Later records are unknown."""
        self._locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._frame_sync_locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._last_empty_sync: dict[tuple[str, URL], float] = {}
        """Start time of the latest sync that found nothing, by log and node."""
        self._synced_at: dict[str, float] = {}
        """Start time (`time.monotonic`) of each log's latest sync, if it succeeded."""
        self.max_age = 0.0
        """Seconds for which calls may reuse a sync. The CLI raises this limit, so a command's calls share syncs."""
        self._suspect_logs: set[str] = set()
        self._generations: dict[str, int] = {}
        """The trust store's generation in which each log's state was verified."""
        self._outage_at: float | None = None
        self._reported_devices: set[DeviceId] = set()
        self.on_room_replaced: Callable[[str], None] = lambda _: None
        """Called with the id of a room whose state was replaced after a rollback."""
        self.observers: set[Callable[[Directory | VerifiedRoom, Sequence[Record]], None]] = set()
        """Called with newly verified records. A log's first sync reports all of them at once, if it succeeds."""

    @property
    def node_count(self) -> int:
        """The number of known nodes."""
        return len(self._api.nodes)

    def get_state(self, log: str) -> Directory | VerifiedRoom | None:
        """Return a log's verified state, or None if it was never synced."""
        if log.startswith(ROOM_PREFIX):
            return self.rooms.get(log.removeprefix(ROOM_PREFIX))
        return self.directory if log == DIRECTORY else None

    def fork_error(self, room: VerifiedRoom) -> VerificationError | None:
        """Return an error if an owner has seen a different log of `room`; see `ForkEvidence`."""
        return self._trust_store.fork_evidence.get_error(room, self.directory)

    def is_suspect(self, room: str) -> bool:
        """Return whether the last sync of the room or the directory failed verification, or preceded a rollback."""
        return any(log in self._suspect_logs or self._is_superseded(log) for log in (DIRECTORY, room_log(room)))

    def _is_superseded(self, log: str) -> bool:
        return self._generations.get(log, self._trust_store.generation) != self._trust_store.generation

    @property
    def recent(self) -> float:
        """The `since` argument that lets a call reuse a sync from the last `max_age` seconds.

        Signing on a slightly outdated log is safe, because the node rejects a record that misses a removal.
        """
        return time.monotonic() - self.max_age

    def synced_since(self, log: str, since: float) -> bool:
        """Return whether the log's latest sync succeeded and started after `since`, so that it need not be repeated."""
        return self._synced_at.get(log, -inf) > since and not self._is_superseded(log)

    def record_outage(self) -> None:
        """Record that the connection was lost, so the node may have been restored."""
        self._outage_at = time.monotonic()

    async def wait_out_rollback(self, room: str) -> None:
        """Wait until the user accepts a rollback or the node has the records again."""
        while True:
            await asyncio.sleep(ROLLBACK_POLL_INTERVAL)
            self._api.check_open()
            try:
                await self.catch_up(room)
            except RollbackError, UnavailableError:
                continue
            return

    async def check_current(self, room: str) -> None:
        """Sync the directory and a room, unless both have been verified since the last outage."""
        if self.is_suspect(room):
            await self.catch_up(room)
        elif self._outage_at is not None:
            await self.catch_up(room, self._outage_at)

    async def sync(self, log: str, since: float = inf) -> Directory | VerifiedRoom:
        """Fetch and verify the new records of the directory or a room, unless `synced_since`."""
        room = log.removeprefix(ROOM_PREFIX)
        return await (self.sync_directory(since=since) if log == DIRECTORY else self.sync_room(room, since=since))

    async def sync_directory(self, *, since: float = inf) -> Directory:
        """Fetch and verify the directory's new records, unless `synced_since`.

        Raises:
            VerificationError: The node violated a trust rule.
        """
        since = min(since, time.monotonic())  # waiters share any sync that started after their call
        async with self._locks[DIRECTORY]:
            if not self.synced_since(DIRECTORY, since):
                with self._track_verification(DIRECTORY):
                    await self._sync_directory()
        return self.directory

    async def _sync_directory(self) -> None:
        checkpoint = self._load_checkpoint(DIRECTORY)
        state = Directory() if self._is_superseded(DIRECTORY) else self.directory
        state = await self._sync_with_cache(DIRECTORY, state, checkpoint, save=True)
        if (user := state.active_user_of(self.device)) is None:
            raise UnknownUserError
        self.directory = state
        self.user = user
        self._generations[DIRECTORY] = checkpoint.generation

    async def fetch_confirmed_ca(self, node: URL) -> NodeCaContext | None:
        """Return the CA that `node` offers now, or raise unless the directory that the node serves confirms the CA.

        The records may come from an impostor who is a member, so they are applied to a copy of the directory.
        """
        trust_store = TrustStore()
        trust_store.record_head(DIRECTORY, self._load_checkpoint(DIRECTORY).head)
        async with self._api.on_new_line(node) as api:
            trial = LogReplica(api, trust_store, self.bus, self.device)
            if not self._is_superseded(DIRECTORY):
                trial.directory = deepcopy(self.directory)
            await trial.sync_directory()
        return api.line.ca

    async def catch_up(self, room: str, since: float = inf) -> None:
        """Sync the directory and a room, sharing any sync that starts after this call or after `since`."""
        since = min(since, time.monotonic())
        await self.sync_directory(since=since)
        await self.sync_room(room, since=since)

    async def sync_room(
        self, room: str, *, since: float = inf, as_invitee: bool = False, save: bool = True
    ) -> VerifiedRoom:
        """Fetch and verify a room's new records, unless `synced_since`.

        Without `save`, the caller must save the trust store before it uses the room.

        Raises:
            NotFoundError: This identity is not a member, nor an invitee if `as_invitee` is set.
            VerificationError: The node violated a trust rule.
        """
        check_room_id(room)
        async with self._locks[room_log(room)]:
            if not self.synced_since(room_log(room), since):
                with self._track_verification(room_log(room)):
                    await self._sync_room(room, save=save)
        state = self.rooms[room]
        if self.user in state.invitations and (invitation := state.open_invitations(self.directory).get(self.user)):
            if as_invitee:
                return state
            raise not_accepted_error(state.name, room, self.directory.handle_of(invitation.inviter))
        if state.is_former_member(self.user):
            raise NotFoundError(f"you are no longer in the room {state.name!r}")
        return state

    async def _sync_room(self, room: str, *, save: bool) -> None:
        log = room_log(room)
        checkpoint = self._load_checkpoint(log)
        if self._is_superseded(DIRECTORY):
            await self.sync_directory()
        superseded = self._is_superseded(log)
        state = self.rooms[room] if room in self.rooms and not superseded else VerifiedRoom(self.bus, room)
        try:
            state = await self._sync_with_cache(log, state, checkpoint, save=save)
        except NotFoundError as error:
            name = self._trust_store.get_room_name(room)
            if name is None:
                raise
            raise RoomMissingError(
                f"room {name!r} ({room}) is missing on the node, and there is no record that you left it"
            ) from error
        if state.head.sequence == 0:
            raise NotFoundError(f"room {room} does not exist, or you are not a member")
        self.rooms[room] = state
        self._generations[log] = checkpoint.generation
        if superseded:
            self.on_room_replaced(room)
        if self._cache is not None and self.user not in state.roles:
            await asyncio.to_thread(self._cache.discard, log)

    async def confirm_heads(self, heads: Mapping[str, Head], requested_at: float) -> None:
        """Count the unchanged rooms as synced, given the heads that the node has listed by room id (rule 12).

        `requested_at` is the `time.monotonic` at which the listing was requested.
        """
        store = self._trust_store
        directory = self.directory
        missing = [room for room in heads if room not in self.rooms and room_log(room) in store.heads]
        cached = await asyncio.to_thread(self._cache.load_rooms, missing, directory) if self._cache and missing else {}
        if self.observers or directory is not self.directory:  # observers are promised every record
            cached = {}

        store.reload()
        settled_revocation = store.revocation.settled_at(time.time())
        for room, head in heads.items():
            log = room_log(room)
            state = self.rooms.get(room, cached.get(room))
            if state is None or self._locks[log].locked() or self.is_suspect(room):
                continue
            if state.head == head == store.heads.get(log) and store.get_settled_revocation(log) >= settled_revocation:
                self.rooms[room] = state
                self._generations[log] = store.generation
                self._synced_at[log] = max(self._synced_at.get(log, -inf), requested_at)

    async def apply_announced(self, log: str, raw_records: Sequence[bytes]) -> bool:
        """Apply announced records. Return False if the log must still be fetched.

        Announcements can be lost, late or reordered, so a record that does not fit is not an error.
        """
        async with self._locks[log]:
            state = self.get_state(log)
            if state is None or log in self._suspect_logs:
                return False
            try:
                await self._apply_announced(log, state, [read_record(raw) for raw in raw_records])
            except UnibusError:
                return False
        return bool(state.active_user_of(self.device)) if isinstance(state, Directory) else self.user in state.roles

    async def _apply_announced(self, log: str, state: Directory | VerifiedRoom, records: Sequence[Record]) -> None:
        new_records = [record for record in records if state.head_at(record.sequence) != record.head]
        if not new_records:
            return
        checkpoint = self._load_checkpoint(log)
        if self._is_superseded(log) or self._is_superseded(DIRECTORY):
            raise HeadConflictError("the log must be verified again after a rollback")
        settled_revocation = self._trust_store.revocation.settled_at(time.time())
        # Rule 5 needs to know where the log ended when the revocation settled, and only a fetch shows that. A record
        # that names the revocation needs no fetch: `VerifiedRoom.check` then rejects a revoked signer by itself.
        if any(
            record.directory is not None and record.directory.sequence < settled_revocation for record in new_records
        ):
            raise HeadConflictError("the record refers to a directory head from before a known revocation")
        if any(map(is_unsupported_upgrade, new_records)):
            raise HeadConflictError("the log's level was raised, which a fetch must confirm")
        check_chain(log, state.head, new_records, checkpoint.head)
        for record in new_records:
            await self._apply(log, state, record, checkpoint)
        self._record_checkpoint(log, state, settled_revocation, checkpoint)
        await self._trust_store.save()

    def _load_checkpoint(self, log: str) -> _Checkpoint:
        """Read the log's checkpoint from the trust store.

        Call this before fetching. Afterwards, another process may have stored a head that is newer than the response.
        """
        store = self._trust_store
        store.reload()
        head = store.heads.get(log, EMPTY_HEAD)
        level = store.levels.get(log, 1)
        return _Checkpoint(head, level, store.get_settled_revocation(log), store.generation)

    @contextmanager
    def _track_verification(self, log: str) -> Iterator[None]:
        started_at = time.monotonic()
        self._synced_at[log] = -inf
        try:
            yield
        except VerificationError as error:
            self._suspect_logs.add(log)
            if rollback := _ROLLBACKS.get(type(error)):
                raise rollback(f"{error.message}; {_ROLLBACK_ADVICE}") from error
            raise
        except UpgradeRequiredError:
            self._suspect_logs.add(log)
            raise
        self._suspect_logs.discard(log)
        self._synced_at[log] = started_at

    async def sync_until(self, log: str, condition: Callable[[], bool], received_at: float | None = None) -> None:
        """Sync `log` from one node after another, until the log has the records that a frame refers to.

        The records may not exist, as the sender may be lying. So each node is tried only once, and a node that lacks
        the records is not treated as faulty.

        `condition` returns whether the records are present. Syncs that started after `received_at`, the frame's arrival
        (`time.monotonic`), are not repeated. None forces a sync.
        """
        if condition():
            return
        nodes = self._api.nodes
        first_working = None
        async with self._frame_sync_locks[log]:
            try:
                for node in nodes:
                    if condition():
                        break
                    nodes.prefer(node)
                    await self._sync_throttled(log, received_at)
                    first_working = first_working or nodes.current
            finally:
                if first_working is not None and not condition():
                    nodes.prefer(first_working)

    async def sync_since(self, log: str, received_at: float) -> None:
        """Ensure that `log` is at least as recent as it was at `received_at` (`time.monotonic`)."""
        async with self._frame_sync_locks[log]:
            await self._sync_throttled(log, received_at)

    async def _sync_throttled(self, log: str, received_at: float | None) -> None:
        key = log, self._api.nodes.current
        last_empty = self._last_empty_sync.get(key)
        if last_empty is not None and received_at is not None:
            if received_at < last_empty:
                return  # that sync would have found every record known to the sender
            await asyncio.sleep(last_empty + MIN_SYNC_INTERVAL - time.monotonic())
        started_at = time.monotonic()
        previous_count = self._record_count(log)
        await self.sync(log)
        if self._record_count(log) == previous_count:
            self._last_empty_sync[key] = started_at

    def _record_count(self, log: str) -> int:
        state = self.get_state(log)
        return 0 if state is None else state.head.sequence

    async def _sync_with_cache[State: (Directory, VerifiedRoom)](
        self, log: str, state: State, checkpoint: _Checkpoint, *, save: bool
    ) -> State:
        """Sync `state` and return it. If `state` is empty, a cached state may be synced and returned instead."""
        if self._cache is None or state.head != EMPTY_HEAD:
            await self._sync(log, state, checkpoint, save=save)
            return state
        cached = await asyncio.to_thread(self._cache.load, log, self.directory)
        if not isinstance(cached, type(state)) or cached.head.sequence > checkpoint.head.sequence or self.observers:
            cached = state  # observers are promised every record
        start = cached.head
        try:
            await self._sync(log, cached, checkpoint, save=save)
        except LogForkedError:
            if start in {EMPTY_HEAD, checkpoint.head}:
                raise
            # The cache may be from before a rollback, so fetch the whole log. If that log does contain the cached head,
            # the node's first response was false.
            cached = state
            await self._sync(log, cached, checkpoint, save=save)
            if cached.head_at(start.sequence) == start:
                raise
        if cached.head != start:
            # The caller holds the log's lock, so the state cannot change while the thread saves it.
            await asyncio.to_thread(self._cache.save, log, cached, self.directory)
        return cached

    async def _sync(self, log: str, state: Directory | VerifiedRoom, checkpoint: _Checkpoint, *, save: bool) -> None:
        self._generations.setdefault(log, checkpoint.generation)
        settled_revocation = self._trust_store.revocation.settled_at(time.time())
        reported_head, first_records = await self._fetch_and_apply(log, state, checkpoint)
        _check_reported_head(log, state, reported_head)
        _require_head(log, state, checkpoint.head)
        self._record_checkpoint(log, state, settled_revocation, checkpoint)
        if save:
            await self._trust_store.save()
        self._notify(state, first_records)

    async def _fetch_and_apply(
        self, log: str, state: Directory | VerifiedRoom, checkpoint: _Checkpoint
    ) -> tuple[Head, Sequence[Record]]:
        """Fetch the records after the head of `state`, and verify and apply each record.

        Returns:
            The head that the node reports, and the records of a first sync that observers have yet to receive.
        """
        in_use = state.head != EMPTY_HEAD  # other tasks may read the state during this sync
        trusted_head = checkpoint.head
        reported_head = state.head
        min_sequence = max(state.head.sequence, trusted_head.sequence)

        def fetch(after: int) -> Awaitable[RecordsPage]:
            return self._api.get_records(log, after, min_sequence)

        pending: list[Record | UnibusError] = []
        first_records: list[Record] | None = [] if self.observers and self.get_state(log) is None else None
        async with aclosing(read_pages(fetch, state.head.sequence)) as pages:
            async for page in pages:
                pending += page.records
                reported_head = page.head
                if any(map(is_unsupported_upgrade, page.records)):
                    await self._stop_at_upgrade(log, state, pending, checkpoint)
                if in_use:
                    if state.head.sequence + len(pending) < trusted_head.sequence:
                        continue
                    check_chain(log, state.head, pending, trusted_head)
                for record in pending:
                    await self._apply(log, state, record, checkpoint)
                if first_records is not None:
                    first_records += (record for record in pending if isinstance(record, Record))
                pending.clear()
        return reported_head, first_records or ()

    async def _stop_at_upgrade(
        self,
        log: str,
        state: Directory | VerifiedRoom,
        records: Sequence[Record | UnibusError],
        checkpoint: _Checkpoint,
    ) -> None:
        """Verify `records` up to the upgrade to an unsupported level, save that head and raise `UpgradeRequiredError`.

        A newer release may have saved a later head, which this version cannot verify. So by rule 6, the
        records are applied to a copy of the state that other tasks read.

        A later saved head at a supported level means a fork. Without this check, anyone who was ever entitled to raise
        the level could still do so, by branching from an old record.
        """
        state = deepcopy(state)
        for record in records:
            if is_supported(state.level):
                await self._apply(log, state, record, checkpoint)
        if is_supported(checkpoint.level) or checkpoint.head.sequence <= state.head.sequence:
            _require_head(log, state, checkpoint.head)
            # This is not where the log ends, so it settles nothing for rule 5.
            self._record_checkpoint(log, state, checkpoint.settled_revocation, checkpoint)
            await self._trust_store.save()
        self.upgraded[log] = state
        state.check_supported()

    def _notify(self, state: Directory | VerifiedRoom, records: Sequence[Record]) -> None:
        for observer in self.observers if records else ():
            observer(state, records)

    async def _apply(
        self, log: str, state: Directory | VerifiedRoom, record: Record | UnibusError, checkpoint: _Checkpoint
    ) -> None:
        if isinstance(state, VerifiedRoom) and isinstance(record, Record):
            await self._sync_directory_for(record)  # outside the try: a failed fetch does not make the record invalid
        try:
            if isinstance(record, UnibusError):
                raise record
            if isinstance(state, Directory):
                if state.bus is None and record.head.hash != self.bus:
                    raise LogForkedError(
                        f"the node's directory does not start with the first record of bus {self.bus}; check the URL"
                    )
                state.check(record)
                state.apply(record)
            else:
                state.check(record, self.directory)
                self._check_signer(log, record, checkpoint)
                state.apply(record, self.directory)
        except HeadConflictError as error:
            raise LogForkedError(f"the node's {log} log does not continue the verified log: {error}") from error
        except VerificationError:
            raise
        except UnibusError as error:
            raise _invalid_record_error(log, state.head.sequence + 1, error) from error
        if self.get_state(log) is state:
            self._notify(state, [record])

    async def _sync_directory_for(self, record: Record) -> None:
        directory_head = record.directory
        if directory_head is not None:  # the current node may lag behind the signer's
            await self.sync_until(DIRECTORY, lambda: directory_head.sequence <= self.directory.head.sequence)

    def _check_signer(self, log: str, record: Record, checkpoint: _Checkpoint) -> None:
        device = self.directory.devices[record.device]
        if record.sequence > checkpoint.head.sequence and (device.revoked or inf) <= checkpoint.settled_revocation:
            handle = self.directory.handle_of(device.user)
            raise LogInvalidError(f"record {record.sequence} of {log} is signed by {handle}, who was already revoked")

    def _record_checkpoint(
        self, log: str, state: Directory | VerifiedRoom, settled_revocation: int, previous: _Checkpoint
    ) -> None:
        if isinstance(state, Directory):
            self._api.line.confirm(self._api.url, state.node_ca, knows_directory=previous.head != EMPTY_HEAD)
            self._warn_about_unknown_devices(state)
        if previous.generation != self._trust_store.generation:
            return  # a rollback was accepted during this sync
        if isinstance(state, Directory):
            changed_roles = {**state.changed_roles, **_list_devices(state, self.device)}
            self._trust_store.record_head(log, state.head, changed_roles, state.level)
            self._trust_store.record_revocation(state.last_revocation, time.time())
            self._trust_store.has_node_ca |= state.node_ca is not None
        else:
            self._trust_store.record_head(log, state.head, dict(state.changed_roles), state.level)
            is_member = self.user in state.roles
            if is_member:  # a former member sees only part of the log, so their sync does not show where it ends
                self._trust_store.record_settled_revocation(log, settled_revocation)
            self._trust_store.record_room(state.id, state.head.sequence, state.name if is_member else None)
        self._trust_store.record_rollback_facts(log, state.head, collect_rollback_facts(state))

    def _warn_about_unknown_devices(self, directory: Directory) -> None:
        """Warn about each unconfirmed device of this user, once per client.

        Without a state file no confirmation is saved, so only devices that were added since the last sync are reported.
        """
        store = self._trust_store
        after = 0 if store.path else store.heads.get(DIRECTORY, directory.head).sequence
        for device in find_unknown_devices(directory, self.device, store.known_devices):
            if device.added > after and device.id not in self._reported_devices:
                self._reported_devices.add(device.id)
                store.reload()  # another process may have added it during this sync
                if device.id.nkey not in store.known_devices:
                    logger.warning("%s", describe_unknown_device(directory, device))


def _list_devices(directory: Directory, device: DeviceId) -> dict[str, str | None]:
    """Return the entries of `TrustStore.changed_roles` for devices."""
    own = directory.devices.get(device)
    names: dict[DeviceId, str | None] = {item.id: item.name for item in directory.devices_of(own.user)} if own else {}
    return {DEVICE_PREFIX + key.nkey: name for key, name in (names | dict.fromkeys(directory.revoked_devices)).items()}


def not_accepted_error(name: str, room: str, inviter: str) -> NotFoundError:
    """Return the error for using a room to which this identity is only invited."""
    failure = f"{inviter} invited you to the room {name!r}, but you have not accepted"
    return NotFoundError(Advice(failure, Remedy.ACCEPT_INVITATION, room=room))


def check_chain(log: str, head: Head, records: Sequence[Record | UnibusError], trusted_head: Head) -> None:
    """Check that `records` lead from `head` to `trusted_head`, unless `head` is already past it.

    Raises:
        LogForkedError: They lead to another head.
        LogInvalidError: A record is malformed.
    """
    if trusted_head.sequence < head.sequence:
        return
    for record in records[: trusted_head.sequence - head.sequence]:
        if isinstance(record, UnibusError):
            raise _invalid_record_error(log, head.sequence + 1, record) from record
        if record.previous != head.digest:
            raise _forked_error(log, trusted_head)
        head = record.head
    if head != trusted_head:
        raise _forked_error(log, trusted_head)


def _check_reported_head(log: str, state: Directory | VerifiedRoom, reported_head: Head) -> None:
    """Check that the records which the node returned lead to the head that the node reports."""
    if state.head.sequence < reported_head.sequence:
        raise LogInvalidError(
            f"the node reports {reported_head.sequence} records in the {log} log but returned {state.head.sequence}"
        )
    if state.head_at(reported_head.sequence) not in {reported_head, None}:
        raise LogForkedError(f"the head that the node reports for the {log} log does not match its records")


def _require_head(log: str, state: Directory | VerifiedRoom, trusted_head: Head) -> None:
    if trusted_head != EMPTY_HEAD and state.head_at(trusted_head.sequence) != trusted_head:
        raise _forked_error(log, trusted_head)


def _forked_error(log: str, trusted_head: Head) -> LogForkedError:
    """Return the error for a log that does not contain a verified head."""
    return LogForkedError(f"the node's {log} log differs from the verified log at record {trusted_head.sequence}")


def _invalid_record_error(log: str, sequence: int, error: UnibusError) -> LogInvalidError:
    """Return the error for a record that failed verification."""
    return LogInvalidError(f"record {sequence} of {log} is invalid: {error}")
