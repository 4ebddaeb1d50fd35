"""Builds the logs in `devices.json`. `bob` is a user and their first device, and `bob/phone` another of theirs."""

import base64
from collections.abc import Iterable, Mapping, Sequence
from functools import cache
from hashlib import sha256, shake_256

from tests.support.builders import ANY_DIGEST, SIGNED_AT, salt
from tests.vectors.logs import Json
from unibus.crypto.devices import UserKeyRef, create_device_card, link_seeds, seal_seed
from unibus.crypto.encoding import b64u
from unibus.crypto.heads import EMPTY_HEAD, Head
from unibus.crypto.identity import IdentityKeys
from unibus.crypto.invites import DecodedToken, read_token
from unibus.crypto.nkeys import SigningKey
from unibus.crypto.recovery import recovery_identity
from unibus.crypto.roomkey import commitment, link
from unibus.crypto.sealing import SEALED_BYTES, SealingKey
from unibus.model.bodies import (
    BusCreate,
    DeviceAdd,
    DeviceRequest,
    Epoch,
    InviteCreate,
    InviteRole,
    Role,
    RoomAdd,
    RoomCreate,
    RoomRotate,
    StrictModel,
    UserAdmit,
)
from unibus.model.directory import Directory
from unibus.model.records import DIRECTORY, read_record, room_id, room_log, write_record
from unibus.model.room import VerifiedRoom

GARBAGE = b64u(shake_256(b"not a sealed seed").digest(SEALED_BYTES))
"""Log rules cannot tell this from a sealed seed."""


def secret(name: str) -> bytes:
    return sha256(b"unibus device vectors " + name.encode()).digest()


def recovery_code(name: str) -> str:
    raw = secret(name)[:20]
    text = base64.b32encode(raw + sha256(raw).digest()[:5]).decode()
    return "-".join(text[start : start + 5] for start in range(0, 40, 5))


@cache
def _identity(name: str, bus: str | None) -> IdentityKeys:
    return (
        recovery_identity(recovery_code(name), bus or "") if "code" in name else IdentityKeys.from_secret(secret(name))
    )


