"""Signs changes to the directory or a room (`Signer`) and appends them to the log (`LogWriter`).

A change that loses a race is signed again on the new head, but is never applied twice. An append succeeds only once the
record has been read back from the verified log.
"""

import asyncio
import contextlib
import secrets
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass

from pydantic import ValidationError

from unibus.client._http.api import ControlApi
from unibus.client._logs.conflicts import until_first
from unibus.client._logs.keyring import Keyring
from unibus.client._logs.replica import Replica
from unibus.crypto.encoding import b64u
from unibus.crypto.heads import Head
from unibus.crypto.identity import Identity
from unibus.crypto.invites import InviteToken
from unibus.crypto.roomkey import KEY_BYTES, EpochRef, commitment, link, seal_to, sealed_digest
from unibus.errors import (
    ConstraintError,
    HeadConflictError,
    InvalidInputError,
    NotFoundError,
    UnknownUserError,
    VerificationError,
)
from unibus.model.bodies import (
    BusCreate,
    Epoch,
    History,
    RoomAdd,
    RoomCreate,
    RoomLeave,
    RoomRemove,
    RoomRole,
    RoomRotate,
    Strict,
    UserJoin,
    UserRevoke,
)
from unibus.model.directory import Directory
from unibus.model.names import check_handle, check_room_name
from unibus.model.records import DIRECTORY, ROOM_PREFIX, read_record, room_id, room_log, write_record
from unibus.model.room import Room
from unibus.model.room_rules import check_not_full

Random = Callable[[int], bytes]


@dataclass(frozen=True, slots=True)
class Change:
    """A signed record for `log`, its sealed keys by recipient, and the key epoch that it starts: number and key."""

    log: str
    record: bytes
    sealed: dict[str, bytes]
    epoch: tuple[int, bytes] | None = None


@dataclass(frozen=True, slots=True)
class Signer:
    """Who signs, at what time (Unix seconds), with which randomness."""

    identity: Identity
    at: int
    random: Random

    def found(self, handle: str) -> Change:
        """The record that makes a bus, with this identity as its first admin."""
        body = BusCreate(handle=check_handle(handle), card=self.identity.card(), salt=b64u(self.random(16)))
        return self.in_directory(Directory(), body)

    def in_directory(self, directory: Directory, body: Strict) -> Change:
        """A record of the directory."""
        raw = write_record(self.identity.signing, directory.bus, DIRECTORY, directory.head, body, at=self.at)
        return Change(DIRECTORY, raw, {})

    def join(self, token: InviteToken, head: Head, handle: str) -> bytes:
        """The record by which this identity joins after `head`, by the invite in `token`."""
        body = UserJoin(
            invite=token.key.public,
            handle=check_handle(handle),
            card=self.identity.card(),
            proof=token.prove(self.identity.user),
        )
        return write_record(self.identity.signing, token.bus, DIRECTORY, head, body, at=self.at)

    def in_room(
        self,
        room: Room,
        directory: Directory,
        body: Strict,
        sealed: dict[str, bytes] | None = None,
        epoch: tuple[int, bytes] | None = None,
    ) -> Change:
        """A record of a room, with the keys that it brings, if it brings any."""
        log = room_log(room.id)
        signing, head = self.identity.signing, directory.head
        raw = write_record(signing, room.bus, log, room.head, body, at=self.at, directory=head)
        return Change(log, raw, sealed or {}, epoch)

    def create_room(self, directory: Directory, name: str, history: History) -> tuple[str, Change]:
        """A new room and its id."""
        if directory.bus is None:
            raise ConstraintError("this bus has no users yet")
        salt = b64u(self.random(16))
        room = Room(directory.bus, room_id(directory.bus, self.identity.user, salt))
        epoch, key, sealed = self._epoch(room, None, {self.identity.user}, directory)
        body = RoomCreate(
            name=check_room_name(name), salt=salt, history=history, epoch=epoch, sealed=b64u(sealed_digest(sealed))
        )
        return room.id, self.in_room(room, directory, body, sealed, key)

    def add(self, room: Room, directory: Directory, current: bytes, user: str, role: RoomRole) -> Change:
        """Add `user` to `room`, whose current key is `current`. Raises ConstraintError if it is full."""
        check_not_full(room)
        if room.history == "since-join" or room.rotation_due(directory):
            epoch, key, sealed = self._epoch(room, current, {*room.members(directory), user}, directory)
        else:
            epoch, key = None, None
            sealed = _seal(current, room.epoch_ref(room.epoch.number), [user], directory)
        body = RoomAdd(user=user, role=role, epoch=epoch, sealed=b64u(sealed_digest(sealed)))
        return self.in_room(room, directory, body, sealed, key)

    def remove(self, room: Room, directory: Directory, current: bytes, user: str) -> Change:
        """Remove `user`, with a new key for those who stay."""
        epoch, key, sealed = self._epoch(room, current, set(room.members(directory)) - {user}, directory)
        body = RoomRemove(user=user, epoch=epoch, sealed=b64u(sealed_digest(sealed)))
        return self.in_room(room, directory, body, sealed, key)

    def rotate(self, room: Room, directory: Directory, current: bytes) -> Change:
        """A new key for the members who are on the bus now."""
        epoch, key, sealed = self._epoch(room, current, set(room.members(directory)), directory)
        body = RoomRotate(epoch=epoch, sealed=b64u(sealed_digest(sealed)))
        return self.in_room(room, directory, body, sealed, key)

    def _epoch(
        self, room: Room, current: bytes | None, members: Iterable[str], directory: Directory
    ) -> tuple[Epoch, tuple[int, bytes], dict[str, bytes]]:
        """The next epoch for `members`: as its record names it, its number and key, and the key sealed to each."""
        key, number = self.random(KEY_BYTES), len(room.epochs) + 1
        ref = room.epoch_ref(number)
        linked = link(key, ref, current) if current is not None and room.history == "shared" else None
        epoch = Epoch(number=number, commitment=b64u(commitment(key, ref)), previous=b64u(linked) if linked else None)
        return epoch, (number, key), _seal(key, ref, members, directory)


