"""Finding where a block file begins."""

import struct
from pathlib import Path

import pytest

from unibus.server.broker.filestore.block_files import has_blank_block, list_blocks, read_first_sequence

TOMBSTONE = 1 << 62
ERASED = 1 << 63


def record(sequence: int, length: int = 30, flags: int = 0) -> bytes:
    return struct.pack("<IQ", length | flags, sequence).ljust(length, b"\0")


@pytest.mark.parametrize(
    ("content", "expected"),
    [
        (record(7) + record(8), 7),
        (record(2 | TOMBSTONE) + record(0 | ERASED, 300, flags=1 << 31) + record(9), 9),
        (record(7 | ERASED), 7),
        (record(2 | TOMBSTONE), 0),
        (b"", 0),
        (record(7)[:5], 0),
        (bytes(100), 0),
    ],
    ids=["message", "skipped records", "erased", "only a tombstone", "empty", "torn", "zeros"],
)
def test_first_sequence(tmp_path: Path, content: bytes, expected: int) -> None:
    (tmp_path / "12.blk").write_bytes(content)
    (tmp_path / "index.db").write_bytes(b"not a block")
    ((block, size),) = list_blocks(tmp_path).items()
    assert (block.number, size) == (12, len(content))
    assert read_first_sequence(tmp_path, block) == expected


@pytest.mark.parametrize(
    ("content", "is_blank"),
    [
        (record(7), False),
        (record(2 | TOMBSTONE) * 2, False),
        (b"", True),
        (bytes(100), True),
        (record(2 | TOMBSTONE) + record(3 | TOMBSTONE)[:20], True),
        (record(2 | TOMBSTONE) + bytes(30) + record(9), True),
    ],
    ids=["message", "only tombstones", "empty", "zeros", "cut in its tombstones", "zeros before its first message"],
)
def test_blank_block(tmp_path: Path, content: bytes, is_blank: bool) -> None:
    (tmp_path / "9.blk").write_bytes(content)
    (tmp_path / "10.blk").touch()  # the newest block may be empty
    assert has_blank_block(tmp_path) == is_blank


@pytest.mark.parametrize(
    ("first_sequences", "is_blank"),
    [
        ((1, 5, 9), False),
        ((1, 2 | TOMBSTONE, 9), False),
        ((1, 1 << 40, 9), True),
        ((1, 1, 9), True),
        ((1 << 40, 5, 9), True),
    ],
    ids=["ascending", "only a tombstone", "garbage", "copy of another block", "garbage in the oldest"],
)
def test_block_that_begins_out_of_order(tmp_path: Path, first_sequences: tuple[int, ...], is_blank: bool) -> None:
    for number, sequence in enumerate(first_sequences, 9):
        (tmp_path / f"{number}.blk").write_bytes(record(sequence))
    assert has_blank_block(tmp_path) == is_blank


def test_missing_replica_has_no_blocks(tmp_path: Path) -> None:
    assert list_blocks(tmp_path / "missing") == {}