class DeviceBus:
    """A directory. Methods that return a body or a record do not append it. Devices called `…code` are recovery keys.

    HPKE is randomized, so `sealed` has the seeds that were sealed in an earlier run, by the comment of their case.
    """

    def __init__(self, sealed: Mapping[str, bytes]) -> None:
        self.directory = Directory()
        self.records: list[bytes] = []
        self.sealed_cases: dict[str, Json] = {}
        self._sealed = sealed
        self.append("ada", BusCreate(handle="ada", card=self.identity("ada").card(), salt=salt("devices")))

    @property
    def id(self) -> str:
        return self.directory.bus or ""

    def identity(self, name: str) -> IdentityKeys:
        return _identity(name, self.directory.bus)

    def nkey(self, name: str) -> str:
        return self.identity(name).device.nkey

    def user(self, name: str) -> str:
        return self.nkey(name.partition("/")[0])

    def sign(self, by: str, body: StrictModel, at: int = SIGNED_AT) -> bytes:
        return write_record(self.identity(by).signing, self.directory.bus, DIRECTORY, self.directory.head, body, at=at)

    def append(self, by: str, body: StrictModel) -> None:
        record = read_record(self.sign(by, body))
        self.directory.check(record)
        self.directory.apply(record)
        self.records.append(record.raw)

    def admit(self, name: str, role: Role = "member") -> UserAdmit:
        return UserAdmit(handle=name.rpartition("/")[2], role=role, card=self.identity(name).card())

    def card(self, name: str, *, user: str | None = None, bus: str | None = None) -> str:
        return create_device_card(self.identity(name), bus or self.id, self.user(user or name)).text

    def token(self, invite: str) -> DecodedToken:
        return DecodedToken(self.id, SigningKey.from_seed(secret("invite " + invite)), "https://bus.example:8470")

    def invite(self, name: str, role: InviteRole = "device", seconds: int = 600) -> InviteCreate:
        return InviteCreate(invite=read_token(self.token(name).text).key.public, role=role, expires=SIGNED_AT + seconds)

    def request(self, invite: str, name: str) -> DeviceRequest:
        token = self.token(invite)
        proof = read_token(token.text).prove(self.identity(name).device)
        return DeviceRequest(invite=token.id, card=self.card(name), proof=proof)

    def ref(self, name: str, generation: int) -> UserKeyRef:
        return UserKeyRef(self.id, self.user(name), generation)

    def generation(self, name: str) -> int:
        return len(self.directory.user_keys[self.user(name)])

    def seed(self, name: str, generation: int) -> bytes:
        handle = name.partition("/")[0]
        return self.identity(handle).card_seed if generation == 1 else secret(f"user key {generation} of {handle}")

    def add(self, name: str, *, garbage: bool = False) -> DeviceAdd:
        key = GARBAGE if garbage else self._seal(name, self.generation(name))
        device_name = None if "code" in name else name.partition("/")[2] or "first"
        return DeviceAdd(name=device_name, card=self.card(name), key=key)

    def new_key(self, devices: Sequence[str], links: Iterable[int] = (), *, garbage: bool = False) -> Json:
        """Return the members of a body that replaces the user key, which is sealed to `devices`."""
        generation = self.generation(devices[0]) + 1
        seed, earlier = self.seed(devices[0], generation), {number: self.seed(devices[0], number) for number in links}
        return {
            "sealing": b64u(SealingKey.from_seed(seed).public),
            "sealed": {self.nkey(name): GARBAGE if garbage else self._seal(name, generation) for name in devices},
            "previous": b64u(link_seeds(seed, self.ref(devices[0], generation), earlier)),
        }

    def _seal(self, name: str, generation: int) -> str:
        comment, identity = f"generation {generation} for {name}", self.identity(name)
        seed, ref = self.seed(name, generation), self.ref(name, generation)
        sealed = self._sealed.get(comment) or seal_seed(seed, ref, identity.device, identity.device_key().public)
        self.sealed_cases[comment] = {
            "comment": comment,
            "seed": identity.seed,
            **ref._asdict(),
            "sealed_hex": sealed.hex(),
            "user_key_seed_hex": seed.hex(),
        }
        return b64u(sealed)


class DeviceRoom:
    """A room with shared history. Methods that return a body or a record do not append it."""

    def __init__(self, bus: DeviceBus, creator: str, name: str) -> None:
        self.bus = bus
        self.records: list[bytes] = []
        self.state = VerifiedRoom(bus.id, room_id(bus.id, bus.user(creator), salt(name), name))
        body = RoomCreate(name=name, salt=salt(name), history="shared", epoch=self.epoch(), sealed=ANY_DIGEST)
        self.append(creator, body)

    def key(self, number: int) -> bytes:
        return secret(f"key {number} of {self.state.id}")

    def epoch(self) -> Epoch:
        number = len(self.state.epochs) + 1
        ref, key = self.state.epoch_ref(number), self.key(number)
        previous = b64u(link(key, ref, self.key(number - 1))) if number > 1 else None
        return Epoch(number=number, commitment=b64u(commitment(key, ref)), previous=previous)

    def add(self, name: str, *, new_epoch: bool = False) -> RoomAdd:
        return RoomAdd(
            user=self.bus.nkey(name), role="member", epoch=self.epoch() if new_epoch else None, sealed=ANY_DIGEST
        )

    def rotate(self) -> RoomRotate:
        return RoomRotate(epoch=self.epoch(), sealed=ANY_DIGEST)

    def sign(self, by: str, body: StrictModel, directory: Head = EMPTY_HEAD) -> bytes:
        key, log = self.bus.identity(by).signing, room_log(self.state.id)
        directory = directory if directory.sequence else self.bus.directory.head
        return write_record(key, self.bus.id, log, self.state.head, body, at=SIGNED_AT, directory=directory)

    def append(self, by: str, body: StrictModel) -> None:
        record = read_record(self.sign(by, body))
        self.state.check(record, self.bus.directory)
        self.state.apply(record, self.bus.directory)
        self.records.append(record.raw)
