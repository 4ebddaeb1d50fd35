"""Single-pass reader for backup files that verifies every byte against the manifest.

Output paths are always chosen by the caller, never by the archive.
"""

from collections.abc import Callable, Iterator
from hashlib import sha256
from itertools import islice
from pathlib import Path
from typing import BinaryIO

from unibus.crypto.encoding import b64u
from unibus.errors import BackupInvalidError
from unibus.model.backup import (
    BLOCK,
    END,
    MANIFEST,
    MAX_LINE,
    MAX_SEAL,
    SIGNATURE,
    Header,
    Line,
    LogHead,
    Messages,
    Part,
    Records,
    Seal,
    StoredBlob,
    member,
    padding,
    read_line,
    read_seal,
    read_size,
)
from unibus.model.damage import Damage, DamageHandler, fail_fast
from unibus.model.numbering import Numbering
from unibus.server.services.interfaces import StreamState

READ = 2**20


def stream_state(part: Messages) -> StreamState:
    """Return the stream state that a manifest line describes."""
    return StreamState(part.messages, part.bytes, part.first, part.last, Numbering.from_json(part.jumps))


def damaged_part(part: Part, detail: str) -> Damage:
    """Describe damage to one member of a backup."""
    if isinstance(part, StoredBlob):
        return Damage(kind="blob", name=f"{part.room}/{part.id}", detail=detail)
    return Damage(kind="messages" if isinstance(part, Messages) else "database", detail=detail)


class Archive:
    """A blocking backup reader. `progress` is called with the number of bytes read so far.

    A member with the wrong hash is passed to `on_damage`. Methods raise `BackupInvalidError` if reading cannot
    continue.
    """

    def __init__(self, file: BinaryIO, progress: Callable[[int], object], on_damage: DamageHandler = fail_fast) -> None:
        self._on_damage = on_damage
        self._file = file
        self._progress = progress
        self._hasher = sha256()
        self._position = 0

    @property
    def digest(self) -> bytes:
        """The SHA-256 of the bytes read so far."""
        return self._hasher.digest()

    def extract_manifest(self, path: Path) -> None:
        """Write the first member to the new file `path`."""
        size = read_size(self._exactly(BLOCK), MANIFEST)
        with path.open("xb") as file:
            for block in self._contents(size):
                file.write(block)

    def expect(self, part: Part) -> Iterator[bytes]:
        """Yield the next member, which must be `part`. Its hash is checked when the iterator is exhausted."""
        if self._exactly(BLOCK) != member(part.name, part.size):
            raise BackupInvalidError(f"expected the tar header of {part.name}")
        hasher = sha256()
        for block in self._contents(part.size):
            hasher.update(block)
            yield block
        if b64u(hasher.digest()) != (part.id if isinstance(part, StoredBlob) else part.sha256):
            self._on_damage(damaged_part(part, f"{part.name} was altered"))

    def extract(self, part: Part, path: Path) -> None:
        """Write the next member, which must be `part`, to the new file `path`."""
        with path.open("xb") as file:
            for block in self.expect(part):
                file.write(block)

    def signature(self) -> tuple[str, Seal]:
        """Verify the final signature member and return the signer and payload."""
        found = b64u(self.digest)
        size = read_size(self._exactly(BLOCK), SIGNATURE)
        if size > MAX_SEAL:
            raise BackupInvalidError(f"the signature is too long: {size} bytes")
        signer, seal = read_seal(b"".join(self._contents(size)))
        if seal.sha256 != found:
            raise BackupInvalidError("the contents do not match the signature: the file was altered")
        if self._exactly(len(END)) != END or self._file.read(1):
            raise BackupInvalidError("unexpected data after the signature")
        return signer, seal

    def _contents(self, size: int) -> Iterator[bytes]:
        left = size
        while left:
            block = self._exactly(min(READ, left))
            left -= len(block)
            yield block
        if self._exactly(len(padding(size))) != padding(size):
            raise BackupInvalidError("unexpected data between archive members")

    def _exactly(self, size: int) -> bytes:
        data = self._file.read(size)
        self._position += len(data)
        if len(data) != size:
            raise BackupInvalidError(f"the file is truncated after {self._position} bytes: download it again")
        self._hasher.update(data)
        self._progress(self._position)
        return data


class Manifest:
    """A manifest file, read lazily. Methods raise `BackupInvalidError` if it is malformed or out of order."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def header(self) -> Header:
        """Return the header, which is the first line."""
        match next(self.lines(), None):
            case Header() as header:
                return header
            case _:
                raise BackupInvalidError("the manifest does not start with a header")

    def messages(self) -> Messages:
        """Return the stream snapshot's entry, which is the second line."""
        rest = self.lines()
        next(rest, None)
        match next(rest, None):
            case Messages() as messages:
                return messages
            case _:
                raise BackupInvalidError("the manifest lists no messages")

    def parts(self) -> Iterator[Part]:
        """Yield the members between manifest and signature: messages, blobs, then records."""
        self.header()
        yield self.messages()
        rest = islice(self.lines(), 2, None)
        for line in rest:
            match line:
                case StoredBlob():
                    yield line
                case Records():
                    yield line
                    break
                case _:
                    raise BackupInvalidError("the manifest is out of order")
        else:
            raise BackupInvalidError("the manifest lists no records")

    def blobs(self) -> Iterator[StoredBlob]:
        """Iterate over the blobs, even if the manifest lacks other parts."""
        return (line for line in self.lines() if isinstance(line, StoredBlob))

    def heads(self) -> Iterator[LogHead]:
        """Yield the log heads at the end of the manifest."""
        rest = self.lines()
        for line in rest:
            if isinstance(line, Records):
                break
        for line in rest:
            if not isinstance(line, LogHead):
                raise BackupInvalidError("the manifest is out of order")
            yield line

    def lines(self) -> Iterator[Line]:
        """Yield all lines without checking their order."""
        with self._path.open("rb") as file:
            while text := file.readline(MAX_LINE + 1):
                if len(text) > MAX_LINE:
                    raise BackupInvalidError("the manifest has a line that is too long")
                yield read_line(text)
