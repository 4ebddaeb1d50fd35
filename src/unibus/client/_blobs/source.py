"""Reads a file or stream as encrypted parts.

A stream is first encrypted into a temporary file. Each part is read, encrypted and hashed in one pass, into a buffer
that the caller provides. This module blocks; call it in a thread.
"""

import contextlib
import os
import stat
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Protocol

from unibus.crypto.blobs import CHUNK, COMMITMENT, SEALED_CHUNK, Sealer, chunks, sealed_size
from unibus.errors import InvalidInputError, reason_of
from unibus.model.blobs import MAX_PART

if TYPE_CHECKING:
    from hashlib import _Hash

PART_CHUNKS = (MAX_PART - COMMITMENT) // SEALED_CHUNK
PART = PART_CHUNKS * SEALED_CHUNK
FIRST_PART = COMMITMENT + PART
"""The first part is the largest, because it includes the key commitment."""


def part_begins(number: int) -> int:
    """Return the ciphertext offset of a part. Parts are numbered from 0."""
    return COMMITMENT + number * PART if number else 0


class Source(Protocol):
    """Provides `size` plaintext bytes as encrypted parts of up to `PART_CHUNKS` chunks."""

    size: int

    def part(self, number: int, into: memoryview, hasher: "_Hash") -> int:
        """Write a part's ciphertext to the start of `buffer`, add it to `hasher`, and return its length.

        Raises:
            InvalidInputError: The source has changed.
        """


def changed() -> InvalidInputError:
    """Return the error for a file that was modified during its upload."""
    return InvalidInputError("the file changed during the upload; try again when nothing is writing to it")


class FileSource:
    """Encrypts a file as it is read. Detects changes by size and modification time."""

    def __init__(self, descriptor: int, key: bytes) -> None:
        self._descriptor = descriptor
        self._sealer = Sealer(key)
        self._state = self._look()
        self.size = self._state[0]
        self._plain = memoryview(bytearray(CHUNK))

    def part(self, number: int, into: memoryview, hasher: "_Hash") -> int:
        """See `PartSource.read_part`."""
        filled, last = 0, chunks(self.size) - 1
        for chunk in range(number * PART_CHUNKS, min((number + 1) * PART_CHUNKS, last + 1)):
            plain = self._plain[: self.size - chunk * CHUNK]
            if _read(self._descriptor, plain, chunk * CHUNK) != len(plain):
                raise changed()
            sealed = into[filled : filled + self._sealer.seal(chunk, plain, into[filled:], last=chunk == last)]
            hasher.update(sealed)
            filled += len(sealed)
        if self._look() != self._state:
            raise changed()
        return filled

    def _look(self) -> tuple[int, int]:
        facts = os.fstat(self._descriptor)
        return facts.st_size, facts.st_mtime_ns


class SpooledSource:
    """A stream that has been encrypted into an anonymous temporary file."""

    def __init__(self, sealed: BinaryIO, size: int) -> None:
        self._sealed = sealed
        self.size = size

    def part(self, number: int, into: memoryview, hasher: "_Hash") -> int:
        """See `PartSource.read_part`."""
        begin, end = part_begins(number), min(part_begins(number + 1), sealed_size(self.size))
        wanted = into[: end - begin]
        if _read(self._sealed.fileno(), wanted, begin) != len(wanted):
            raise InvalidInputError("the upload's temporary file was truncated; try again")
        hasher.update(wanted)
        return len(wanted)


@contextlib.contextmanager
def file_source(path: Path, key: bytes) -> Iterator[Source]:
    """Open a regular file as a part source."""
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK)
    except OSError as error:
        raise InvalidInputError(f"cannot read {path}: {reason_of(error)}") from error
    try:
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            raise InvalidInputError(f"{path} is not a regular file; pass it as a stream (`-` on the command line)")
        yield FileSource(descriptor, key)
    finally:
        os.close(descriptor)


@contextlib.contextmanager
def spooled_source(stream: BinaryIO, key: bytes) -> Iterator[Source]:
    """Encrypt all of `stream` into a temporary file and open that as a part source."""
    sealer, into = Sealer(key), memoryview(bytearray(COMMITMENT + SEALED_CHUNK))
    with tempfile.TemporaryFile() as sealed:
        size = number = 0
        plain = _fill(stream)
        while True:
            following = _fill(stream)
            sealed.write(into[: sealer.seal(number, plain, into, last=not following)])
            size, number = size + len(plain), number + 1
            if not following:
                break
            plain = following
        sealed.flush()
        yield SpooledSource(sealed, size)


def _fill(stream: BinaryIO) -> bytes:
    gathered = stream.read(CHUNK)
    while 0 < len(gathered) < CHUNK and (block := stream.read(CHUNK - len(gathered))):
        gathered += block
    return gathered


def _read(descriptor: int, into: memoryview, start: int) -> int:
    """Fill `buffer` from offset `start` and return the length, which is short only at the end of the file."""
    filled = 0
    while filled < len(into) and (size := os.preadv(descriptor, [into[filled:]], start + filled)):
        filled += size
    return filled
