"""Records: signed, hash-chained entries of the directory's and the rooms' logs.

A record is a compact JWS (`crypto.jws`) of typ `unibus-record+jws` whose payload is

    {"v": 1, "bus": id or null, "log": name, "seq": n, "prev": hash or null, "at": Unix seconds,
     "dir": {"seq": n, "hash": h} or null, "type": t, "body": {…}}

`bus` is null only in the record that creates the bus. `dir`, in room logs, is the newest directory head that the signer
knew. `read_record` checks format and signatures, `check_chain` checks the position in the log, and the packages
`directory` and `room` check permissions. Records are always stored exactly as they were signed.
"""

import base64
from collections.abc import Sequence
from hashlib import sha256
from typing import Annotated, NamedTuple

from pydantic import Field, ValidationError

from unibus._errors import HeadConflictError, MalformedRecordError, NameInvalidError, WrongBusError
from unibus.crypto import heads, jws
from unibus.crypto.devices import DeviceCard, read_device_card
from unibus.crypto.encoding import dump_json, load_signed_json, transcript, unb64u
from unibus.crypto.heads import Head
from unibus.crypto.identity import PublicKeyBundle, read_card
from unibus.crypto.invites import verify_invite_proof
from unibus.crypto.nkeys import DeviceId, SigningKey
from unibus.errors import InvalidInputError, UnibusError
from unibus.model.bodies import (
    DIRECTORY_TYPES,
    ROOM_TYPES,
    BusCreate,
    DeviceAdd,
    DeviceRequest,
    Digest,
    LogUpgrade,
    RecoveryReplace,
    StrictModel,
    UserAdmit,
    UserJoin,
)
from unibus.model.levels import is_supported
from unibus.model.names import direct_handles

TYP = "unibus-record+jws"
DIRECTORY = "directory"
ROOM_PREFIX = "room/"
DEFAULT_MAX_BYTES = 2048
MAX_BYTES = {
    **dict.fromkeys(("room.create", "room.topic"), 4096),
    **dict.fromkeys(("bus.create", "user.admit", "user.join", "device.request"), 8192),
    **dict.fromkeys(("device.add", "log.note"), 16_384),
    **dict.fromkeys(("device.revoke", "user.rekey", "recovery.replace"), 40_960),
}
"""The maximum size of a signed record, for the types that need more than the default. All allow some whitespace."""
RECORD_TYPES = DIRECTORY_TYPES | ROOM_TYPES
NAME_FIELDS = frozenset({("handle",), ("name",)})
"""Body fields whose validation errors are reported as `NameInvalidError`."""
_BODIES_WITH_CARD = (BusCreate, UserAdmit, UserJoin)
_BODIES_WITH_DEVICE_CARD = (DeviceRequest, DeviceAdd, RecoveryReplace)
_MAX_COMMAS = 100
"""More than any valid record contains, even if the room name is all commas."""


class DirectoryRef(StrictModel):
    """The directory head that a room record references."""

    seq: Annotated[int, Field(ge=1, le=2**31)]
    hash: Digest


class Payload(StrictModel):
    """The signed payload. `body` is validated separately, according to `type`."""

    v: Annotated[int, Field(ge=1, le=1)]
    bus: Digest | None
    log: Annotated[str, Field(pattern=r"^(directory|room/[a-z2-7]{26})$")]
    seq: Annotated[int, Field(ge=1, le=2**31)]
    prev: Digest | None
    at: Annotated[int, Field(ge=0, le=2**40)]
    dir: DirectoryRef | None
    type: str
    body: dict[str, object]


class Record(NamedTuple):
    """A parsed record whose format and signatures are valid.

    Attributes:
        raw: The exact signed bytes.
        device: The device that signed it.
        card: The verified card in the body, if there is one.
        has_invite_proof: Whether it carries a valid invite proof for `device`.
    """

    raw: bytes
    device: DeviceId
    bus: str | None
    log: str
    previous: bytes | None
    head: Head
    at: int
    directory: Head | None
    type: str
    body: StrictModel
    card: PublicKeyBundle | DeviceCard | None
    has_invite_proof: bool

    @property
    def sequence(self) -> int:
        """The record's position in its log, from 1."""
        return self.head.sequence

    @property
    def new_user(self) -> PublicKeyBundle:
        """The identity that this record adds to the bus.

        Raises:
            MalformedRecordError: The record does not add a user.
        """
        if not isinstance(self.card, PublicKeyBundle):
            raise MalformedRecordError("this record does not add a user")
        return self.card

    @property
    def new_device(self) -> DeviceCard:
        """The device that this record adds to a user, or asks to add.

        Raises:
            MalformedRecordError: The record has no device card.
        """
        if not isinstance(self.card, DeviceCard):
            raise MalformedRecordError("this record does not add a device")
        return self.card


def room_log(room: str) -> str:
    """Return the name of a room's log."""
    return ROOM_PREFIX + room


