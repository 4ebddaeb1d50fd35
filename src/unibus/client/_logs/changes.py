"""Signs changes to the directory or a room (`RecordSigner`) and appends them to the log (`LogWriter`).

A change that loses a race is signed again on the new head, but is never applied twice. An append succeeds only once the
record has been read back from the verified log.
"""

import asyncio
import contextlib
import secrets
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable
from dataclasses import dataclass, replace
from math import inf

from pydantic import ValidationError

from unibus._errors import HeadConflictError
from unibus.client._http.api import ControlApi
from unibus.client._logs.conflicts import retry_on_conflict
from unibus.client._logs.keyring import Keyring
from unibus.client._logs.replica import LogReplica
from unibus.crypto.devices import SEED_BYTES, DeviceCard
from unibus.crypto.encoding import b64u
from unibus.crypto.heads import Head
from unibus.crypto.identity import IdentityKeys
from unibus.crypto.invites import DecodedToken
from unibus.crypto.nkeys import DeviceId
from unibus.crypto.recovery import recovery_identity
from unibus.crypto.roomkey import KEY_BYTES, EpochRef, commitment, link, seal_to, sealed_digest
from unibus.errors import (
    ConstraintError,
    InvalidInputError,
    NotFoundError,
    UnibusError,
    UnknownUserError,
    VerificationError,
)
from unibus.errors._remedies import Advice, Remedy
from unibus.model.bodies import (
    BusCreate,
    DeviceRequest,
    Epoch,
    History,
    Removal,
    RoomAdd,
    RoomCreate,
    RoomLeave,
    RoomRemove,
    RoomRole,
    RoomRotate,
    StrictModel,
    UserJoin,
    UserRevoke,
)
from unibus.model.directory import Directory
from unibus.model.directory.device_rules import check_signer_rank
from unibus.model.directory.state import DirectoryState
from unibus.model.names import check_handle, direct_handles
from unibus.model.records import DIRECTORY, ROOM_PREFIX, read_record, room_id, room_log, write_record
from unibus.model.room import VerifiedRoom
from unibus.model.room.rules import check_not_full
from unibus.model.room.state import RoomState

RandomBytes = Callable[[int], bytes]


@dataclass(frozen=True, slots=True)
class SignedChange:
    """A signed record, its sealed keys by recipient, and the number and key of the epoch it starts, if any."""

    log: str
    record: bytes
    sealed: dict[str, bytes]
    epoch: tuple[int, bytes] | None = None


