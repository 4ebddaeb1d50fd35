"""Upload parts and the journal: parts are reproducible, and a key never encrypts changed content."""

import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from hashlib import sha256
from pathlib import Path

import pytest

from tests.support.builders import seal_chunks
from unibus.client._blobs.parts import MAX_UNACKED_PARTS, PartBuilder
from unibus.client._blobs.resume import FileUploadJournal, UploadJournal
from unibus.client._blobs.source import FIRST_PART_SIZE, PART_CHUNKS, file_source, part_offset, spooled_source
from unibus.crypto.blobs import CHUNK_BYTES, Hasher
from unibus.crypto.encoding import b64u
from unibus.errors import InvalidInputError, KeyStoreError

PART_PLAINTEXT_SIZE = PART_CHUNKS * CHUNK_BYTES
DATA = os.urandom(100) * ((2 * PART_PLAINTEXT_SIZE + 1000) // 100)


@pytest.fixture
def source(tmp_path: Path) -> Path:
    path = tmp_path / "source"
    path.write_bytes(DATA)
    return path


@contextmanager
def open_parts(source: Path, journal: UploadJournal) -> Iterator[PartBuilder]:
    with file_source(source, journal.key) as file:
        yield PartBuilder(file, journal)


def load_journal(source: Path) -> FileUploadJournal:
    return FileUploadJournal(source.parent / "resume", "room", source)


def build_part(parts: PartBuilder, number: int) -> tuple[bytes, str]:
    part = parts.build(number, memoryview(bytearray(FIRST_PART_SIZE)))
    return bytes(part.ciphertext), part.running_hash


def flip_bit(source: Path, offset: int) -> None:
    """Flip one bit without changing the modification time."""
    status = source.stat()
    with source.open("r+b") as file:
        file.seek(offset)
        file.write(bytes([DATA[offset] ^ 1]))
    os.utime(source, ns=(status.st_atime_ns, status.st_mtime_ns))


def test_parts_concatenate_to_blob_and_last_hash_is_id(source: Path) -> None:
    journal = UploadJournal()
    ciphertext = seal_chunks(journal.key, DATA, 0, final=True)
    with open_parts(source, journal) as parts:
        assert (parts.matches_journal(), parts.id, parts.size) == (True, None, len(ciphertext))
        results = [build_part(parts, number) for number in range(3)]
        assert b"".join(sealed for sealed, _ in results) == ciphertext
        ends = (part_offset(1), part_offset(2), len(ciphertext))
        assert [running_hash for _, running_hash in results] == [
            b64u(sha256(ciphertext[:end]).digest()) for end in ends
        ]
        assert parts.id == parts.compute_id() == results[-1][1]


@pytest.mark.parametrize("size", [0, 1, CHUNK_BYTES, CHUNK_BYTES + 1, PART_PLAINTEXT_SIZE, PART_PLAINTEXT_SIZE + 1])
def test_stream_and_file_give_same_parts(source: Path, size: int) -> None:
    journal, second_journal = UploadJournal(), UploadJournal()
    source.write_bytes(DATA[:size])
    with source.open("rb") as stream, ExitStack() as stack:
        spooled = PartBuilder(stack.enter_context(spooled_source(stream, journal.key)), journal)
        second_journal.key = journal.key
        parts = stack.enter_context(open_parts(source, second_journal))
        for number in range(parts.count):
            assert build_part(parts, number) == build_part(spooled, number)
        assert parts.id == spooled.id


def test_parts_are_reproducible_in_any_order(source: Path) -> None:
    with open_parts(source, UploadJournal()) as parts:
        results = [build_part(parts, number) for number in range(3)]
        assert [build_part(parts, number) for number in (2, 1, 2, 0, 2, 1)] == [results[n] for n in (2, 1, 2, 0, 2, 1)]


class RecordingSource:
    """A source of one-byte parts that records each read."""

    size = 6 * PART_PLAINTEXT_SIZE

    def __init__(self) -> None:
        self.reads: list[int] = []

    def read_part(self, number: int, buffer: memoryview, hasher: Hasher) -> int:
        self.reads.append(number)
        buffer[0] = number
        hasher.update(buffer[:1])
        return 1


def test_recent_parts_are_rebuilt_without_rehashing() -> None:
    source = RecordingSource()
    parts = PartBuilder(source, UploadJournal())
    for number in range(6):
        build_part(parts, number)
    for number in range(5 - MAX_UNACKED_PARTS - 1, 6):  # unacknowledged, in flight, and prefetched
        build_part(parts, number)
    assert source.reads == [0, 1, 2, 3, 4, 5, 2, 3, 4, 5]


@pytest.mark.parametrize("offset", [0, PART_PLAINTEXT_SIZE, 2 * PART_PLAINTEXT_SIZE + 800])
def test_changed_part_is_not_returned(source: Path, offset: int) -> None:
    with open_parts(source, UploadJournal()) as parts:
        for number in range(3):
            build_part(parts, number)
        flip_bit(source, offset)
        with pytest.raises(InvalidInputError, match="changed during the upload"):
            build_part(parts, offset // PART_PLAINTEXT_SIZE)


def test_file_modified_during_read_is_rejected(source: Path) -> None:
    for change in (lambda: os.truncate(source, len(DATA) + 1), lambda: source.write_bytes(DATA), source.touch):
        source.write_bytes(DATA)
        os.utime(source, ns=(1, 1))
        with open_parts(source, UploadJournal()) as parts:
            build_part(parts, 0)
            change()
            with pytest.raises(InvalidInputError, match="changed during the upload"):
                build_part(parts, 1)


def test_journal_resumes_upload(source: Path) -> None:
    journal = load_journal(source)
    with open_parts(source, journal) as parts:
        results = [build_part(parts, number) for number in range(2)]
    second_journal = load_journal(source)
    assert (second_journal.key, second_journal.name, second_journal.parts) == (journal.key, journal.name, journal.parts)
    with open_parts(source, second_journal) as parts:
        assert parts.matches_journal()
        assert (parts.recorded_count, parts.id) == (2, None)
        assert build_part(parts, 1) == results[1]
        build_part(parts, 2)
    with open_parts(source, load_journal(source)) as parts:
        assert parts.id is not None
    second_journal.discard()
    assert load_journal(source).key != journal.key


@pytest.mark.parametrize("offset", [0, PART_PLAINTEXT_SIZE, 2 * PART_PLAINTEXT_SIZE - 1])
def test_resume_detects_changed_content(source: Path, offset: int) -> None:
    with open_parts(source, load_journal(source)) as parts:
        for number in range(2):
            build_part(parts, number)
    flip_bit(source, offset)
    with open_parts(source, load_journal(source)) as parts:
        assert not parts.matches_journal()


def test_resume_detects_changed_size(source: Path) -> None:
    with open_parts(source, load_journal(source)) as parts:
        for number in range(3):
            build_part(parts, number)
    for size in (0, PART_PLAINTEXT_SIZE, len(DATA) - 1, len(DATA) + 1):
        source.write_bytes((DATA + b"x")[:size])
        with open_parts(source, load_journal(source)) as parts:
            assert not parts.matches_journal()


def test_part_is_journaled_before_it_is_returned(source: Path) -> None:
    with open_parts(source, load_journal(source)) as parts:
        build_part(parts, 0)
        assert len(load_journal(source).parts) == 1
        (source.parent / "resume").rename(source.parent / "elsewhere")
        with pytest.raises(KeyStoreError, match="resume state"):
            build_part(parts, 1)


@pytest.mark.parametrize("damage", [b"", b"{}", b"\n", b"torn"])
def test_damaged_journal_is_ignored(source: Path, damage: bytes) -> None:
    journal = load_journal(source)
    with open_parts(source, journal) as parts:
        build_part(parts, 0)
    (path,) = (source.parent / "resume").iterdir()
    path.write_bytes(path.read_bytes() + damage if damage == b"torn" else damage)
    new_journal = load_journal(source)
    assert new_journal.key != journal.key
    assert new_journal.parts == []
    with open_parts(source, new_journal) as parts:
        build_part(parts, 0)
    assert load_journal(source).parts == new_journal.parts
