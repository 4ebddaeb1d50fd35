"""The format of a backup: a tar with exactly the members that its manifest lists, in that order, and a signature.

    manifest.jsonl       one JSON value a line: a header, the parts in the order in which they follow, all logs' heads
    stream.snapshot      the frames, as JetStream writes them
    blobs/<room>/<id>    sealed blobs
    store.sqlite3        records and sealed keys
    signature.jws        by the admin who fetched it, over every byte before this member

Pure. There is only one valid header for each member, so a reader compares headers instead of parsing them: anything
else that a tar could contain (links, other paths or types, long names) has no effect.
"""

from typing import Annotated, Literal

from pydantic import AfterValidator, Field, TypeAdapter, ValidationError

from unibus.crypto import jws
from unibus.crypto.encoding import b64u, dump_json, load_json
from unibus.crypto.nkeys import SigningKey
from unibus.errors import BackupInvalidError, InvalidInputError, MalformedRecordError
from unibus.model.blobs import MAX_MANIFEST, MAX_SIZE
from unibus.model.bodies import Digest, Strict, UserText
from unibus.model.numbering import Numbering

BLOCK = 512
"""Bytes; each member of a tar is padded to a multiple of them (POSIX.1-1988, ustar)."""
END = bytes(2 * BLOCK)
"""How a tar ends."""
MANIFEST, SIGNATURE = "manifest.jsonl", "signature.jws"
MAX_LINE = 16_384
"""Bytes of one line of the manifest."""
MAX_SEAL = 4096
"""Bytes of the signature."""
TYP = "unibus-backup+jws"
Count = Annotated[int, Field(ge=0, le=MAX_SIZE)]
RoomId = Annotated[str, Field(pattern=r"^[a-z2-7]{26}$")]
Jumps = Annotated[list[list[int]], AfterValidator(lambda jumps: Numbering.from_json(jumps).to_json())]


class Header(Strict):
    """The manifest's first line. `at` is when the backup was begun, Unix seconds by the clock of `node`."""

    kind: Literal["backup"] = "backup"
    version: Literal[1] = 1
    bus: Digest
    at: Count
    node: Annotated[str, Field(max_length=256)]


class Messages(Strict):
    """The frames. `first` and `last` are sequence numbers of the stream, `messages` is the number of frames."""

    kind: Literal["messages"] = "messages"
    size: Count
    sha256: Digest
    messages: Count
    bytes: Count
    first: Count
    last: Count
    jumps: Jumps = Field(default_factory=list)

    @property
    def name(self) -> str:
        return "stream.snapshot"


class StoredBlob(Strict):
    """A blob, whose id is its hash. `note` is its encrypted manifest; `stored_at` is in Unix seconds."""

    kind: Literal["blob"] = "blob"
    room: RoomId
    id: Digest
    size: Count
    owner: UserText
    note: Annotated[str, Field(max_length=MAX_MANIFEST * 4 // 3 + 1)]
    stored_at: Count

    @property
    def name(self) -> str:
        return f"blobs/{self.room}/{self.id}"


class Records(Strict):
    """The copy of the store."""

    kind: Literal["store"] = "store"
    size: Count
    sha256: Digest

    @property
    def name(self) -> str:
        return "store.sqlite3"


class LogHead(Strict):
    """The last entry of one of the store's logs."""

    kind: Literal["head"] = "head"
    log: Annotated[str, Field(max_length=512)]
    sequence: Annotated[int, Field(ge=1, le=MAX_SIZE)]
    hash: Digest


Part = Messages | StoredBlob | Records
Line = Header | Part | LogHead
_LINE: TypeAdapter[Line] = TypeAdapter(Annotated[Line, Field(discriminator="kind")])


class Seal(Strict):
    """What an admin signs: the daemon has given them this backup, at the Unix time `at` of their own clock."""

    v: Literal[1] = 1
    bus: Digest
    at: Count
    sha256: Digest


def write_line(line: Line) -> bytes:
    """One line of a manifest."""
    return dump_json(line.model_dump()) + b"\n"


def read_line(text: bytes) -> Line:
    """One line of a manifest. Raises BackupInvalidError."""
    try:
        return _LINE.validate_python(load_json(text))
    except (ValidationError, InvalidInputError) as error:
        raise BackupInvalidError("its manifest has a line that is none of a backup of this version") from error


def member(name: str, size: int) -> bytes:
    """The header of one member, `BLOCK` bytes."""
    import tarfile  # here: with its compressions it is large, and backups are rare

    info = tarfile.TarInfo(name)
    info.size, info.mode = size, 0o600
    return info.tobuf(tarfile.GNU_FORMAT, "ascii")


def padding(size: int) -> bytes:
    """The padding after `size` bytes of a member."""
    return bytes(-size % BLOCK)


def whole(name: str, size: int) -> int:
    """The size of a member with its header and padding."""
    return len(member(name, size)) + size + len(padding(size))


def read_size(block: bytes, name: str) -> int:
    """The size in a header that must be that of member `name`. Raises BackupInvalidError."""
    import tarfile

    try:
        size = tarfile.TarInfo.frombuf(block, "ascii", "strict").size
        if size >= 0 and member(name, size) == block:
            return size
    except (tarfile.HeaderError, ValueError):
        pass
    raise BackupInvalidError(f"where {name} should be, there is something else")


def write_seal(key: SigningKey, bus: str, at: int, digest: bytes) -> bytes:
    """The signature over everything before it, whose SHA-256 is `digest`; `at` is in Unix seconds."""
    return jws.sign(key, TYP, dump_json(Seal(bus=bus, at=at, sha256=b64u(digest)).model_dump()))


def read_seal(token: bytes) -> tuple[str, Seal]:
    """Who signed (`U…`), and what. Raises BackupInvalidError."""
    try:
        verified = jws.verify_compact(token, TYP)
        return verified.signer, Seal.model_validate(load_json(verified.payload))
    except (MalformedRecordError, InvalidInputError, ValidationError) as error:
        raise BackupInvalidError("its signature does not hold") from error
