"""The format of a backup: a tar with exactly the members that its manifest lists, in that order, and a signature.

    manifest.jsonl       JSON Lines: a header, one line per following member, then the head of every log
    stream.snapshot      the frames, as JetStream writes them
    blobs/<room>/<id>    sealed blobs
    store.sqlite3        records and sealed keys
    signature.jws        by the admin or backup user who fetched it, over every byte before this member

Each member has exactly one valid tar header, so readers compare headers instead of interpreting them. This rules out
links, path traversal, long names and every other tar feature.

Unknown JSON members are ignored. Anything else that is new needs a higher `version` in the manifest's first line.
"""

import tarfile
from typing import Annotated, Final, Literal

from pydantic import AfterValidator, ConfigDict, Field, TypeAdapter, ValidationError

from unibus._errors import BackupInvalidError
from unibus.crypto import jws
from unibus.crypto.encoding import b64u, dump_json, load_json
from unibus.crypto.nkeys import DeviceId, SigningKey
from unibus.errors import InvalidInputError, UpgradeRequiredError
from unibus.model.blobs import MAX_MANIFEST_BYTES, MAX_SIZE
from unibus.model.bodies import Digest, StrictModel, UserText
from unibus.model.numbering import Numbering

FORMAT_VERSION: Final = 3
TAR_BLOCK_BYTES = 512
"""Tar members are padded to a multiple of this size (POSIX.1-1988, ustar)."""
TAR_TRAILER = bytes(2 * TAR_BLOCK_BYTES)
MANIFEST = "manifest.jsonl"
SIGNATURE = "signature.jws"
MAX_LINE_BYTES = 16_384
MAX_SIGNATURE_BYTES = 4096
TYP = "unibus-backup+jws"
Count = Annotated[int, Field(ge=0, le=MAX_SIZE)]
RoomId = Annotated[str, Field(pattern=r"^[a-z2-7]{26}$")]
Discontinuities = Annotated[
    list[list[int]], AfterValidator(lambda discontinuities: Numbering.from_json(discontinuities).to_json())
]


class BackupHeader(StrictModel):
    """The manifest's first line. `at` is the backup's start time in Unix seconds, by the clock of `node`."""

    kind: Literal["backup"] = "backup"
    version: Literal[3] = FORMAT_VERSION
    bus: Digest
    at: Count
    node: Annotated[str, Field(max_length=256)]


class MessagesPart(StrictModel):
    """Manifest line for the stream snapshot: `messages` frames, with stream sequences `first` to `last`."""

    kind: Literal["messages"] = "messages"
    size: Count
    sha256: Digest
    messages: Count
    bytes: Count
    first: Count
    last: Count
    discontinuities: Discontinuities = Field(default_factory=list)
    nats_server: Annotated[str, Field(pattern=r"^[ -~]{0,64}$")] = ""
    """The version of nats-server that wrote the snapshot. A backup may lack it."""

    @property
    def name(self) -> str:
        """The tar member name."""
        return "stream.snapshot"


