"""Checks that an untrusted JetStream snapshot holds only messages, before nats-server reads it.

nats-server starts the consumers in a snapshot while it restores it. Checking afterwards would be too late: a consumer
can deliver forged messages to JetStream's API and then delete itself. Stream settings need no check, because the
settings in the restore request replace them.

A snapshot is an S2 stream. It contains an archive of messages since nats-server 2.15, and before that a tar of files.
"""

import re
import struct
from collections.abc import Callable, Iterator
from io import BytesIO
from pathlib import Path
from typing import BinaryIO

from unibus._errors import BackupInvalidError

ARCHIVE_VERSION = (2, 15)
"""The first nats-server that reads archives, and the newest whose snapshots are known here."""
SUBJECT_DELIMITER = re.compile(rb"[ \t\r\n]")
"""nats-server restores any subject. Delivering a subject with these characters would inject protocol commands."""
_MAX_STATE_BYTES = 2**14
_MAX_CHUNK_BYTES = 4 * 2**20
_MAX_FILE_BYTES = 256 * 2**20
_PIECE_BYTES = 2**20
_STORE_FILE = re.compile(rb"meta\.inf|meta\.sum|msgs/index\.db|msgs/\d+\.blk")
_RECORD_HEADER = struct.Struct("<I16xH")
_MIN_RECORD_BYTES = 30