def room_id(bus: str, creator: str, salt: str, name: str = "") -> str:
    """Derive a room's ID.

    The ID is bound to the creator, or to both users of a direct room, so nobody else can claim it.
    """
    digest = sha256(transcript("unibus room id v1", bus, name if direct_handles(name) else creator, salt)).digest()
    return base64.b32encode(digest).decode("ascii").lower()[:26]


def write_record(
    key: SigningKey,
    bus: str | None,
    log: str,
    after: Head,
    body: StrictModel,
    *,
    at: int,
    directory: Head | None = None,
) -> bytes:
    """Create and sign the record that follows the head `after`. `at` is in Unix seconds."""
    record_type = next(name for name, model in RECORD_TYPES.items() if model is type(body))
    return jws.sign(
        key,
        TYP,
        dump_json(
            {
                "v": 1,
                "bus": bus,
                "log": log,
                "seq": after.sequence + 1,
                "prev": after.hash if after.sequence else None,
                "at": at,
                "dir": {"seq": directory.sequence, "hash": directory.hash} if directory else None,
                "type": record_type,
                "body": body.model_dump(mode="json", exclude_none=True),
            }
        ),
    )


def read_record(raw: bytes) -> Record:
    """Parse a record and verify all its signatures, independently of any log.

    Raises:
        MalformedRecordError: The format or a signature is invalid.
    """
    token = jws.verify_compact(raw, TYP)
    if token.payload.count(b",") > _MAX_COMMAS:  # collecting every validation error would be 100 times slower
        raise MalformedRecordError("the record payload has too many fields")
    try:
        payload = Payload.model_validate(load_signed_json(token.payload))
        model = (DIRECTORY_TYPES if payload.log == DIRECTORY else ROOM_TYPES).get(payload.type)
        if model is None:
            raise MalformedRecordError(
                f"unknown record type {payload.type[:40]!r} for a {payload.log.partition('/')[0]} log"
            )
        if len(raw) > (limit := MAX_BYTES.get(payload.type, DEFAULT_MAX_BYTES)):
            raise MalformedRecordError(f"a {payload.type} record can have at most {limit:,} bytes, not {len(raw):,}")
        body = model.model_validate(payload.body)
        device = DeviceId(token.signer)
        return Record(
            raw=raw,
            device=device,
            bus=payload.bus,
            log=payload.log,
            previous=unb64u(payload.prev, size=32) if payload.prev else None,
            head=Head(payload.seq, heads.digest(raw)),
            at=payload.at,
            directory=Head(payload.dir.seq, unb64u(payload.dir.hash, size=32)) if payload.dir else None,
            type=payload.type,
            body=body,
            card=_read_embedded_card(body),
            has_invite_proof=isinstance(body, UserJoin | DeviceRequest)
            and verify_invite_proof(payload.bus or "", body.invite, device, body.proof),
        )
    except ValidationError as error:
        problems = error.errors()
        names = [item for item in problems if item["loc"] in NAME_FIELDS and item["type"] != "extra_forbidden"]
        field_path = ".".join(str(part) for part in (names or problems)[0]["loc"])
        error_type = NameInvalidError if names else MalformedRecordError
        raise error_type(f"record field {field_path[:80]!r} is missing, unknown or invalid") from error
    except InvalidInputError as error:
        raise MalformedRecordError(f"cannot parse the record payload: {error}") from error


def read_records(raw_records: Sequence[bytes]) -> list[Record | UnibusError]:
    """Parse records in order. Stop at the first invalid one, and return its error as the last item."""
    results: list[Record | UnibusError] = []
    try:
        for raw in raw_records:
            results.append(read_record(raw))
    except UnibusError as error:
        results.append(error)
    return results


def is_unsupported_upgrade(record: Record | UnibusError) -> bool:
    """Return whether this is a record that, if valid, raises its log to a level that this version does not know."""
    return isinstance(record, Record) and isinstance(record.body, LogUpgrade) and not is_supported(record.body.level)


def _read_embedded_card(body: StrictModel) -> PublicKeyBundle | DeviceCard | None:
    try:
        if isinstance(body, _BODIES_WITH_CARD):
            return read_card(body.card)
        return read_device_card(body.card) if isinstance(body, _BODIES_WITH_DEVICE_CARD) else None
    except InvalidInputError as error:
        raise MalformedRecordError(f"cannot verify the record's card: {error}") from error


def check_chain(record: Record, bus: str | None, log: str, head: Head) -> None:
    """Check that `record` directly follows `head` in `log`.

    Raises:
        MalformedRecordError: It belongs to another log.
        WrongBusError: It belongs to another bus.
        HeadConflictError: It does not extend `head`.
    """
    if record.log != log:
        raise MalformedRecordError(f"this record belongs to the log {record.log}, not to {log}")
    if record.bus != bus:
        raise WrongBusError("this record was signed for another bus")
    if record.sequence != head.sequence + 1 or record.previous != (head.digest if head.sequence else None):
        raise HeadConflictError(
            f"the log's head is record {head.sequence}: fetch the new records and sign again",
            sequence=head.sequence,
            hash=head.hash,
        )
