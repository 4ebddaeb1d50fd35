"""Subjects and message formats of the blob bucket, a JetStream object store (NATS ADR-20).

    $O.<bucket>.C.<nuid>                     chunks of one upload or blob, in order, each with an offset header
    $O.<bucket>.U.<scope>.<owner>.<blob>     an upload's state; its sequence fences off superseded senders
    $O.<bucket>.M.<base64url of the name>    ADR-20 metadata (JSON) of the object <scope>/<blob>
    $O.<bucket>.N.<scope>.<blob>             empty; indexes blobs by scope
    $O.<bucket>.B                            empty; a barrier that proves the leader has a quorum

C and M are standard, so any object store client can list and download blobs. Subjects are built only from validated
components.
"""

import base64
import json
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from enum import StrEnum

from unibus.crypto.encoding import b64u, dump_json, load_json, unb64u
from unibus.errors import InvalidInputError, StorageUnavailableError, TooLargeError
from unibus.server.store.blobs.interface import Held, Place, Upload, check_parts, is_part

CHUNK = 128 * 1024
"""The default of most object store clients. A part's last chunk may be shorter."""
BATCH = 16 * CHUNK
"""Bytes written or read per request."""
OFFSET = "Unibus-Offset"
_MARKS = 256
_ROLLUP = {"Nats-Rollup": "sub"}

Marks = tuple[tuple[int, int], ...]
"""Ascending (chunk offset, stream sequence) pairs, starting at offset 0."""


@dataclass(frozen=True, slots=True)
class Subjects:
    """Builds the stream name and subjects of one bucket."""

    bucket: str

    @property
    def stream(self) -> str:
        """The name of the backing stream."""
        return f"OBJ_{self.bucket}"

    @property
    def barrier(self) -> str:
        """The subject for barrier writes."""
        return f"$O.{self.bucket}.B"

    def all(self, kind: str) -> str:
        """Return the wildcard for one kind of subject: C, U, M or N."""
        return f"$O.{self.bucket}.{kind}.>"

    def chunks(self, nuid: str) -> str:
        """Return the subject of an object's chunks."""
        return f"$O.{self.bucket}.C.{nuid}"

    def upload(self, place: Place) -> str:
        """Return the subject of an upload's state."""
        return f"$O.{self.bucket}.U.{'.'.join(check_parts(place.scope, place.owner, place.blob))}"

    def meta(self, scope: str, blob: str) -> str:
        """Return the subject of a blob's metadata."""
        name = "/".join(check_parts(scope, blob)).encode()
        return f"$O.{self.bucket}.M.{base64.urlsafe_b64encode(name).decode()}"

    def listed(self, scope: str, blob: str) -> str:
        """Return the subject of a blob's index entry."""
        return f"$O.{self.bucket}.N.{'.'.join(check_parts(scope, blob))}"

    def scope(self, scope: str) -> str:
        """Return the wildcard for a scope's index entries."""
        return f"$O.{self.bucket}.N.{check_parts(scope)[0]}.*"


def settings(subjects: Subjects, replicas: int) -> dict[str, object]:
    """Return the ADR-20 stream configuration, plus our extra subjects and atomic batches."""
    return {
        "name": subjects.stream,
        "subjects": [*map(subjects.all, "CMUN"), subjects.barrier],
        "storage": "file",
        "discard": "new",
        "num_replicas": replicas,
        "allow_rollup_hdrs": True,
        "allow_direct": True,
        "allow_atomic": True,
    }


@dataclass(frozen=True, slots=True)
class Write:
    """A message to store, provided that `guard` (by default its own subject) is at sequence `expected`."""

    subject: str
    data: bytes
    expected: int | None = None
    guard: str | None = None
    only: bool = False
    """Whether this message replaces all earlier ones on its subject."""
    offset: int | None = None

    @property
    def headers(self) -> dict[str, str]:
        """The NATS headers that encode these options."""
        headers = dict(_ROLLUP) if self.only else {}
        if self.expected is not None:
            headers["Nats-Expected-Last-Subject-Sequence"] = str(self.expected)
        if self.guard is not None:
            headers["Nats-Expected-Last-Subject-Sequence-Subject"] = self.guard
        if self.offset is not None:
            headers[OFFSET] = str(self.offset)
        return headers


class State(StrEnum):
    """An upload's phase. DONE and DROPPED are final, so their remains can be deleted."""

    OPEN = "open"
    TAKING = "taking"
    """A part is in flight or was interrupted, so there may be uncommitted chunks."""
    DONE = "done"
    DROPPED = "dropped"


@dataclass(frozen=True, slots=True)
class Announced:
    """An upload's state message. `chunks` and `last_sequence` cover only committed chunks."""

    upload: Upload
    nuid: str
    state: State = State.OPEN
    chunks: int = 0
    last: int = 0
    marks: Marks = ()

    @property
    def live(self) -> bool:
        """Whether the upload is still in progress."""
        return self.state in {State.OPEN, State.TAKING}

    def encode(self) -> bytes:
        """Serialize the state as JSON."""
        facts = {
            "nuid": self.nuid,
            "state": self.state,
            "size": self.upload.size,
            "received": self.upload.received,
            "touched": self.upload.touched,
            "chunks": self.chunks,
            "last": self.last,
            "marks": self.marks,
        }
        return dump_json(facts)


def read_announced(subject: str, data: bytes) -> Announced:
    """Parse an upload's state message.

    Raises:
        StorageUnavailableError: The message is malformed.
    """
    scope, owner, blob = subject.split(".")[-3:]
    match _json(data):
        case {
            "nuid": str(nuid),
            "state": str(state),
            "size": int(size),
            "received": int(received),
            "touched": int(touched) | float(touched),
            "chunks": int(chunks),
            "last": int(last),
            "marks": list(marks),
        } if state in list(State) and is_part(nuid):
            upload = Upload(Place(scope, blob, owner), size, received, touched)
            return Announced(upload, nuid, State(state), chunks, last, _marks(marks))
        case _:
            raise _damaged()


