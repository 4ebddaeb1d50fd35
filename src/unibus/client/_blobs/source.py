"""Reads a file or stream as encrypted parts.

A stream is first encrypted into a temporary file. Each part is read, encrypted and hashed in one pass, into a buffer
that the caller provides. This module blocks; call it in a thread.
"""

import contextlib
import io
import os
import stat
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO, Protocol

from unibus._errors import describe_os_error
from unibus._util.platforms import O_NONBLOCK
from unibus.crypto.blobs import (
    CHUNK_BYTES,
    COMMITMENT_BYTES,
    SEALED_CHUNK_BYTES,
    BlobEncryptor,
    Hasher,
    chunk_count,
    sealed_size,
)
from unibus.errors import InvalidInputError
from unibus.model.blobs import MAX_PART_BYTES

PART_CHUNKS = (MAX_PART_BYTES - COMMITMENT_BYTES) // SEALED_CHUNK_BYTES
PART_SIZE = PART_CHUNKS * SEALED_CHUNK_BYTES
FIRST_PART_SIZE = COMMITMENT_BYTES + PART_SIZE
"""The first part is the largest, because it includes the key commitment."""


def part_offset(number: int) -> int:
    """Return the ciphertext offset of a part. Parts are numbered from 0."""
    return COMMITMENT_BYTES + number * PART_SIZE if number else 0


class PartSource(Protocol):
    """Provides `size` plaintext bytes as encrypted parts of up to `PART_CHUNKS` chunks."""

    size: int

    def read_part(self, number: int, buffer: memoryview, hasher: Hasher) -> int:
        """Write a part's ciphertext to the start of `buffer`, add it to `hasher`, and return its length.

        Raises:
            InvalidInputError: The source has changed.
        """


def source_changed_error() -> InvalidInputError:
    """Return the error for a file that was modified during its upload."""
    return InvalidInputError("the file changed during the upload; try again when nothing is writing to it")


class FileSource:
    """Encrypts a file as it is read. Detects changes by size and modification time."""

    def __init__(self, descriptor: int, key: bytes) -> None:
        self._descriptor = descriptor
        self._encryptor = BlobEncryptor(key)
        self._initial_stat = self._stat()
        self.size = self._initial_stat[0]
        self._plaintext = memoryview(bytearray(CHUNK_BYTES))

    def read_part(self, number: int, buffer: memoryview, hasher: Hasher) -> int:
        filled = 0
        last = chunk_count(self.size) - 1
        for chunk in range(number * PART_CHUNKS, min((number + 1) * PART_CHUNKS, last + 1)):
            plaintext = self._plaintext[: self.size - chunk * CHUNK_BYTES]
            if _read_into(self._descriptor, plaintext, chunk * CHUNK_BYTES) != len(plaintext):
                raise source_changed_error()
            ciphertext = buffer[
                filled : filled + self._encryptor.encrypt_chunk(chunk, plaintext, buffer[filled:], last=chunk == last)
            ]
            hasher.update(ciphertext)
            filled += len(ciphertext)
        if self._stat() != self._initial_stat:
            raise source_changed_error()
        return filled

    def _stat(self) -> tuple[int, int]:
        status = os.fstat(self._descriptor)
        return status.st_size, status.st_mtime_ns


class SpooledSource:
    """A stream that has been encrypted into an anonymous temporary file."""

    def __init__(self, spool: BinaryIO, size: int) -> None:
        self._spool = spool
        self.size = size

    def read_part(self, number: int, buffer: memoryview, hasher: Hasher) -> int:
        start = part_offset(number)
        end = min(part_offset(number + 1), sealed_size(self.size))
        ciphertext = buffer[: end - start]
        if _read_into(self._spool.fileno(), ciphertext, start) != len(ciphertext):
            raise InvalidInputError("the upload's temporary file was truncated; try again")
        hasher.update(ciphertext)
        return len(ciphertext)


@contextlib.contextmanager
def file_source(path: Path, key: bytes) -> Iterator[PartSource]:
    """Open a regular file as a part source."""
    try:
        descriptor = os.open(path, os.O_RDONLY | O_NONBLOCK)
    except OSError as error:
        raise InvalidInputError(f"cannot read {path}: {describe_os_error(error)}") from error
    try:
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            raise InvalidInputError(f"{path} is not a regular file; pass it as a stream (`-` on the command line)")
        yield FileSource(descriptor, key)
    finally:
        os.close(descriptor)


@contextlib.contextmanager
def spooled_source(stream: BinaryIO, key: bytes) -> Iterator[PartSource]:
    """Encrypt all of `stream` into a temporary file and open that as a part source."""
    encryptor = BlobEncryptor(key)
    buffer = memoryview(bytearray(COMMITMENT_BYTES + SEALED_CHUNK_BYTES))
    with tempfile.TemporaryFile() as spool:
        size = 0
        number = 0
        plaintext = _read_chunk(stream)
        while True:
            next_chunk = _read_chunk(stream)
            spool.write(buffer[: encryptor.encrypt_chunk(number, plaintext, buffer, last=not next_chunk)])
            size += len(plaintext)
            number += 1
            if not next_chunk:
                break
            plaintext = next_chunk
        spool.flush()
        yield SpooledSource(spool, size)


def _read_chunk(stream: BinaryIO) -> bytes:
    chunk = stream.read(CHUNK_BYTES)
    while 0 < len(chunk) < CHUNK_BYTES and (block := stream.read(CHUNK_BYTES - len(chunk))):
        chunk += block
    return chunk


def _read_into(descriptor: int, buffer: memoryview, start: int) -> int:
    """Fill `buffer` from offset `start` and return the length, which is short only at the end of the file."""
    filled = 0
    with io.FileIO(descriptor, closefd=False) as file:  # on Windows this also selects binary mode
        file.seek(start)
        while filled < len(buffer) and (size := file.readinto(buffer[filled:])):
            filled += size
    return filled