def _seal(key: bytes, ref: EpochRef, users: Iterable[str], directory: Directory) -> dict[str, bytes]:
    return {user: seal_to(key, ref, user, directory.users[user].sealing) for user in users}


class LogWriter:
    """Appends records as one identity, and adds the keys of the epochs it starts to `keyring`."""

    def __init__(self, api: ControlApi, identity: Identity, replica: Replica, keyring: Keyring) -> None:
        self._identity = identity
        self._api = api
        self._replica = replica
        self._keyring = keyring
        self._turns: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)

    def signer(self) -> Signer:
        """Return a signer for this identity and the current time."""
        return Signer(self._identity, int(time.time()), secrets.token_bytes)

    async def append(self, build: Callable[[], Awaitable[Change | None]], log: str | None = DIRECTORY) -> None:
        """Bring the directory, and a room's `log`, up to date, then append what `build` makes on their heads.

        `build` gives None where nothing has to be appended any more; a `log` of None is a new one. Changes of one log
        go one after another: at once, each would have all others signed again.
        """
        async with contextlib.nullcontext() if log is None else self._turns[log]:
            await self._append(build, log)

    async def _append(self, build: Callable[[], Awaitable[Change | None]], log: str | None) -> None:
        async def attempt() -> None:
            await self._replica.sync_directory()
            if log not in (None, DIRECTORY):
                await self._replica.sync(log)
            try:
                change = await build()
            except ValidationError as error:  # a role that there is not, say
                amiss = error.errors(include_url=False)[0]
                raise InvalidInputError(f"{'.'.join(map(str, amiss['loc']))}: {amiss['msg'].lower()}") from error
            if change is None:
                return
            try:
                await self._api.append(change.log, change.record, change.sealed)
            except HeadConflictError:
                # The answer to a try before may have been lost, and then another record came: signed again, the same
                # change would be made twice.
                if not await self._may_stand(change):
                    raise
            await self._appended(change)

        await until_first(attempt)

    async def _appended(self, change: Change) -> None:
        """See the record in its log: a server that only says so could keep a key in use that one who left has."""
        record = read_record(change.record)
        try:
            stands = await self._stands(change)
        except NotFoundError:
            if isinstance(record.body, RoomLeave):
                return  # this identity has just left; of anybody else's removal the server has to show the record
            raise
        except UnknownUserError:
            if record.body == UserRevoke(user=record.signer):
                return  # likewise
            raise
        if not stands:
            raise VerificationError("the server says that it has stored a record, and does not show it")
        if change.epoch is not None:
            self._keyring.add(change.log.removeprefix(ROOM_PREFIX), *change.epoch)

    async def _may_stand(self, change: Change) -> bool:
        try:
            return await self._stands(change)
        except NotFoundError:
            return False  # a room that is still to be made; whoever is in one no more hears so at the next try

    async def _stands(self, change: Change) -> bool:
        record = read_record(change.record)
        return (await self._replica.sync(change.log)).head_at(record.sequence) == record.head
