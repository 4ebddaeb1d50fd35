"""Deterministic identities, and builders for directory and room logs.

The builders sign what an honest client would. Sealed keys are placeholders of the right length, which is enough because
record rules and services never open them.

A user's id is the key of their first device, so code that confused the two would work for a user with one device.
Therefore the test users join with `first_identity`, move to `identity` and revoke the first, which replaces their key.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import cache
from hashlib import sha256, shake_256

from unibus.crypto.blobs import CHUNK_BYTES, BlobEncryptor, sealed_size
from unibus.crypto.devices import UserKeyRef, create_device_card, link_seeds, seal_seed
from unibus.crypto.encoding import b64u
from unibus.crypto.heads import EMPTY_HEAD, Head
from unibus.crypto.identity import IdentityKeys
from unibus.crypto.nkeys import DeviceId
from unibus.crypto.roomkey import commitment, link, sealed_digest
from unibus.crypto.sealing import SEALED_BYTES, SealingKey
from unibus.model.bodies import (
    BusCreate,
    DeviceAdd,
    DeviceRevoke,
    Epoch,
    History,
    Role,
    RoomAccept,
    RoomAdd,
    RoomCreate,
    RoomRemove,
    RoomRole,
    RoomRotate,
    StrictModel,
    UserAdmit,
    UserRevoke,
)
from unibus.model.directory import Directory
from unibus.model.directory.state import FIRST_DEVICE_NAME
from unibus.model.records import DIRECTORY, Record, read_record, room_id, room_log, write_record
from unibus.model.room import VerifiedRoom

SIGNED_AT = 1_800_000_000
"""The Unix time of all records that the builders sign."""
ANY_DIGEST = b64u(bytes(32))


SECOND_DEVICE_NAME = "second"
MOVE_ACTIONS = ("device.add", "device.add", "device.revoke")
"""The types of the directory records that move a test user to their second device."""
RECORDS_PER_USER = 1 + len(MOVE_ACTIONS)


@cache
def first_identity(name: str) -> IdentityKeys:
    """Return the device that `name` joins with."""
    return IdentityKeys.from_secret(sha256(b"unibus test identity " + name.encode()).digest())


@cache
def identity(name: str) -> IdentityKeys:
    """Return the second device of `name`, which they use after joining."""
    return IdentityKeys.from_secret(sha256(b"unibus second device " + name.encode()).digest())


def user(name: str) -> str:
    """Return the user id of `name`."""
    return first_identity(name).device.nkey


def device(name: str) -> DeviceId:
    """Return the device that `name` signs with."""
    return identity(name).device


def user_key(name: str) -> SealingKey:
    """Return the key that room keys are sealed to after `name` has moved to their second device."""
    return SealingKey.from_seed(_user_key_seed(identity(name)))


def _user_key_seed(second: IdentityKeys) -> bytes:
    return sha256(b"unibus test user key " + second.signing.seed).digest()


@cache
def move_to_device(bus: str, first: IdentityKeys, second: IdentityKeys) -> tuple[tuple[IdentityKeys, StrictModel], ...]:
    """Return the signers and bodies of the records with which a new user adds `second` and revokes `first`."""
    owner, seed = first.device.nkey, _user_key_seed(second)
    old, new = UserKeyRef(bus, owner, 1), UserKeyRef(bus, owner, 2)
    cards = {FIRST_DEVICE_NAME: create_device_card(first, bus, owner)}
    cards[SECOND_DEVICE_NAME] = kept = create_device_card(second, bus, owner)
    additions = (
        DeviceAdd(name=name, card=card.text, key=b64u(seal_seed(first.card_seed, old, card.device, card.sealing)))
        for name, card in cards.items()
    )
    revocation = DeviceRevoke(
        devices=[first.device.nkey],
        sealing=b64u(SealingKey.from_seed(seed).public),
        sealed={kept.device.nkey: b64u(seal_seed(seed, new, kept.device, kept.sealing))},
        previous=b64u(link_seeds(seed, new, {1: first.card_seed})),
    )
    return *((first, body) for body in additions), (second, revocation)


def identity_in(directory: Directory, name: str) -> IdentityKeys:
    """Return the second device of `name` if `directory` has it, and otherwise the first."""
    return identity(name) if device(name) in directory.devices else first_identity(name)


def salt(text: str) -> str:
    """Derive a record salt from `text`."""
    return b64u(sha256(text.encode()).digest()[:16])


def fake_sealed_keys(users: Iterable[str]) -> dict[str, bytes]:
    """Return a distinct placeholder of the right length for each user."""
    return {name: shake_256(name.encode()).digest(SEALED_BYTES) for name in users}


@dataclass(frozen=True)
class SignedChange:
    """A signed record of a room, with the sealed keys that it commits to."""

    raw: bytes
    sealed: Mapping[str, bytes] = field(default_factory=dict)


class DirectoryBuilder:
    """Builds a directory log. The `sign*` methods return a record without applying it.

    With `single_device`, users keep their first device.
    """

    def __init__(self, admin: str = "ada", at: int = SIGNED_AT, *, single_device: bool = False) -> None:
        self.at = at
        self._single_device = single_device
        self.directory = Directory()
        self.records: list[bytes] = []
        body = BusCreate(handle=admin, card=first_identity(admin).card(), salt=salt("bus of " + admin))
        self.apply(write_record(first_identity(admin).signing, None, DIRECTORY, EMPTY_HEAD, body, at=at))
        self._move(admin)

    @property
    def bus(self) -> str:
        assert self.directory.bus is not None
        return self.directory.bus

    def sign(self, by: str, body: StrictModel) -> bytes:
        return self.sign_with(identity_in(self.directory, by), body)

    def sign_with(self, signer: IdentityKeys, body: StrictModel) -> bytes:
        return write_record(signer.signing, self.bus, DIRECTORY, self.directory.head, body, at=self.at)

    def sign_admit(self, name: str, *, by: str = "ada", role: Role = "member", handle: str | None = None) -> bytes:
        return self.sign(by, UserAdmit(handle=handle or name, role=role, card=first_identity(name).card()))

    def sign_revoke(self, name: str, *, by: str = "ada") -> bytes:
        return self.sign(by, UserRevoke(user=user(name)))

    def apply(self, raw: bytes) -> Record:
        record = read_record(raw)
        self.directory.check(record)
        self.directory.apply(record)
        self.records.append(raw)
        return record

    def admit(self, *names: str, role: Role = "member") -> None:
        for name in names:
            self.apply(self.sign_admit(name, role=role))
            self._move(name)

    def _move(self, name: str) -> None:
        if not self._single_device:
            for signer, body in move_to_device(self.bus, first_identity(name), identity(name)):
                self.apply(self.sign_with(signer, body))

    def revoke(self, name: str, *, by: str = "ada") -> None:
        self.apply(self.sign_revoke(name, by=by))


class RoomBuilder:
    """Builds the log of a room created by `owner`. The `sign*` methods return a change without applying it."""

    def __init__(
        self, builder: DirectoryBuilder, owner: str = "ada", *, history: History = "shared", name: str = "plans"
    ) -> None:
        self.builder = builder
        self.records: list[bytes] = []
        self.state = VerifiedRoom(builder.bus, room_id(builder.bus, user(owner), salt(name), name))
        self.created = self.sign(
            owner,
            RoomCreate(name=name, salt=salt(name), history=history, epoch=self.epoch(history), sealed=ANY_DIGEST),
        )
        self.apply(self.created)

    @property
    def id(self) -> str:
        return self.state.id

    def key(self, number: int) -> bytes:
        """Return the room key of epoch `number`."""
        return sha256(f"key {number} of {self.id}".encode()).digest()

    def epoch(self, history: History | None = None) -> Epoch:
        """Return a valid next epoch."""
        number = len(self.state.epochs) + 1
        ref, key = self.state.epoch_ref(number), self.key(number)
        shared = (history or self.state.history) == "shared" and number > 1
        previous = b64u(link(key, ref, self.key(number - 1))) if shared else None
        return Epoch(number=number, commitment=b64u(commitment(key, ref)), previous=previous)

    def sign(self, by: str, body: StrictModel, *, directory_head: Head | None = None) -> SignedChange:
        """Sign `body` as the room's next record, with placeholder keys for its recipients."""
        sealed = fake_sealed_keys(self.state.recipients(self._record(by, body, directory_head), self.builder.directory))
        body = body.model_copy(update={"sealed": b64u(sealed_digest(sealed))})
        return SignedChange(self._record(by, body, directory_head).raw, sealed)

    def _record(self, by: str, body: StrictModel, directory_head: Head | None) -> Record:
        directory = directory_head or self.builder.directory.head
        key, log, head = identity_in(self.builder.directory, by).signing, room_log(self.id), self.state.head
        return read_record(
            write_record(key, self.builder.bus, log, head, body, at=self.builder.at, directory=directory)
        )

    def sign_add(
        self,
        name: str,
        *,
        by: str = "ada",
        role: RoomRole = "member",
        rekey: bool = False,
        directory_head: Head | None = None,
    ) -> SignedChange:
        directory = self.builder.directory
        if user(name) in directory.users:
            through = (directory_head or directory.head).sequence
            rekey |= directory.rekeyed_between(user(name), self.state.epoch.directory_sequence, through)
        epoch = self.epoch() if rekey or self.state.history == "since-join" else None
        return self.sign(
            by, RoomAdd(user=user(name), role=role, epoch=epoch, sealed=ANY_DIGEST), directory_head=directory_head
        )

    def sign_remove(self, name: str, *, by: str = "ada", directory_head: Head | None = None) -> SignedChange:
        return self.sign(
            by, RoomRemove(user=user(name), epoch=self.epoch(), sealed=ANY_DIGEST), directory_head=directory_head
        )

    def sign_rotate(self, *, by: str = "ada", directory_head: Head | None = None) -> SignedChange:
        return self.sign(by, RoomRotate(epoch=self.epoch(), sealed=ANY_DIGEST), directory_head=directory_head)

    def apply(self, change: SignedChange) -> Record:
        record = read_record(change.raw)
        self.state.check(record, self.builder.directory)
        self.state.apply(record, self.builder.directory)
        self.records.append(change.raw)
        return record

    def add(self, *names: str, role: RoomRole = "member") -> None:
        for name in names:
            self.apply(self.sign_add(name, role=role))

    def accept(self, *names: str) -> None:
        for name in names:
            self.apply(self.sign(name, RoomAccept()))


def reduce_room(bus: str, room: str, records: Iterable[Record], directory: Directory) -> VerifiedRoom:
    """Check and apply a whole room log, and return the resulting state."""
    state = VerifiedRoom(bus, room)
    for record in records:
        state.check(record, directory)
        state.apply(record, directory)
    return state


def seal_chunks(key: bytes, plaintext: bytes, first: int, *, final: bool) -> bytes:
    """Encrypt `plaintext` as chunks numbered from `first`. If `final` is set, the last chunk ends the blob."""
    count = max(1, -(-len(plaintext) // CHUNK_BYTES)) if final else -(-len(plaintext) // CHUNK_BYTES)
    sealer, view, sealed = BlobEncryptor(key), memoryview(plaintext), memoryview(bytearray(sealed_size(len(plaintext))))
    length = 0
    for n in range(count):
        chunk = view[n * CHUNK_BYTES : (n + 1) * CHUNK_BYTES]
        length += sealer.encrypt_chunk(first + n, chunk, sealed[length:], last=final and n == count - 1)
    return bytes(sealed[:length])


def with_flipped_bit(data: bytes, at: int) -> bytes:
    """Return `data` with one bit flipped in the byte at offset `at`."""
    return data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]
