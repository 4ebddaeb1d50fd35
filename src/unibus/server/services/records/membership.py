"""The write path for signed logs: validate a record, append it, and apply its effects on the broker.

Appends are shielded from cancellation, so the log, the cached state and the broker stay consistent. They are also
idempotent: resubmitting a stored record succeeds.
"""

import asyncio
import hmac
import time
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Any, NamedTuple

from unibus._errors import (
    BootstrapTokenError,
    HeadConflictError,
    InviteExpiredError,
    LogForkedError,
    MalformedRecordError,
)
from unibus._util.rate_limit import TokenBuckets
from unibus._util.tasks import cancel_tasks, retrieve_exception
from unibus.crypto.encoding import unb64u
from unibus.crypto.heads import Head
from unibus.crypto.nkeys import DeviceId
from unibus.crypto.roomkey import sealed_digest
from unibus.crypto.sealing import SEALED_BYTES
from unibus.errors import (
    ConstraintError,
    ForbiddenError,
    InvalidInputError,
    LimitReachedError,
    NotFoundError,
    RateLimitedError,
    UnibusError,
    UnknownUserError,
)
from unibus.model.api.health import HeavyUser
from unibus.model.bodies import (
    DeviceAdd,
    DeviceRequest,
    DeviceRevoke,
    LogNote,
    RecoveryReplace,
    RoomAccept,
    RoomCreate,
    RoomDelete,
    RoomRetention,
    RoomRotate,
    UserJoin,
    UserLock,
)
from unibus.model.directory import Directory
from unibus.model.directory.node_ca import read_ca_note
from unibus.model.directory.rules import get_usable_invite
from unibus.model.directory.state import RECOVERY_NAME
from unibus.model.records import DIRECTORY, Record, is_unsupported_upgrade, read_record, room_log
from unibus.model.room import VerifiedRoom, check_recipients
from unibus.model.room.state import added_member
from unibus.model.sizes import pluralize
from unibus.server.services.audit import ANONYMOUS, AuditLog
from unibus.server.services.authorizer import check_invite_after_restore
from unibus.server.services.interfaces import BrokerEffects, OwnCa
from unibus.server.services.limits.record_quota import RecordLimits, RecordQuota, stored_size
from unibus.server.services.limits.recovery_limits import RemovalPriority, check_revocation_limit
from unibus.server.services.limits.repairs import rotation_causes
from unibus.server.services.limits.reserve import SpaceReserve, fraction_to_keep
from unibus.server.services.records.effects import Action, directory_actions, perform, revoked_access, room_actions
from unibus.server.services.records.follower import may_revoke_access
from unibus.server.services.state.room_index import (
    index_changes,
    invitation_index_key,
    member_index_key,
    read_usage,
    usage_index_key,
)
from unibus.server.services.state.state_cache import StateCache
from unibus.server.store.interface import Append, Store

NO_KEYS: Mapping[str, bytes] = frozendict()
UNPRIVILEGED_RATE = 1
"""Key rotations, deletions and notes per second that a member who is not an owner may append to one room's log."""
UNPRIVILEGED_BURST = 10
"""Records that a member may append at once before `UNPRIVILEGED_RATE` applies."""
MAX_DELETION_WAIT = 2.0
"""Seconds for which a response waits for frames to be deleted. It must stay below the clients' timeouts."""
MAX_INVITATIONS = 32
"""Unanswered invitations from one inviter to one user."""
_MAX_RATE_LIMIT_KEYS = 10_000
CLOCK_TOLERANCE = 300  # seconds between a record's `at` and this node's clock


class Appended(NamedTuple):
    """A log's new head, and the nodes that did not confirm that they enforce the record."""

    head: Head
    unconfirmed: list[str]


