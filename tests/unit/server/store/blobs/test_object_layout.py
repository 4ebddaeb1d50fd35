"""The object store layout: seek index, chunking, metadata and subjects."""

import base64
import json
from collections.abc import Callable
from dataclasses import replace
from hashlib import sha256
from itertools import accumulate

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.upload_streams import blocks
from unibus._errors import StorageUnavailableError
from unibus.crypto.encoding import b64u
from unibus.errors import InvalidInputError, TooLargeError
from unibus.server.store.blobs.interface import BlobInfo, BlobKey, Upload
from unibus.server.store.blobs.objects.layout import (
    BATCH_BYTES,
    CHUNK_BYTES,
    OFFSET_HEADER,
    BlobObject,
    BlobSubjects,
    SeekIndex,
    UploadPhase,
    UploadState,
    add_seek_point,
    chunk_writes,
    parse_meta_subject,
    parse_object,
    parse_upload_state,
    sequence_before,
    split_batches,
    split_whole_chunks,
)
from unibus.server.store.blobs.objects.reader import contiguous_data
from unibus.server.store.jetstream import StreamMessage

SUBJECTS = BlobSubjects("blobs")
KEY = BlobKey("room", b64u(sha256(b"").digest()), "UADA")


@given(st.lists(st.tuples(st.integers(1, 3 * CHUNK_BYTES), st.integers(0, 5)), min_size=1, max_size=30), st.data())
def test_seek_never_overshoots(parts: list[tuple[int, int]], data: st.DataObject) -> None:
    """Holds for any part sizes and any interleaved writes."""
    size = sum(length for length, _ in parts)
    seek_index: SeekIndex = ()
    chunks: list[tuple[int, int]] = []
    offset = sequence = 0
    for length, others in parts:
        sequence += others
        seek_index = add_seek_point(seek_index, offset, sequence + 1, size)
        for relative in range(0, length, CHUNK_BYTES):
            sequence += 1
            chunks.append((offset + relative, sequence))
        offset += length
    target = data.draw(st.integers(0, size - 1))
    target_sequence = max(sequence for start, sequence in chunks if start <= target)
    assert 1 <= sequence_before(seek_index, target) <= target_sequence