@dataclass(frozen=True, slots=True)
class RecordSigner:
    """Builds signed records for one identity. `timestamp` is in Unix seconds."""

    identity: IdentityKeys
    timestamp: int
    random: RandomBytes

    def create_bus(self, handle: str) -> SignedChange:
        """Sign a genesis record, with this identity as the first admin."""
        body = BusCreate(handle=check_handle(handle), card=self.identity.card(), salt=b64u(self.random(16)))
        return self.sign_directory_record(Directory(), body)

    def sign_directory_record(self, directory: DirectoryState, body: StrictModel) -> SignedChange:
        """Sign the directory's next record."""
        raw = write_record(self.identity.signing, directory.bus, DIRECTORY, directory.head, body, at=self.timestamp)
        return SignedChange(DIRECTORY, raw, {})

    def join(self, token: DecodedToken, head: Head, handle: str) -> bytes:
        """Sign the record that redeems an invite."""
        body = UserJoin(
            invite=token.key.public,
            handle=check_handle(handle),
            card=self.identity.card(),
            proof=token.prove(self.identity.device),
        )
        return write_record(self.identity.signing, token.bus, DIRECTORY, head, body, at=self.timestamp)

    def request_link(self, token: DecodedToken, head: Head, card: DeviceCard) -> bytes:
        """Sign the record that redeems a device invite."""
        body = DeviceRequest(invite=token.key.public, card=card.text, proof=token.prove(self.identity.device))
        return write_record(self.identity.signing, token.bus, DIRECTORY, head, body, at=self.timestamp)

    def sign_room_record(
        self,
        room: RoomState,
        directory: DirectoryState,
        body: StrictModel,
        sealed: dict[str, bytes] | None = None,
        epoch: tuple[int, bytes] | None = None,
    ) -> SignedChange:
        """Sign a room's next record."""
        log = room_log(room.id)
        signing = self.identity.signing
        head = directory.head
        raw = write_record(signing, room.bus, log, room.head, body, at=self.timestamp, directory=head)
        return SignedChange(log, raw, sealed or {}, epoch)

    def create_room(
        self, directory: DirectoryState, name: str, history: History, salt: str | None = None
    ) -> tuple[str, SignedChange]:
        """Return the id and first record of a new room. The salt is random by default."""
        if directory.bus is None:
            raise ConstraintError("this bus has no users yet; its operator must run `unibus init HANDLE`")
        salt = salt or b64u(self.random(16))
        user = directory.user_of(self.identity.device)
        room = VerifiedRoom(directory.bus, room_id(directory.bus, user, salt, name))
        pair = {entry.user for entry in map(directory.owner_of, direct_handles(name)) if entry}
        epoch, key, sealed = self._next_epoch(room, None, {user, *pair}, directory)
        body = RoomCreate(name=name, salt=salt, history=history, epoch=epoch, sealed=b64u(sealed_digest(sealed)))
        return room.id, self.sign_room_record(room, directory, body, sealed, key)

    def add(
        self, room: RoomState, directory: DirectoryState, current_key: bytes, user: str, role: RoomRole
    ) -> SignedChange:
        """Sign the addition of `user`, starting a new epoch unless the current key may be sealed to them."""
        check_not_full(room, directory)
        has_rekeyed = directory.rekeyed_between(user, room.epoch.directory_sequence, directory.head.sequence)
        if room.history == "since-join" or room.rotation_due(directory) or has_rekeyed:
            epoch, key, sealed = self._next_epoch(room, current_key, {*room.key_recipients(directory), user}, directory)
        else:
            epoch = None
            key = None
            sealed = _seal(current_key, room.epoch_ref(room.epoch.number), [user], directory)
        body = RoomAdd(user=user, role=role, epoch=epoch, sealed=b64u(sealed_digest(sealed)))
        return self.sign_room_record(room, directory, body, sealed, key)

    def remove(self, room: RoomState, directory: DirectoryState, current_key: bytes, user: str) -> SignedChange:
        """Sign the removal of `user`, with a new key for the remaining members."""
        epoch, key, sealed = self._next_epoch(room, current_key, room.key_recipients(directory) - {user}, directory)
        body = RoomRemove(user=user, epoch=epoch, sealed=b64u(sealed_digest(sealed)))
        return self.sign_room_record(room, directory, body, sealed, key)

    def rotate(self, room: RoomState, directory: DirectoryState, current_key: bytes) -> SignedChange:
        """Sign a key rotation for the active members."""
        epoch, key, sealed = self._next_epoch(room, current_key, room.key_recipients(directory), directory)
        body = RoomRotate(epoch=epoch, sealed=b64u(sealed_digest(sealed)))
        return self.sign_room_record(room, directory, body, sealed, key)

    def _next_epoch(
        self, room: RoomState, current_key: bytes | None, members: Iterable[str], directory: DirectoryState
    ) -> tuple[Epoch, tuple[int, bytes], dict[str, bytes]]:
        """Return the next epoch's record field, its number and key, and that key sealed to each member."""
        key = self.random(KEY_BYTES)
        number = len(room.epochs) + 1
        ref = room.epoch_ref(number)
        previous_link = link(key, ref, current_key) if current_key is not None and room.history == "shared" else None
        epoch = Epoch(
            number=number,
            commitment=b64u(commitment(key, ref)),
            previous=b64u(previous_link) if previous_link else None,
        )
        return epoch, (number, key), _seal(key, ref, members, directory)


def _seal(key: bytes, ref: EpochRef, users: Iterable[str], directory: DirectoryState) -> dict[str, bytes]:
    return {user: seal_to(key, ref, user, directory.user_keys[user][-1].public) for user in users}


async def _build_change(build: Callable[[], Awaitable[SignedChange | None]]) -> SignedChange | None:
    """Call `build`, and raise `InvalidInputError` if the record's body is invalid."""
    try:
        return await build()
    except ValidationError as error:  # an unknown role, for example
        detail = error.errors(include_url=False)[0]
        raise InvalidInputError(f"{'.'.join(map(str, detail['loc']))}: {detail['msg'].lower()}") from error