class MembershipService:
    """Appends records to the directory and to room logs.

    `clock` returns Unix seconds. `bootstrap` returns the bootstrap token, or None once the bus exists. `on_created` is
    called after the bus is created. `node_ca` is the node's own CA, if it has one.
    """

    def __init__(
        self,
        cache: StateCache,
        store: Store,
        effects: BrokerEffects,
        clock: Callable[[], float],
        *,
        audit: AuditLog,
        bootstrap: Callable[[], str | None],
        on_created: Callable[[], None],
        limits: RecordLimits,
        require_recovery_code: bool = True,
        reserve: SpaceReserve | None = None,
        node_ca: OwnCa | None = None,
    ) -> None:
        self._cache = cache
        self._store = store
        self._effects = effects
        self._clock = clock
        self._audit = audit
        self._bootstrap = bootstrap
        self._on_created = on_created
        self._node_ca = node_ca
        self._require_recovery_code = require_recovery_code
        self._reserve = reserve or SpaceReserve()
        self._rate_limit = TokenBuckets(UNPRIVILEGED_RATE, UNPRIVILEGED_BURST, _MAX_RATE_LIMIT_KEYS)
        self._limits = limits
        self._quota = RecordQuota(limits, self._reserve.disk_size)
        self._priority = RemovalPriority()
        self._tasks: set[asyncio.Task[object]] = set()
        self._deletions: set[asyncio.Task[None]] = set()

    def check_token(self, token: str) -> None:
        """Check that `token` authorizes creating the bus.

        Raises:
            BootstrapTokenError: The token is wrong or already used.
            StorageUnavailableError: This node's state may be stale.
        """
        self._cache.check_current()
        check_bootstrap(token, self._bootstrap(), self._audit, "bus.create")

    async def create_bus(self, token: str, raw: bytes) -> Appended:
        """Append the bus's first record and return the new head.

        Raises:
            UnibusError: `check_token` or `Directory.check` fails.
        """
        self.check_token(token)
        record = read_record(raw)
        return await self._run_shielded(record, self._append_genesis(record))

    async def append_directory(self, actor: str, raw: bytes, sealed: Mapping[str, bytes] = NO_KEYS) -> Appended:
        """Append a directory record and return the new head. `sealed` must be empty.

        Raises:
            ForbiddenError: No device of `actor` signed the record.
            UnibusError: `Directory.check` rejects the record.
        """
        record = self._parse_record(actor, raw, sealed, DIRECTORY)
        return await self._run_shielded(record, self._append_directory(record))

    async def join(self, invite: str, raw: bytes) -> Appended:
        """Append an invitee's `user.join` or `device.request` record and return the new head.

        Raises:
            ForbiddenError: The record does not redeem `invite`.
            UnibusError: `Directory.check` rejects the record.
        """
        record = read_record(raw)
        if not isinstance(record.body, UserJoin | DeviceRequest) or record.body.invite != invite:
            raise ForbiddenError("an invite key can only submit the record that redeems that invite")
        check_invite_after_restore(self._cache, invite)
        return await self._run_shielded(record, self._append_directory(record))

    async def append_room(self, actor: str, room: str, raw: bytes, sealed: Mapping[str, bytes]) -> Appended:
        """Append a room record and its sealed keys atomically.

        Args:
            actor: The authenticated user, one of whose devices must have signed the record.
            room: The room ID.
            raw: The signed record.
            sealed: The sealed keys that the record commits to, by recipient.

        Returns:
            The new head.

        Raises:
            ConstraintError: The sealed keys do not match the record.
            UnibusError: `VerifiedRoom.check` rejects the record.
        """
        record = self._parse_record(actor, raw, sealed, room_log(room))
        return await self._run_shielded(record, self._append_room(record, room, sealed))

    async def heavy_users(self, actor: str) -> list[HeavyUser] | None:
        """Return the active users who have used over half their quota, or None unless `actor` is an admin."""
        directory = self._cache.directory
        if not directory.is_admin(actor):
            return None
        limit = self._limits.max_stored(self._reserve.disk_size())
        active_users = list(filter(directory.is_active, directory.users))  # the directory can grow during the reads
        heavy = []
        for user in active_users:
            size = await self._stored_bytes(user)
            if size > limit // 2:
                heavy.append(HeavyUser(handle=directory.handle_of(user), stored_bytes=size, max_bytes=limit))
        return heavy

    async def _stored_bytes(self, user: str) -> int:
        usage = await self._store.index_total(usage_index_key(user))
        return usage.amount + self._cache.directory_bytes[user]

    def _parse_record(self, actor: str, raw: bytes, sealed: Mapping[str, bytes], log: str) -> Record:
        record = read_record(raw)
        if record.device not in self._cache.directory.devices or self._signer(record) != actor:
            raise ForbiddenError("the record and the request must have the same signer")
        if record.log != log:
            raise MalformedRecordError(f"this record belongs to the log {record.log}, not to {log}")
        if record.log == DIRECTORY:
            if sealed:
                raise InvalidInputError("a user directory record cannot have sealed keys")
            if record.sequence == 1:
                raise ConstraintError("this bus already exists: ask an admin for an invite")
        return record

    async def _run_shielded(self, record: Record, append: Coroutine[Any, Any, Appended]) -> Appended:
        """Run `append` and audit its rejection in a task, so that a client can prevent neither by disconnecting."""

        async def run() -> Appended:
            try:
                return await append
            except UnibusError as error:
                self._audit.record_rejection(
                    record.type,
                    error,
                    actor=self._signer(record),
                    target=_audit_target(record),
                    # Keys are free to generate, so non-users get no audit budget of their own.
                    unknown_client=self._cache.directory.active_user_of(record.device) is None,
                    log=record.log,
                )
                raise

        task = asyncio.create_task(run())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        task.add_done_callback(retrieve_exception)
        return await asyncio.shield(task)

    def _signer(self, record: Record) -> str:
        """Return the user whose device signed a record, or the signing key itself if the key is not a device yet."""
        device = self._cache.directory.devices.get(record.device)
        return record.device.nkey if device is None else device.user

    def _audit_entry(self, record: Record) -> AbstractContextManager[Append]:
        return self._audit.prepare_entry(
            record.type,
            actor=self._signer(record),
            target=_audit_target(record),
            log=record.log,
            sequence=record.sequence,
            handle=getattr(record.body, "handle", None),
            role=getattr(record.body, "role", None),
            **_audit_devices(record, self._cache.directory),
            **_audit_limits(record),
        )

    def _hold_space(
        self, record: Record, room: VerifiedRoom | None, sealed: Mapping[str, bytes]
    ) -> AbstractContextManager[None]:
        size = len(record.raw) + sum(len(recipient) + len(key) for recipient, key in sealed.items())
        return self._reserve.hold(size, fraction_to_keep(record, self._cache.directory, room))

    async def close(self) -> None:
        """Wait for in-flight appends to finish, and leave unfinished deletions to the periodic sweeps."""
        if self._tasks:
            await asyncio.wait(self._tasks)
        await cancel_tasks(*self._deletions)

    async def _append_genesis(self, record: Record) -> Appended:
        appended = await self._append_directory(record)
        self._on_created()
        return appended

    async def _append_directory(self, record: Record) -> Appended:
        stored_bytes = await self._stored_bytes(self._signer(record))
        async with self._cache.lock(DIRECTORY):
            actions = await self._extend_directory(record, stored_bytes)
        return await self._apply_effects(record, actions)

    async def _extend_directory(self, record: Record, stored_bytes: int) -> Sequence[Action]:
        """Append `record` and return the resulting actions, or none if it is a duplicate."""
        cache = self._cache
        if await self._is_duplicate(record, cache.directory.head):
            return ()
        try:
            self._check_directory_record(record)
            if self._node_ca is not None and (digest := read_ca_note(cache.directory, record)):
                await self._node_ca.accept_note(digest)
            await self._store_directory_record(record, stored_bytes)
        except HeadConflictError:  # storing raises this too, if another node appended first
            self._priority.on_conflict(cache.directory, record, time.monotonic())
            raise
        return directory_actions(record, cache.directory)

    def _check_directory_record(self, record: Record) -> None:
        directory = self._cache.directory
        self._check_time(record)
        if isinstance(record.body, UserJoin | DeviceRequest):
            # Use this node's clock: the invitee could backdate the record by five minutes.
            invite = get_usable_invite(directory, record.body.invite, int(self._clock()))
            # An invite dated in the future would stay valid for too long, and a restore would not invalidate it.
            if invite.created_at > self._clock() + 2 * CLOCK_TOLERANCE:
                raise InviteExpiredError("this invite is dated in the future, so a clock was wrong: ask for a new one")
        directory.check(record)
        _refuse_unknown_level(record)
        self._priority.check(directory, record, time.monotonic())
        if self._require_recovery_code:
            check_revocation_limit(directory, record, self._clock())

    async def _store_directory_record(self, record: Record, stored_bytes: int) -> None:
        """Store a checked record with its audit entry, if disk space and the signer's quota allow it."""
        cache = self._cache
        quota = self._quota.spend(record, NO_KEYS, cache.directory, None, time.monotonic(), stored_bytes)
        with self._hold_space(record, None, NO_KEYS), quota, self._audit_entry(record) as entry:
            await cache.append(record, None, extra_appends=(entry,))

    async def _append_room(self, record: Record, room: str, sealed: Mapping[str, bytes]) -> Appended:
        cache = self._cache
        # Additions to different rooms count towards the same limit on invitations.
        inviting = (
            cache.lock(f"invitations/{self._signer(record)}")
            if added_member(record, cache.directory)
            else nullcontext()
        )
        async with inviting, cache.lock(record.log):
            state = await self._load_room_for(record, room)
            try:
                actions = await self._extend_room(record, state, sealed)
            except HeadConflictError:
                self._priority.on_conflict(cache.directory, record, time.monotonic(), state)
                if not isinstance(record.body, RoomCreate) or state.head.sequence == 0:
                    raise
                # The room already exists. Check again with its real state, so that the creator's retry succeeds and
                # non-members get NotFoundError.
                actions = await self._extend_room(record, await cache.room(room), sealed)
        return await self._apply_effects(record, actions)

    async def _extend_room(self, record: Record, state: VerifiedRoom, sealed: Mapping[str, bytes]) -> Sequence[Action]:
        """Append `record` and return the resulting actions, or none if it is a duplicate."""
        if await self._is_duplicate(record, state.head):
            return ()

        # 1. Do everything that reads the store first, because the room and the directory can change during a read.
        await self._limit_invitations(record, state)
        await self._limit_rooms(record)
        stored_bytes = await self._stored_bytes(self._signer(record))
        usage_entry = await self._usage_entry(record, state, sealed)

        # 2. Check the record and store it, with no other await in between.
        self._check_room_record(record, state, sealed)
        await self._store_room_record(record, state, sealed, usage_entry, stored_bytes)

        # 3. Derive the broker's actions from the room's new state.
        return room_actions(record, state, self._cache.directory, sealed)

    def _check_room_record(self, record: Record, state: VerifiedRoom, sealed: Mapping[str, bytes]) -> None:
        directory = self._cache.directory
        self._check_member(record, state)
        self._check_time(record)
        self._check_rules(record, state)
        _refuse_unknown_level(record)
        check_sealed_keys(state, record, sealed, directory)
        self._priority.check(directory, record, time.monotonic(), state)
        self._limit_unprivileged(record, privileged=state.roles.get(self._signer(record)) == "owner")

    async def _store_room_record(
        self,
        record: Record,
        state: VerifiedRoom,
        sealed: Mapping[str, bytes],
        usage_entry: dict[str, bytes],
        stored_bytes: int,
    ) -> None:
        """Store a checked record with its keys, index entries and audit entry, if disk space and quota allow it."""
        cache = self._cache
        index_entries = index_changes(record, state, cache.directory) | usage_entry
        quota = self._quota.spend(record, sealed, cache.directory, state, time.monotonic(), stored_bytes)
        with self._hold_space(record, state, sealed), quota, self._audit_entry(record) as entry:
            await cache.append(record, state, sealed_keys=sealed, index_entries=index_entries, extra_appends=(entry,))

    async def _load_room_for(self, record: Record, room: str) -> VerifiedRoom:
        bus = self._cache.directory.bus
        if bus is None:
            raise ConstraintError("this bus has no users yet: its operator must run `unibus init HANDLE`")
        if not isinstance(record.body, RoomCreate):
            return await self._cache.room(room)
        # Anyone can compute a direct room's id, so a stranger's error must not depend on whether the room exists.
        if self._cache.is_cached(room) and (state := await self._cache.room(room)).has_key(self._signer(record), 1):
            return state
        return VerifiedRoom(bus, room)  # saves a read: the append conflicts if the room exists

    async def _is_duplicate(self, record: Record, head: Head) -> bool:
        # Duplicates get no second audit entry, which would let anyone fill the disk.
        if record.sequence > head.sequence:
            return False
        entries = await self._store.entries(record.log, record.sequence - 1, 1)
        return bool(entries) and entries[0].value == record.raw

    def _limit_unprivileged(self, record: Record, *, privileged: bool) -> None:
        """Limit the rate of records that need no special role.

        Every append forces concurrent writers to sign again, so a member who rotated the key constantly could keep
        others from changing the room.
        """
        if not privileged and isinstance(record.body, RoomRotate | RoomDelete | LogNote):
            delay = self._rate_limit.acquire_or_delay(f"{record.log} {self._signer(record)}", time.monotonic())
            if delay:
                raise RateLimitedError("too many changes: retry in a second", retry_after=round(delay, 3))

    async def _limit_invitations(self, record: Record, state: VerifiedRoom) -> None:
        """Bound the number of records that invitees download without having agreed to anything."""
        directory = self._cache.directory
        if (added := added_member(record, directory)) and state.needs_consent(record, directory):
            prefix = invitation_index_key(added[0], self._signer(record))
            if len(await self._store.index_entries(prefix, prefix, MAX_INVITATIONS)) == MAX_INVITATIONS:
                raise LimitReachedError(
                    f"{directory.handle_of(added[0])} has {MAX_INVITATIONS} unanswered invitations from you: "
                    "wait for an answer, or withdraw one with unibus room remove"
                )

    async def _limit_rooms(self, record: Record) -> None:
        prefix = member_index_key(self._signer(record))
        limit = self._limits.rooms
        is_joining = isinstance(record.body, RoomCreate | RoomAccept)
        if is_joining and (await self._store.index_total(prefix)).entries >= limit:
            raise LimitReachedError(
                f"you are in {pluralize(limit, 'room')} or more, which is the limit: "
                "leave some with unibus room leave, or ask the operator to raise --rooms-per-user"
            )

    async def _usage_entry(self, record: Record, state: VerifiedRoom, sealed: Mapping[str, bytes]) -> dict[str, bytes]:
        """Return the index entry that charges a room record to a user's total quota.

        A key rotation is charged to a member who made the rotation due. If the signer were charged, one member could
        use up the other members' quotas.
        """
        user = self._signer(record)
        causes = rotation_causes(record, self._cache.directory, state)
        if causes and user not in causes:
            user = min(causes)
        key = usage_index_key(user, state.id)
        total = await read_usage(self._store, key) + stored_size(record, sealed)
        return {key: b"%d" % total}

    def _check_time(self, record: Record) -> None:
        if abs(record.at - self._clock()) > CLOCK_TOLERANCE:
            raise InvalidInputError(
                "the record's time differs from this node's clock by over five minutes: synchronize the clocks"
            )

    def _check_member(self, record: Record, state: VerifiedRoom) -> None:
        signer = self._cache.directory.active_user_of(record.device)
        if signer is None:
            raise UnknownUserError
        # Check membership first, because a head conflict would reveal the room's head to a non-member.
        if state.head.sequence and signer not in state.roles and signer not in state.invitations:
            raise NotFoundError("no such room, or you are not a member")

    def _check_rules(self, record: Record, state: VerifiedRoom) -> None:
        directory = self._cache.directory
        try:
            state.check(record, directory)
        except LogForkedError as error:
            # LogForkedError blames the node. Here it is the client that referenced an unknown head.
            raise _directory_conflict(directory) from error
        # The record must reflect every revocation, or a revoked user or device could open the new key. It must
        # reflect every demotion, or a former admin could add users without their consent.
        if record.directory is None or record.directory.sequence < max(
            directory.last_revocation, directory.last_demotion
        ):
            raise _directory_conflict(directory)

    async def _start_deletion(self, actions: Sequence[Action]) -> None:
        """Perform `actions` in the background, and wait for them for at most `MAX_DELETION_WAIT`.

        The record is already stored, so the periodic sweeps finish a deletion that fails.
        """
        task = asyncio.create_task(perform(actions, self._effects), name="deletion")
        self._deletions.add(task)
        task.add_done_callback(self._deletions.discard)
        await asyncio.wait([task], timeout=MAX_DELETION_WAIT)

    async def _apply_effects(self, record: Record, actions: Sequence[Action]) -> Appended:
        if isinstance(record.body, RoomRetention | RoomDelete):
            await self._start_deletion(actions)
        else:
            await perform(actions, self._effects)
        unconfirmed = await self._confirm_revocation(record, actions)
        return Appended(record.head, unconfirmed)

    async def _confirm_revocation(self, record: Record, actions: Sequence[Action]) -> list[str]:
        """If `record` revokes access, wait for the other nodes to enforce it. Return the nodes that did not confirm."""
        revoked = revoked_access(actions)
        # Wait for duplicates too: the node that took the original may have crashed before its peers enforced it.
        if revoked or (not actions and may_revoke_access(record.raw)):
            return await self._effects.confirm_revocation(record.log, record.sequence, revoked)
        return []