def check_snapshot(path: Path, declared_bytes: int, free_bytes: int) -> bool:
    """Check a snapshot with blocking I/O, and return whether it is an archive, whose subjects remain to be checked.

    Raises:
        BackupInvalidError: The snapshot contains anything besides messages, or expands far beyond `declared_bytes`.
        ValueError: The snapshot is malformed, or has an unknown format.
    """
    limit = 2 * declared_bytes + 8 * 2**20  # with headers
    with path.open("rb") as file:
        chunks = _read_chunks(file, lambda: limit)
        buffer = bytearray()

        def read(size: int) -> bytes:
            while len(buffer) < size and (chunk := next(chunks, None)):
                buffer.extend(_decompress(*chunk))
            data = bytes(buffer[:size])
            del buffer[:size]
            return data

        header = read(512)
        names = set[bytes]()
        is_archive = header.startswith(b"NATSARC1")
        if is_archive:
            _check_archive(header + read(_MAX_STATE_BYTES))
        else:  # a tar also holds deleted messages, with which a member could otherwise make a valid backup fail
            limit = max(limit + 8 * path.stat().st_size, free_bytes // 2)
        while not is_archive and header != bytes(512):
            size = int(header[124:136].rstrip(b"\0"), 8)
            if not 0 <= size <= _MAX_FILE_BYTES:
                raise ValueError("invalid file size")
            _check_file(header, size, read, names)
            padding = -size % 512
            header = read(padding + 512)[padding:]
        for _ in chunks:
            pass
    return is_archive


def _check_archive(start: bytes) -> None:
    """Reject an archive that has consumers. They would directly follow the first entry, which is the stream's state."""
    file = BytesIO(start[8:])
    name_size, _time, _sequence, *sizes = (_read_varint(file) for _ in range(5))
    # Text where a tar header has numbers keeps an older nats-server from reading this as a tar.
    if name_size + sum(sizes) > _MAX_STATE_BYTES or not re.fullmatch(rb'[ -~]*"[ -~]*', start[100:148]):
        raise ValueError("invalid stream state")
    file.read(name_size + sum(sizes))
    if re.match(rb"([\x80-\xff]*[\0-\x7f]){5}consumers/", file.read()):  # the same five numbers, then the name
        raise BackupInvalidError("the message snapshot contains a consumer, which could leak messages")


def _check_file(header: bytes, size: int, read: Callable[[int], bytes], names: set[bytes]) -> None:
    """Read and check the `size` bytes of a tar's file.

    A few compressed KiB can expand to `_MAX_FILE_BYTES`, so the file is read in pieces.
    """
    name = header[:100].rstrip(b"\0")
    kind = header[156:157]
    directory = header[345:500].rstrip(b"\0")
    # Other extended headers can rename a file.
    if kind == b"x" and size <= _MAX_STATE_BYTES and re.fullmatch(rb"\d+ mtime=[\d.]+\n", read(size)):
        return
    if kind != b"0" or directory or name in names or not _STORE_FILE.fullmatch(name):
        raise BackupInvalidError(f"the message snapshot contains the unexpected file {name.decode('latin-1')!a}")
    names.add(name)
    start = read(min(size, _RECORD_HEADER.size))
    if start.startswith(b"cmp"):  # it could expand to any size
        raise BackupInvalidError("the message snapshot contains a compressed file")
    remaining = size  # from `start` on
    while name.endswith(b".blk") and len(start) == _RECORD_HEADER.size:
        record_size, subject_size = _RECORD_HEADER.unpack(start)
        record_size %= 2**31  # the top bit is a flag
        if not _MIN_RECORD_BYTES + subject_size <= record_size <= remaining:
            break  # nats-server also drops the rest of a damaged file
        if SUBJECT_DELIMITER.search(read(subject_size)):
            raise BackupInvalidError("the message snapshot contains an invalid subject")
        _skip(read, record_size - len(start) - subject_size)
        remaining -= record_size
        start = read(min(remaining, _RECORD_HEADER.size))
    _skip(read, remaining - len(start))


def _skip(read: Callable[[int], bytes], size: int) -> None:
    for offset in range(0, size, _PIECE_BYTES):
        read(min(size - offset, _PIECE_BYTES))


def _read_chunks(file: BinaryIO, limit: Callable[[], int]) -> Iterator[tuple[BytesIO, int | None]]:
    """Yield the body of each S2 chunk, and its expanded size if it is compressed. nats-server verifies checksums."""
    total = 0
    while header := file.read(4):
        data = file.read(int.from_bytes(header[1:], "little"))
        if header[0] == 0xFF:  # the stream identifier
            continue
        body = BytesIO(data[4:])
        size = _read_varint(body) if header[0] == 0 else None
        if header[0] > 1 or (size or 0) > _MAX_CHUNK_BYTES:
            raise ValueError("invalid chunk")
        total += size or len(data)
        if total > limit():
            raise BackupInvalidError("the message snapshot expands to more than its declared size")
        yield body, size


def _decompress(body: BytesIO, size: int | None) -> bytes:
    """Decode an S2 block: Snappy's literals and copies, and longer copies that repeat the previous offset."""
    if size is None:
        return body.read()

    def number(width: int) -> int:
        return int.from_bytes(body.read(width), "little")

    output = bytearray()
    offset = 0
    while len(output) < size:
        length, kind = divmod(ord(body.read(1) or b"\2"), 4)  # at the end, an invalid copy
        if kind == 0:
            length = length if length < 60 else number(length - 59)
            output += body.read(length + 1)
            continue
        if kind > 1:
            length += 1
            offset = number(2 * kind - 2)
        else:
            new_offset = (length >> 3 << 8) | number(1)
            if new_offset:
                length = length % 8 + 4
                offset = new_offset
            elif length < 5:  # this and the next case repeat the previous offset
                length += 4
            else:
                base = (4, 256, 65_536)[length - 5]
                length = 4 + base + number(length - 4)
        if not 0 < offset <= len(output) or len(output) + length > size:
            raise ValueError("invalid copy")
        pattern = output[-offset : length - offset] if length < offset else output[-offset:]
        output += (pattern * (length // offset + 1))[:length]
    if len(output) > size:
        raise ValueError("invalid literal")
    return bytes(output)


def _read_varint(file: BytesIO) -> int:
    value = 0
    for shift in range(0, 70, 7):
        (byte,) = file.read(1)
        value |= byte % 128 << shift
        if byte < 128:
            return value
    raise ValueError("invalid number")
