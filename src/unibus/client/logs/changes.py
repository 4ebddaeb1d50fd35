"""Creates the records by which an identity changes the directory or a room. Pure, given the randomness.

Each function returns the signed record with its sealed keys. Sending it is up to the caller.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from unibus.crypto.encoding import b64u
from unibus.crypto.heads import Head
from unibus.crypto.identity import Identity
from unibus.crypto.invites import InviteToken
from unibus.crypto.roomkey import KEY_BYTES, EpochRef, commitment, link, seal_to, sealed_digest
from unibus.errors import RuleBroken
from unibus.model.bodies import (
    BusCreate,
    Epoch,
    History,
    RoomAdd,
    RoomCreate,
    RoomRemove,
    RoomRole,
    RoomRotate,
    Strict,
    UserJoin,
)
from unibus.model.directory import Directory
from unibus.model.names import check_handle, check_room_name
from unibus.model.records import DIRECTORY, room_id, room_log, write_record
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
            raise RuleBroken("this bus has no users yet")
        salt = b64u(self.random(16))
        room = Room(directory.bus, room_id(directory.bus, self.identity.user, salt))
        epoch, key, sealed = self._epoch(room, None, {self.identity.user}, directory)
        body = RoomCreate(
            name=check_room_name(name), salt=salt, history=history, epoch=epoch, sealed=b64u(sealed_digest(sealed))
        )
        return room.id, self.in_room(room, directory, body, sealed, key)

    def add(self, room: Room, directory: Directory, current: bytes, user: str, role: RoomRole) -> Change:
        """Add `user` to `room`, whose current key is `current`. Raises RuleBroken if it is full."""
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