def _refuse_unknown_level(record: Record) -> None:
    if is_unsupported_upgrade(record):
        raise ConstraintError(
            "this node does not know that protocol level: ask the operator to upgrade all nodes first"
        )


def _audit_target(record: Record) -> str | None:
    target: str | None = getattr(record.body, "user", None) or getattr(record.body, "invite", None)
    if target is None and record.card is not None and record.card.user != record.device.nkey:
        return record.card.user  # the user being added, or getting a device
    return target


def _audit_devices(record: Record, directory: Directory) -> dict[str, str | None]:
    """Return the audit details that name the devices which a valid record adds or revokes.

    The signing device is named too, if its user has ever had more than one device.
    """
    body = record.body
    signer = directory.devices.get(record.device)
    details = {"by": signer.name if signer and signer.sealing else None}
    if isinstance(body, DeviceAdd | RecoveryReplace):
        details["device"] = getattr(body, "name", None) or RECOVERY_NAME
    elif isinstance(body, DeviceRevoke | UserLock):
        details["device"] = ",".join(directory.devices[DeviceId(key)].name for key in body.devices)
    return details


def _audit_limits(record: Record) -> dict[str, str | int]:
    """Return the audit details of a change of retention, in seconds and bytes."""
    body = record.body
    if not isinstance(body, RoomRetention):
        return {}
    return {"max_age": body.seconds or "none", "max_bytes": body.bytes or "none"}


