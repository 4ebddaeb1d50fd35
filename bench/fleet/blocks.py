"""Write nats-server's block files directly, which is far faster than publishing and allows old timestamps.

The format is that of nats-server's filestore.go. Its checksums need Debian's package libhighwayhash0.
"""

import ctypes
import hashlib
import os
import struct
from collections.abc import Iterable
from pathlib import Path

from unibus.model.subjects import STREAM
from unibus.server.broker.ingest.admission import deduplication_id

BLOCK_BYTES = 8 * 2**20
_RECORD_OVERHEAD = 34  # three lengths, sequence, timestamp and checksum
_HAS_HEADERS = 1 << 31

StoredFrame = tuple[float, str, bytes]  # Unix seconds, subject and frame


def write_blocks(directory: Path, frames: Iterable[StoredFrame]) -> None:
    """Replace the files in the `msgs` directory of a stopped nats-server, which indexes them at its next start."""
    highway_hash = ctypes.CDLL("libhighwayhash.so.0").HighwayHash64
    highway_hash.argtypes = [ctypes.c_char_p, ctypes.c_char_p, ctypes.c_uint64]
    highway_hash.restype = ctypes.c_uint64
    for path in directory.iterdir():
        path.unlink()
    number = 1
    key = _checksum_key(number)
    block = bytearray()
    for sequence, (stored_at, subject, frame) in enumerate(frames, 1):
        headers = f"NATS/1.0\r\nNats-Msg-Id: {deduplication_id(subject, frame)}\r\n\r\n".encode()
        size = _RECORD_OVERHEAD + len(subject) + len(headers) + len(frame)
        if len(block) + size > BLOCK_BYTES:
            _save(directory / f"{number}.blk", block)
            number += 1
            key = _checksum_key(number)
            block.clear()
        position = struct.pack("<QQ", sequence, int(stored_at * 1e9))
        checked = position + subject.encode() + headers + frame
        block += struct.pack("<I", size | _HAS_HEADERS) + position
        block += struct.pack("<H", len(subject)) + subject.encode()
        block += struct.pack("<I", len(headers)) + headers + frame
        block += struct.pack("<Q", highway_hash(key, checked, len(checked)))
    _save(directory / f"{number}.blk", block)


def _checksum_key(block_number: int) -> bytes:
    return hashlib.sha256(f"{STREAM}-{block_number}".encode()).digest()


def _save(path: Path, block: bytearray) -> None:
    with path.open("wb") as file:
        file.write(block)
        os.fsync(file)  # or the write-back would slow down the measurement
