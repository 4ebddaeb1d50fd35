"""Damages the files in which nats-server stores a stream, as a failing disk would."""

import os
from pathlib import Path

from unibus.server.broker.scrub.reports import CONTENTS


def first_block(data_dir: Path, content: str) -> Path:
    """Return the oldest data file of a node's `messages`, `records` or `blobs`."""
    (stream,) = (name for name in CONTENTS if CONTENTS[name] == content)
    return min(data_dir.glob(f"nats/jetstream/CORE/streams/{stream}/msgs/*.blk"), key=lambda path: int(path.stem))


def truncate(path: Path) -> None:
    os.truncate(path, path.stat().st_size // 2)


def flip_bit(path: Path, after: bytes = b".msg.", occurrence: int = 0) -> None:
    """Flip a bit in the body of an entry whose subject contains `after`."""
    data, offset = path.read_bytes(), -1
    for _ in range(occurrence + 1):
        offset = data.index(after, offset + 1)
    offset += 250
    with path.open("r+b") as file:
        os.pwrite(file.fileno(), bytes([data[offset] ^ 1]), offset)


def extend_last_blocks(data_dir: Path) -> None:
    """Append zeros to the last block of every stream and Raft log, as a power cut during a write can."""
    for directory in (data_dir / "nats").rglob("msgs"):
        with max(directory.glob("*.blk"), key=lambda path: int(path.stem)).open("ab") as block:
            block.write(bytes(4096))