class BlobPart(StrictModel):
    """Manifest line for a blob. `id` is its hash, `manifest` is encrypted, and `stored_at` is in Unix seconds."""

    kind: Literal["blob"] = "blob"
    room: RoomId
    id: Digest
    size: Count
    owner: UserText
    manifest: Annotated[str, Field(max_length=MAX_MANIFEST_BYTES * 4 // 3 + 1)]
    stored_at: Count

    @property
    def name(self) -> str:
        """The tar member name."""
        return f"blobs/{self.room}/{self.id}"


class RecordsPart(StrictModel):
    """Manifest line for the record store snapshot."""

    kind: Literal["store"] = "store"
    size: Count
    sha256: Digest

    @property
    def name(self) -> str:
        """The tar member name."""
        return "store.sqlite3"


class LogHead(StrictModel):
    """Manifest line for the head of one log. `messages_omitted` marks a room whose messages the backup leaves out."""

    kind: Literal["head"] = "head"
    log: Annotated[str, Field(max_length=512)]
    sequence: Annotated[int, Field(ge=1, le=MAX_SIZE)]
    hash: Digest
    floor: Count = Field(default=0, exclude_if=lambda floor: not floor)
    """For a room, the last sequence that a restore must delete, because a purge passed it during the backup."""
    messages_omitted: bool = Field(default=False, exclude_if=lambda omitted: not omitted)


BackupPart = MessagesPart | BlobPart | RecordsPart
ManifestLine = BackupHeader | BackupPart | LogHead
_LINE: TypeAdapter[ManifestLine] = TypeAdapter(
    Annotated[ManifestLine, Field(discriminator="kind")], config=ConfigDict(defer_build=True)
)


class BackupSignature(StrictModel):
    """The payload that is signed after downloading a backup. `at` is Unix seconds by the signer's clock."""

    v: Literal[1] = 1
    bus: Digest
    at: Count
    sha256: Digest


def newer_backup_error(marker: str) -> UpgradeRequiredError:
    """Return the error for a backup or export in a newer format. `marker` is a text such as "format version 4"."""
    return UpgradeRequiredError(f"a newer unibus wrote this backup ({marker}): upgrade unibus on this machine")


def write_line(line: ManifestLine) -> bytes:
    """Serialize one manifest line."""
    return dump_json(line.model_dump()) + b"\n"


def read_line(text: bytes) -> ManifestLine:
    """Parse one manifest line.

    Raises:
        BackupInvalidError: The line is malformed, or is a header with a version below `FORMAT_VERSION`.
        UpgradeRequiredError: It is the header of a newer version.
    """
    try:
        match fields := load_json(text):
            case {"kind": "backup", "version": int(version)} if version > FORMAT_VERSION:
                raise newer_backup_error(f"format version {version}")
            case {"kind": "backup", "version": int(version)} if version < FORMAT_VERSION:
                raise BackupInvalidError(
                    f"it has format version {version}, but this unibus reads only version {FORMAT_VERSION}: "
                    "use the unibus version that created it"
                )
        return _LINE.validate_python(fields, extra="ignore")
    except (ValidationError, InvalidInputError) as error:
        raise BackupInvalidError("the manifest has a malformed or unsupported line") from error


def member_header(name: str, size: int) -> bytes:
    """Build the canonical tar header for a member."""
    info = tarfile.TarInfo(name)
    info.size = size
    info.mode = 0o600
    return info.tobuf(tarfile.GNU_FORMAT, "ascii")


def padding(size: int) -> bytes:
    """Return the padding that follows a member of `size` bytes."""
    return bytes(-size % TAR_BLOCK_BYTES)


def archived_size(name: str, size: int) -> int:
    """Return a member's size including its header and padding."""
    return len(member_header(name, size)) + size + len(padding(size))


def read_size(block: bytes, name: str) -> int:
    """Read the size from the tar header of member `name`.

    Raises:
        BackupInvalidError: `block` is not the canonical header for that member.
    """
    try:
        size = tarfile.TarInfo.frombuf(block, "ascii", "strict").size
        if size >= 0 and member_header(name, size) == block:
            return size
    except tarfile.HeaderError, ValueError:
        pass
    raise BackupInvalidError(f"expected the tar header of {name}")


def sign_backup(key: SigningKey, bus: str, at: int, digest: bytes) -> bytes:
    """Sign `digest`, the SHA-256 of every byte before the signature member, at Unix time `at`."""
    return jws.sign(key, TYP, dump_json(BackupSignature(bus=bus, at=at, sha256=b64u(digest)).model_dump()))


def read_signature(token: bytes) -> tuple[DeviceId, BackupSignature]:
    """Verify a backup signature and return the signing device and the payload.

    Raises:
        BackupInvalidError: The signature is malformed or invalid.
        UpgradeRequiredError: Its version is newer.
    """
    try:
        verified = jws.verify_compact(token, TYP)
        match fields := load_json(verified.payload):
            case {"v": int(version)} if version > 1:
                raise newer_backup_error(f"signature version {version}")
        return DeviceId(verified.signer), BackupSignature.model_validate(fields, extra="ignore")
    except (InvalidInputError, ValidationError) as error:
        raise BackupInvalidError("invalid signature on the backup: the file was altered or damaged") from error