@dataclass(frozen=True, slots=True)
class Stored:
    """A blob and the location of its chunks."""

    held: Held
    nuid: str
    chunks: int
    marks: Marks

    def encode(self, bucket: str) -> bytes:
        """Serialize as ADR-20 object metadata, with the padded base64 that stock clients expect."""
        place, moment = self.held.place, datetime.fromtimestamp(self.held.stored_at, UTC)
        digest = base64.urlsafe_b64encode(unb64u(place.blob)).decode()
        facts = {
            "name": f"{place.scope}/{place.blob}",
            "bucket": bucket,
            "nuid": self.nuid,
            "size": self.held.size,
            "chunks": self.chunks,
            "digest": f"SHA-256={digest}",
            "mtime": moment.isoformat().replace("+00:00", "Z"),
            "options": {"max_chunk_size": CHUNK},
            "metadata": {
                "unibus-owner": place.owner,
                "unibus-note": b64u(self.held.note),
                "unibus-stored-at": str(self.held.stored_at),
                "unibus-marks": json.dumps(self.marks, separators=(",", ":")),
            },
        }
        return dump_json(facts)


def read_stored(scope: str, blob: str, data: bytes) -> Stored | None:
    """Parse object metadata, or return None for a stock client's delete marker.

    Raises:
        StorageUnavailableError: The message is malformed.
    """
    match _json(data):
        case {"deleted": True}:
            return None
        case {
            "nuid": str(nuid),
            "size": int(size),
            "chunks": int(chunks),
            "metadata": {
                "unibus-owner": str(owner),
                "unibus-note": str(note),
                "unibus-stored-at": str(stored_at),
                "unibus-marks": str(marks),
            },
        } if is_part(nuid) and stored_at.isdecimal():
            held = Held(Place(scope, blob, owner), size, unb64u(note), int(stored_at))
            return Stored(held, nuid, chunks, _marks(_json(marks)))
        case _:
            raise _damaged()


def place_named(subject: str) -> tuple[str, str] | None:
    """Return the scope and blob ID in a metadata subject, or None for a foreign object."""
    try:
        name = base64.urlsafe_b64decode(subject.rpartition(".")[2]).decode()
    except ValueError:
        return None
    match name.split("/"):
        case [scope, blob] if is_part(scope) and is_part(blob):
            return scope, blob
        case _:
            return None


def nuid_in(data: bytes) -> str | None:
    """Return the NUID that locates an object's chunks, including for foreign objects."""
    match _json(data):
        case {"nuid": str(nuid)}:
            return nuid
        case _:
            return None


def marked(marks: Marks, offset: int, sequence: int, size: int) -> Marks:
    """Add a seek point if it is far enough from the previous one, which bounds the index size."""
    if marks and offset - marks[-1][0] < size / _MARKS:
        return marks
    return (*marks, (offset, sequence))


def sequence_before(marks: Marks, offset: int) -> int:
    """Return a close lower bound for the sequence of the chunk containing `offset`.

    Each chunk has its own sequence and at most `CHUNK_BYTES`, so there are at least as many sequences as full chunks
    between a seek point and `offset`.
    """
    begins, sequence = max((mark for mark in marks if mark[0] <= offset), default=(0, 1))
    return sequence + (offset - begins) // CHUNK


def chunks_of(batch: bytes, offset: int, subject: str, guard: str, expected: int) -> list[Write]:
    """Split a batch that starts at `offset` into chunk writes. The first carries the guard for all."""
    pieces = [Write(subject, batch[at : at + CHUNK], offset=offset + at) for at in range(0, len(batch), CHUNK)]
    return [Write(subject, pieces[0].data, expected, guard, offset=offset), *pieces[1:]]


async def cut_at_batches(blocks: AsyncIterator[bytes], space: int) -> AsyncGenerator[bytes, None]:
    """Split `blocks` at batch boundaries.

    Raises:
        TooLargeError: The data exceeds `max_bytes`.
    """
    come = 0
    async for block in blocks:
        if come + len(block) > space:
            raise TooLargeError(f"the part exceeds the upload's remaining {space} bytes")
        left = block
        while left:
            end = BATCH - come % BATCH
            piece, left = left[:end], left[end:]
            come += len(piece)
            yield piece


def whole_chunks(rest: bytes, pieces: list[bytes], *, ended: bool) -> tuple[bytes, bytes]:
    """Split `rest` plus `pieces` into whole chunks and a remainder, which is empty if `final` is set.

    Clears `pieces` so that the data is not in memory twice.
    """
    gathered = b"".join((rest, *pieces))
    pieces.clear()
    whole = len(gathered) if ended else len(gathered) - len(gathered) % CHUNK
    return gathered[:whole], gathered[whole:]


def offset_of(headers: Mapping[str, str]) -> int:
    """Parse a chunk's offset header.

    Raises:
        StorageUnavailableError: The header is missing or malformed.
    """
    text = headers.get(OFFSET, "")
    if not text.isdecimal():
        raise _damaged()
    return int(text)


def _marks(found: object) -> Marks:
    match found:
        case list(pairs) if all(isinstance(pair, list) and list(map(type, pair)) == [int, int] for pair in pairs):
            return tuple((int(offset), int(sequence)) for offset, sequence in pairs)
        case _:
            raise _damaged()


def _json(data: bytes | str) -> object:
    try:
        return load_json(data)
    except InvalidInputError:
        return None


def _damaged() -> StorageUnavailableError:
    return StorageUnavailableError("blob metadata in the cluster is damaged: restore a backup")