def _directory_conflict(directory: Directory) -> HeadConflictError:
    head = directory.head
    return HeadConflictError(
        "the directory has changed: fetch the new records and sign again",
        log=DIRECTORY,
        sequence=head.sequence,
        hash=head.hash,
    )


def check_bootstrap(token: str, expected: str | None, audit: AuditLog, action: str) -> None:
    """Compare `token` with the bootstrap token in constant time, and audit a mismatch.

    Raises:
        BootstrapTokenError: The tokens differ or `expected` is None.
    """
    # Invalid UTF-8 in a header arrives as surrogates, which need "surrogatepass".
    token_bytes = token.encode("utf-8", "surrogatepass")
    if expected is None or not hmac.compare_digest(token_bytes, expected.encode()):
        error = BootstrapTokenError()
        audit.record_rejection(action, error, actor=ANONYMOUS)
        raise error


def check_sealed_keys(state: VerifiedRoom, record: Record, sealed: Mapping[str, bytes], directory: Directory) -> None:
    """Check the sealed keys of a record that has not been applied to `state` yet.

    Raises:
        ConstraintError: They do not match the record's recipients or digest.
        InvalidInputError: A key has the wrong size.
    """
    check_recipients(state, record, sealed, directory)
    if any(len(key) != SEALED_BYTES for key in sealed.values()):
        raise InvalidInputError(f"a sealed key must be {SEALED_BYTES} bytes")
    expected_digest = getattr(record.body, "sealed", None)
    if expected_digest is not None and sealed_digest(sealed) != unb64u(expected_digest):
        raise ConstraintError("the sealed keys do not match the digest in the record")
