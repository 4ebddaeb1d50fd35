"""Reads a backup's file once, from beginning to end, and verifies each byte against the manifest.

Whatever differs is refused by name. The caller chooses where files are written, never the backup.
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
    """The state of the stream that a manifest describes."""
    return StreamState(part.messages, part.bytes, part.first, part.last, Numbering.from_json(part.jumps))


def damaged_part(part: Part, detail: str) -> Damage:
    """Describe damage to one member of a backup."""
    if isinstance(part, StoredBlob):
        return Damage(kind="blob", name=f"{part.room}/{part.id}", detail=detail)
    return Damage(kind="messages" if isinstance(part, Messages) else "database", detail=detail)


class Archive:
    """A backup that is being read. `progress` is called with the number of bytes so far. Blocks.

    A member with the wrong hash is passed to `on_damage`. Methods raise BackupInvalidError if reading cannot continue.
    """

    def __init__(self, file: BinaryIO, progress: Callable[[int], object], on_damage: DamageHandler = fail_fast) -> None:
        self._on_damage = on_damage
        self._file = file
        self._progress = progress
        self._hasher = sha256()
        self._position = 0

    @property
    def digest(self) -> bytes:
        """The SHA-256 of all that was read so far."""
        return self._hasher.digest()

    def extract_manifest(self, path: Path) -> None:
        """Write the first member to the new file `path`."""
        size = read_size(self._exactly(BLOCK), MANIFEST)
        with path.open("xb") as file:
            for block in self._contents(size):
                file.write(block)

    def expect(self, part: Part) -> Iterator[bytes]:
        """The bytes of the next member, which must be `part`. Use the iterator up to its end."""
        if self._exactly(BLOCK) != member(part.name, part.size):
            raise BackupInvalidError(f"where {part.name} should be, there is something else")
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
        """The last member: who signed the backup, and what they signed. Nothing may follow it."""
        found = b64u(self.digest)
        size = read_size(self._exactly(BLOCK), SIGNATURE)
        if size > MAX_SEAL:
            raise BackupInvalidError("its signature is too long to be one")
        signer, seal = read_seal(b"".join(self._contents(size)))
        if seal.sha256 != found:
            raise BackupInvalidError("it is not what was signed: it was altered")
        if self._exactly(len(END)) != END or self._file.read(1):
            raise BackupInvalidError("something follows its signature")
        return signer, seal

    def _contents(self, size: int) -> Iterator[bytes]:
        left = size
        while left:
            block = self._exactly(min(READ, left))
            left -= len(block)
            yield block
        if self._exactly(len(padding(size))) != padding(size):
            raise BackupInvalidError("there is something between its members")

    def _exactly(self, size: int) -> bytes:
        data = self._file.read(size)
        self._position += len(data)
        if len(data) != size:
            raise BackupInvalidError(f"it is cut short after {self._position} bytes: fetch it again")
        self._hasher.update(data)
        self._progress(self._position)
        return data


class Manifest:
    """A manifest in a file, read line by line. Iterators raise BackupInvalidError if its order is wrong."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def header(self) -> Header:
        """The first line."""
        match next(self.lines(), None):
            case Header() as header:
                return header
            case _:
                raise BackupInvalidError("its manifest does not begin as one of this version does")

    def messages(self) -> Messages:
        """The second line."""
        rest = self.lines()
        next(rest, None)
        match next(rest, None):
            case Messages() as messages:
                return messages
            case _:
                raise BackupInvalidError("its manifest names no messages")

    def parts(self) -> Iterator[Part]:
        """All members between manifest and signature: the messages, blobs, the records."""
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
                    raise BackupInvalidError("its manifest is out of order")
        else:
            raise BackupInvalidError("its manifest names no records")

    def blobs(self) -> Iterator[StoredBlob]:
        """The blobs, even if the manifest lacks other parts."""
        return (line for line in self.lines() if isinstance(line, StoredBlob))

    def heads(self) -> Iterator[LogHead]:
        """The heads of all logs, which end the manifest."""
        rest = self.lines()
        for line in rest:
            if isinstance(line, Records):
                break
        for line in rest:
            if not isinstance(line, LogHead):
                raise BackupInvalidError("its manifest is out of order")
            yield line

    def lines(self) -> Iterator[Line]:
        """All lines, without checking their order."""
        with self._path.open("rb") as file:
            while text := file.readline(MAX_LINE + 1):
                if len(text) > MAX_LINE:
                    raise BackupInvalidError("its manifest has a line that is too long")
                yield read_line(text)
