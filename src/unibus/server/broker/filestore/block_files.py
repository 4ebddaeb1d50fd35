"""Lists nats-server's block files, and reads what JetStream's API does not say about them.

The format is that of nats-server's filestore.go. The functions block.
"""

import contextlib
import os
import struct
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from unibus.model.subjects import STREAM

_RECORD_HEADER = struct.Struct("<IQ")  # the record's length and its sequence, each with flags in the highest bits
_MESSAGE_HEADER = struct.Struct("<IQ8xH")  # the same, a timestamp, and the subject's length
_HEADERS_LENGTH = struct.Struct("<I")  # follows the subject, if the message has headers
_HAS_HEADERS = 1 << 31
_ERASED = 1 << 63
_TOMBSTONE = 1 << 62
_MIN_RECORD_BYTES = 30


class BlockId(NamedTuple):
    """A block's file is `NUMBER.blk`. A stream that is replaced uses the same numbers again."""

    number: int
    inode: int


def locate_blocks(store_dir: Path) -> Path:
    """Return the directory with the blocks of an embedded nats-server's message stream."""
    return store_dir / f"jetstream/CORE/streams/{STREAM}/msgs"


def list_blocks(directory: Path) -> dict[BlockId, int]:
    """Return the size of each block in bytes. A node without a replica of the stream has no blocks."""
    sizes = {}
    with contextlib.suppress(FileNotFoundError), os.scandir(directory) as entries:
        for entry in entries:
            number = entry.name.removesuffix(".blk")
            if number.isdecimal():
                with contextlib.suppress(FileNotFoundError):  # deleted meanwhile
                    sizes[BlockId(int(number), entry.inode())] = entry.stat().st_size
    return sizes


def read_first_sequence(directory: Path, block: BlockId) -> int:
    """Return the sequence of a block's first message, even a deleted one. Return 0 if the block has no message."""
    return _find_first_sequence(directory, block) or 0


def iter_messages(block: bytes) -> Iterator[tuple[int, bytes, int]]:
    """Yield the sequence, the subject and the payload's size of each message, up to a damaged or unfinished record.

    An erased message is left out. A purged message stays in its block until nats-server compacts the block.
    """
    start = 0
    while start + _MIN_RECORD_BYTES <= len(block):
        flagged_length, sequence, subject_length = _MESSAGE_HEADER.unpack_from(block, start)
        length = flagged_length & ~_HAS_HEADERS
        size = length - _MIN_RECORD_BYTES - subject_length
        if size < 0 or start + length > len(block):
            return
        if sequence and not sequence & (_ERASED | _TOMBSTONE):
            subject_start = start + _MESSAGE_HEADER.size
            subject_end = subject_start + subject_length
            if flagged_length & _HAS_HEADERS:
                size -= _HEADERS_LENGTH.size + _HEADERS_LENGTH.unpack_from(block, subject_end)[0]
            yield sequence, block[subject_start:subject_end], max(0, size)
        start += length


def has_blank_block(directory: Path) -> bool:
    """Return whether a block other than the newest is empty, or is damaged at its start.

    No request can select such a block, so nats-server does not load it, and keeps counting its messages.
    """
    first_sequences = [_find_first_sequence(directory, block) for block in sorted(list_blocks(directory))]
    if None in first_sequences[:-1]:
        return True
    # Garbage can look like a record, but its sequence does not fit between those of the neighbouring blocks.
    return any(earlier >= later for earlier, later in pairwise(filter(None, first_sequences)))


def _find_first_sequence(directory: Path, block: BlockId) -> int | None:
    """Return 0 if the block was deleted or has only tombstones, and None if it is blank."""
    with contextlib.suppress(FileNotFoundError), (directory / f"{block.number}.blk").open("rb") as file:
        end = 0
        while len(header := file.read(_RECORD_HEADER.size)) == _RECORD_HEADER.size:
            length, sequence = _RECORD_HEADER.unpack(header)
            length &= ~_HAS_HEADERS
            sequence &= ~_ERASED
            if length < _MIN_RECORD_BYTES:
                return None
            if sequence and not sequence & _TOMBSTONE:  # a tombstone names a message of an earlier block
                return int(sequence)
            end = file.seek(length - _RECORD_HEADER.size, os.SEEK_CUR)
        if not end or end != os.fstat(file.fileno()).st_size:
            return None
    return 0