def test_seek_index_is_bounded() -> None:
    size, part = 10 << 30, 8 << 20
    seek_index: SeekIndex = ()
    for number in range(size // part):
        seek_index = add_seek_point(seek_index, number * part, number * 64 + 1, size)
    assert 128 <= len(seek_index) <= 256


@given(st.lists(st.lists(st.binary(max_size=50), max_size=5), min_size=1, max_size=8), st.integers(0, 3000))
def test_split_whole_chunks(steps: list[list[bytes]], times: int) -> None:
    original = b"".join(piece * times for pieces in steps for piece in pieces)
    batches, rest = [], b""
    for number, pieces in enumerate(steps, 1):
        batch, rest = split_whole_chunks(rest, [piece * times for piece in pieces], final=number == len(steps))
        batches.append(batch)
        assert len(rest) < CHUNK_BYTES
    assert b"".join(batches) == original
    assert rest == b""
    assert not any(len(batch) % CHUNK_BYTES for batch in batches[:-1])


@given(st.lists(st.binary(max_size=50), max_size=20), st.integers(0, 10_000))
async def test_split_batches(pieces: list[bytes], times: int) -> None:
    original = b"".join(piece * times for piece in pieces)
    output = [piece async for piece in split_batches(blocks(*(piece * times for piece in pieces)), len(original))]
    assert b"".join(output) == original
    ends = {*accumulate(map(len, output))}
    assert ends.issuperset(range(BATCH_BYTES, len(original), BATCH_BYTES))
    if original:
        with pytest.raises(TooLargeError):
            [piece async for piece in split_batches(blocks(original), len(original) - 1)]


def test_first_chunk_guards_batch() -> None:
    first, *rest = chunk_writes(bytes(2 * CHUNK_BYTES + 1), 1000, "chunks", "upload", 7)
    assert first.headers == {
        "Nats-Expected-Last-Subject-Sequence": "7",
        "Nats-Expected-Last-Subject-Sequence-Subject": "upload",
        OFFSET_HEADER: "1000",
    }
    assert [(len(write.data), write.headers) for write in rest] == [
        (CHUNK_BYTES, {OFFSET_HEADER: str(1000 + CHUNK_BYTES)}),
        (1, {OFFSET_HEADER: str(1000 + 2 * CHUNK_BYTES)}),
    ]


def chunk(offset: int, data: bytes) -> StreamMessage:
    return StreamMessage("chunks", 1, data, {OFFSET_HEADER: str(offset)}, 0.0)


def test_only_contiguous_data_is_yielded() -> None:
    messages = [chunk(0, b"abc"), chunk(3, b"def"), chunk(3, b"XYZ"), chunk(7, b"after a gap")]
    assert list(contiguous_data(messages, 1, 99)) == [b"bc", b"def"]
    assert list(contiguous_data(messages, 1, 4)) == [b"bc", b"d"]
    assert list(contiguous_data(messages[1:], 1, 4)) == []
    with pytest.raises(StorageUnavailableError):
        list(contiguous_data([StreamMessage("chunks", 1, b"x", {}, 0.0)], 0, 1))


def test_metadata_round_trip() -> None:
    state = UploadState(Upload(KEY, 9, 4, 1.5), "nuid", UploadPhase.RECEIVING, 2, 77, ((0, 70), (2, 76)))
    assert parse_upload_state(SUBJECTS.upload(KEY), state.encode()) == state
    blob_object = BlobObject(BlobInfo(KEY, 9, b"metadata", 1_700_000_000), "nuid", 2, ((0, 70),))
    assert parse_object("room", KEY.blob, blob_object.encode("blobs")) == blob_object
    assert parse_meta_subject(SUBJECTS.meta("room", KEY.blob)) == ("room", KEY.blob)


def test_upload_state_keeps_unknown_members() -> None:
    stored = UploadState(Upload(KEY, 9, 4, 1.5), "nuid").encode().replace(b"{", b'{"later":[1],')
    written = json.loads(replace(parse_upload_state(SUBJECTS.upload(KEY), stored), chunks=3).encode())
    assert (written["later"], written["chunks"]) == ([1], 3)


def test_metadata_follows_adr_20() -> None:
    metadata = json.loads(BlobObject(BlobInfo(KEY, 0, b"", 1_700_000_000), "nuid", 0, ()).encode("blobs"))
    assert metadata["digest"] == "SHA-256=" + base64.urlsafe_b64encode(sha256(b"").digest()).decode()
    assert metadata["mtime"] == "2023-11-14T22:13:20Z"
    assert (metadata["name"], metadata["bucket"], metadata["nuid"]) == (f"room/{KEY.blob}", "blobs", "nuid")


@pytest.mark.parametrize(
    "token", ["", "!", "bm9uZQ==", "Li4vLi4v", "_____w==", base64.urlsafe_b64encode(b"a/b.>").decode()]
)
def test_foreign_object_names_are_ignored(token: str) -> None:
    assert parse_meta_subject(f"$O.blobs.M.{token}") is None


@pytest.mark.parametrize("part", ["", ".", "*", ">", "a.b", "a b", "a\n", "é", "a" * 65])
def test_unsafe_subject_components_are_rejected(part: str) -> None:
    builders: list[Callable[[], str]] = [
        lambda: SUBJECTS.upload(KEY._replace(owner=part)),
        lambda: SUBJECTS.meta(part, KEY.blob),
        lambda: SUBJECTS.index_entry("room", part),
        lambda: SUBJECTS.scope(part),
    ]
    for build in builders:
        with pytest.raises(InvalidInputError):
            build()