class LogWriter:
    """Appends records as one identity, and adds the keys of the epochs it starts to `keyring`."""

    def __init__(self, api: ControlApi, identity: IdentityKeys, replica: LogReplica, keyring: Keyring) -> None:
        self._identity = identity
        self._api = api
        self._replica = replica
        self._keyring = keyring
        self._locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)

    def signer(self) -> RecordSigner:
        """Return a signer for this identity and the current time."""
        return RecordSigner(self._identity, int(time.time()), secrets.token_bytes)

    async def append_directory(self, body: Callable[[], StrictModel | None], recovery_code: str | None = None) -> None:
        """Append a directory record. `body` is called after each sync, and returns None if nothing is left to do.

        Raises:
            RecoveryCodeRequiredError: The change must be signed with `recovery_code`, which was not given.
            InvalidInputError: The code is mistyped, or not this user's current one.
        """

        async def build() -> SignedChange | None:
            signer = self.signer()
            if recovery_code is not None:
                signer = replace(signer, identity=self.recovery_identity(recovery_code))
            if (change := body()) is None:
                return None
            # Fail locally, because the node would write the refused record to its audit log.
            check_signer_rank(self._replica.directory, signer.identity.device, change)
            return signer.sign_directory_record(self._replica.directory, change)

        await self.append(build)

    async def replace_user_key(self, keep: Collection[DeviceId] | None = None) -> None:
        """Revoke the user's other devices that are not in `keep`, and replace the user key.

        If `keep` is None, all devices are kept. If no device is revoked, the key is replaced only if it is exposed.

        The caller lists the devices to keep, so that a device which is added during the call is revoked too.
        """

        def body() -> StrictModel | None:
            directory = self._replica.directory
            seed = secrets.token_bytes(SEED_BYTES)
            return self._keyring.user_keys.revoke_others(directory, directory.devices if keep is None else keep, seed)

        await self.append_directory(body)

    def recovery_identity(self, code: str) -> IdentityKeys:
        """Return the keys of the user's current recovery code. Raise `InvalidInputError` for any other `code`."""
        identity = recovery_identity(code, self._replica.bus)
        current = self._replica.directory.recovery_key(self._replica.user)
        if current is None or current.id != identity.device:
            raise InvalidInputError(Advice("this is not your current recovery code", Remedy.CHECK_RECOVERY_DATE))
        return identity

    async def append(
        self,
        build: Callable[[], Awaitable[SignedChange | None]],
        log: str | None = DIRECTORY,
        *,
        as_invitee: bool = False,
    ) -> None:
        """Sync the logs, then append the change that `build` signs.

        Changes to one log are serialized, because concurrent ones would force each other to be signed again.

        Args:
            build: Called for each attempt. Returns None if the change is no longer needed.
            log: The log to extend, or None for a new one.
            as_invitee: The change answers an invitation, so this identity need not be a member.
        """
        async with contextlib.nullcontext() if log is None else self._locks[log]:
            await self._append(build, log, as_invitee=as_invitee)

    async def create_room(self, name: str, history: History) -> str:
        """Create a room and return its id."""
        room_ids: list[str] = []

        async def build() -> SignedChange:
            room, change = self.signer().create_room(self._replica.directory, name, history)
            room_ids.append(room)
            return change

        await self.append(build, None)
        return room_ids[-1]

    async def _append(
        self, build: Callable[[], Awaitable[SignedChange | None]], log: str | None, *, as_invitee: bool
    ) -> None:
        since = self._replica.recent

        async def attempt() -> None:
            nonlocal since
            await self._sync_logs(log, since, as_invitee=as_invitee)
            since = inf  # if `build` raises a conflict, a log is outdated, so the retry must sync again
            change = await _build_change(build)
            if change is None:
                return
            try:
                await self._api.append(change.log, change.record, change.sealed)
            except HeadConflictError:
                # The next attempt reuses the sync of `_was_appended`. With a second sync, a busy writer could stay one
                # request ahead forever.
                since = time.monotonic()
                # An earlier attempt may have succeeded with its response lost. Signing again would apply the change
                # twice.
                if not await self._was_appended(change):
                    self._switch_node_if_removal(change)
                    raise
            except ConstraintError:
                self._raise_broken_rule(change)
                raise
            await self._confirm(change)

        await retry_on_conflict(attempt)

    async def _sync_logs(self, log: str | None, since: float, *, as_invitee: bool) -> None:
        """Sync the directory, and also `log` if it is the log of an existing room."""
        await self._replica.sync_directory(since=since)
        if log is not None and log != DIRECTORY:
            await self._replica.sync_room(log.removeprefix(ROOM_PREFIX), since=since, as_invitee=as_invitee)

    def _switch_node_if_removal(self, change: SignedChange) -> None:
        """Move to the next node if the change that lost a race is a removal.

        The node that saw the conflict now delays the competing writer, but that writer may be using another node.
        """
        if isinstance(read_record(change.record).body, Removal):
            self._api.nodes.demote(self._api.nodes.current)

    def _raise_broken_rule(self, change: SignedChange) -> None:
        """Raise the error of the rule that a refused change breaks, if the verified log shows one.

        All rules share one code, so the node's error does not tell which remedy applies.
        """
        record = read_record(change.record)
        state = self._replica.get_state(change.log)
        try:
            if isinstance(state, VerifiedRoom):
                state.check(record, self._replica.directory)
            elif state is not None:
                state.check(record)
        except ConstraintError:
            raise
        except UnibusError:
            return  # the log has grown since the change was signed, for example

    async def _confirm(self, change: SignedChange) -> None:
        """Read the record back. If the node only pretended to store a removal, the old key would stay in use."""
        record = read_record(change.record)
        try:
            in_log = await self._is_in_log(change)
        except NotFoundError:
            if isinstance(record.body, RoomLeave):
                return  # we just lost access by leaving; anyone else's removal must be visible
            raise
        except UnknownUserError:
            if record.body == UserRevoke(user=self._replica.user):
                return  # we just revoked ourselves
            raise
        if not in_log:
            raise VerificationError(
                "the node acknowledged a record that is not in its log, so the change may not have taken effect; "
                "check it, and tell the operator"
            )
        if change.epoch is not None:
            self._keyring.add(change.log.removeprefix(ROOM_PREFIX), *change.epoch)

    async def _was_appended(self, change: SignedChange) -> bool:
        try:
            return await self._is_in_log(change)
        except NotFoundError:
            return False  # the room does not exist yet, or we were removed and the next attempt will fail

    async def _is_in_log(self, change: SignedChange) -> bool:
        record = read_record(change.record)
        return (await self._replica.sync(change.log)).head_at(record.sequence) == record.head
