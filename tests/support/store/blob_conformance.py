"""Conformance tests that every `BlobStore` engine must pass unchanged, using only the interface."""

import asyncio
import tracemalloc
from collections.abc import Sequence
from contextlib import aclosing
from hashlib import sha256
from itertools import pairwise
from pathlib import Path

import pytest

from tests.support.store.blob_parts_conformance import BlobPartsConformance
from tests.support.store.blob_samples import (
    DATA,
    ID,
    KEY,
    LARGE,
    LARGE_KEY,
    METADATA,
    MIB,
    ListStorage,
    OpenBlobs,
    put_blob,
    read,
)
from tests.support.upload_streams import blocks
from unibus._errors import DigestMismatchError, StorageUnavailableError, UploadConflictError
from unibus.crypto.encoding import b64u
from unibus.errors import InvalidInputError, NotFoundError
from unibus.server.store.blobs.interface import BlobInfo, BlobKey, BlobStore


class BlobConformance(BlobPartsConformance):
    """Subclass this and override the `open_blobs` and `list_storage` fixtures."""

    async def test_upload_becomes_blob(self, store: BlobStore) -> None:
        await store.begin_upload(KEY, len(DATA))
        assert (await store.write_part(KEY, 0, blocks(DATA[:10], DATA[10:1000]))).received == 1000
        assert await store.find("room", ID) is None
        assert (await store.write_part(KEY, 1000, blocks(DATA[1000:]))).received == 3000
        assert await store.find("room", ID) is None
        with pytest.raises(NotFoundError):
            await read(store)
        info = await store.finish_upload(KEY, METADATA, 7)
        assert info == BlobInfo(KEY, 3000, METADATA, 7) == await store.find("room", ID)
        assert await read(store) == DATA
        assert await read(store, 5, 9) == DATA[5:9]
        assert await store.list_blobs("room", ID, 10) == await store.list_blobs("elsewhere", "", 10) == []
        assert await store.list_blobs("room", "", 10) == [info]
        assert await store.get_upload(KEY) is None

    async def test_upload_with_temporary_id(self, store: BlobStore, list_storage: ListStorage) -> None:
        temporary_key, info = KEY._replace(blob=b64u(bytes(32))), BlobInfo(KEY, 3000, METADATA, 7)
        await store.begin_upload(temporary_key, len(DATA))
        await store.write_part(temporary_key, 0, blocks(DATA))
        assert await store.finish_upload(temporary_key, METADATA, 7, ID) == info == await store.find("room", ID)
        assert await store.find("room", temporary_key.blob) is None
        assert await store.get_upload(temporary_key) is None
        assert await read(store) == DATA
        # Uploading the same bytes again keeps the first blob and leaves no extra data.
        before = await list_storage()
        await store.begin_upload(temporary_key, len(DATA))
        await store.write_part(temporary_key, 0, blocks(DATA))
        assert await store.finish_upload(temporary_key, b"another note", 9, ID) == info
        assert await list_storage() == before

    async def test_temporary_id_cannot_finish_as_wrong_blob(self, store: BlobStore, list_storage: ListStorage) -> None:
        temporary_key, before = KEY._replace(blob=b64u(bytes(32))), await list_storage()
        for blob_id in (LARGE_KEY.blob, None):
            await store.begin_upload(temporary_key, len(DATA))
            await store.write_part(temporary_key, 0, blocks(DATA))
            with pytest.raises(DigestMismatchError):
                await store.finish_upload(temporary_key, METADATA, 7, blob_id)
            assert await list_storage() == before
        await store.begin_upload(temporary_key, len(DATA))
        await store.write_part(temporary_key, 0, blocks(DATA))
        with pytest.raises((DigestMismatchError, InvalidInputError)):
            await store.finish_upload(temporary_key, METADATA, 7, "../" + ID)

    async def test_empty_blob(self, store: BlobStore) -> None:
        key = BlobKey("room", b64u(sha256(b"").digest()), "ada")
        await store.begin_upload(key, 0)
        info = await store.finish_upload(key, METADATA, 7)
        assert info == BlobInfo(key, 0, METADATA, 7) == await store.find("room", key.blob)
        assert await read(store, 0, 0, key) == b""

    async def test_range_reads(self, store: BlobStore) -> None:
        await store.begin_upload(LARGE_KEY, len(LARGE))
        boundaries = [0, 1, 2 * MIB + 5, 2 * MIB + 6, 3 * MIB, len(LARGE)]
        for start, stop in pairwise(boundaries):
            pieces = (LARGE[offset : min(offset + 65_537, stop)] for offset in range(start, stop, 65_537))
            assert (await store.write_part(LARGE_KEY, start, blocks(*pieces))).received == stop
        await store.finish_upload(LARGE_KEY, METADATA, 7)
        edges = [0, 1, 131_071, 131_072, 131_073, 2 * MIB + 4, 2 * MIB + 5, 2 * MIB + 6, 4 * MIB, len(LARGE) - 3]
        for start in edges:
            assert await read(store, start, start + 3, LARGE_KEY) == LARGE[start : start + 3]
        assert await read(store, MIB + 1, 4 * MIB, LARGE_KEY) == LARGE[MIB + 1 : 4 * MIB]
        assert await read(store, 0, len(LARGE), LARGE_KEY) == LARGE

    async def test_pagination(self, store: BlobStore) -> None:
        contents = [bytes([number]) * 9 for number in range(7)]
        keys = [BlobKey("room", b64u(sha256(data).digest()), "ada") for data in contents]
        for key, data in zip(keys, contents, strict=True):
            await put_blob(store, key, data)
        await put_blob(store, BlobKey("roo", keys[0].blob, "ada"), contents[0])
        ids, after, listing = sorted(key.blob for key in keys), "", []
        while page := await store.list_blobs("room", after, 3):
            assert len(page) <= 3
            listing += [info.key.blob for info in page]
            after = listing[-1]
        assert listing == ids

    async def test_page_stays_full_during_removal(self, store: BlobStore) -> None:
        """Callers treat a short page as the last one."""
        for number in range(120):
            data = b"%d" % number
            await put_blob(store, BlobKey("room", b64u(sha256(data).digest()), "ada"), data)
        for info in (await store.list_blobs("room", "", 100))[60:75]:
            page, _ = await asyncio.gather(store.list_blobs("room", "", 80), store.remove("room", info.key.blob))
            assert len(page) == 80

    async def test_remove_deletes_all_data(self, store: BlobStore, list_storage: ListStorage) -> None:
        info = await put_blob(store)
        assert await store.remove("room", ID) == info
        assert await store.remove("room", ID) is None
        assert await store.find("room", ID) is None
        assert not await list_storage()
        with pytest.raises(NotFoundError):
            await read(store)
        assert await put_blob(store) == info
        assert await read(store) == DATA

    async def test_removal_during_read_never_yields_wrong_data(self, store: BlobStore) -> None:
        await put_blob(store, LARGE_KEY, LARGE)
        received = b""
        async with aclosing(store.read("room", LARGE_KEY.blob, 0, len(LARGE))) as reader:
            try:
                async for block in reader:
                    received += block
                    await store.remove("room", LARGE_KEY.blob)
            except NotFoundError:
                assert received == LARGE[: len(received)]
            else:
                assert received == LARGE

    async def test_abandoned_reads_do_not_block_others(self, store: BlobStore) -> None:
        await put_blob(store, LARGE_KEY, LARGE)
        for _ in range(5):
            async with aclosing(store.read("room", LARGE_KEY.blob, 0, len(LARGE))) as reader:
                assert LARGE.startswith(await anext(reader))
        assert await read(store, 0, len(LARGE), LARGE_KEY) == LARGE

    async def test_digest_mismatch_deletes_upload(self, store: BlobStore, list_storage: ListStorage) -> None:
        await store.begin_upload(KEY, len(DATA))
        await store.write_part(KEY, 0, blocks(DATA[:-1] + b"?"))
        with pytest.raises(DigestMismatchError):
            await store.finish_upload(KEY, METADATA, 7)
        assert not await list_storage()
        with pytest.raises(NotFoundError):
            await store.finish_upload(KEY, METADATA, 7)

    async def test_incomplete_upload_cannot_finish(self, store: BlobStore) -> None:
        await store.begin_upload(KEY, len(DATA))
        await store.write_part(KEY, 0, blocks(DATA[:1000]))
        with pytest.raises(UploadConflictError) as exc_info:
            await store.finish_upload(KEY, METADATA, 7)
        assert exc_info.value.extra == {"offset": 1000}
        assert await store.find("room", ID) is None

    async def test_unknown_upload(self, store: BlobStore) -> None:
        assert await store.get_upload(KEY) is None
        assert not await store.abort_upload(KEY)
        with pytest.raises(NotFoundError):
            await store.write_part(KEY, 0, blocks(DATA))
        with pytest.raises(NotFoundError):
            await store.finish_upload(KEY, METADATA, 7)

    async def test_first_duplicate_upload_wins(self, store: BlobStore) -> None:
        other = BlobKey("room", ID, "bob")
        await store.begin_upload(other, len(DATA))
        await store.write_part(other, 0, blocks(DATA))
        first = await put_blob(store)
        assert await store.finish_upload(other, b"another", 8) == first == await store.find("room", ID)
        assert await store.get_upload(other) is None
        assert await store.scan() == ([], [first])

    async def test_begin_resumes_only_with_same_size(self, store: BlobStore) -> None:
        await store.begin_upload(KEY, len(DATA))
        await store.write_part(KEY, 0, blocks(DATA[:1000]))
        assert (await store.begin_upload(KEY, len(DATA))).received == 1000
        with pytest.raises(UploadConflictError):
            await store.begin_upload(KEY, len(DATA) + 1)
        assert await store.abort_upload(KEY)
        assert not await store.abort_upload(KEY)
        assert (await store.begin_upload(KEY, len(DATA) + 1)).received == 0

    async def test_scan_lists_uploads_and_blobs(self, store: BlobStore) -> None:
        info = await put_blob(store)
        await store.begin_upload(BlobKey("room", ID, "bob"), 5)
        uploads, blobs = await store.scan()
        assert list(blobs) == [info]
        assert [(upload.key.owner, upload.size, upload.received) for upload in uploads] == [("bob", 5, 0)]

    async def test_sizes_reflect_other_instances(self, store: BlobStore, open_blobs: OpenBlobs) -> None:
        assert await store.sizes() == {}
        other, bob_key = await open_blobs(), BlobKey("room", ID, "bob")
        await put_blob(store)
        await store.begin_upload(bob_key, 5)
        for _ in range(2):
            assert await store.sizes() == await other.sizes() == {KEY: len(DATA), bob_key: 5}
        await other.abort_upload(bob_key)
        await other.begin_upload(bob_key, 7)
        await other.begin_upload(LARGE_KEY, len(LARGE))
        assert await store.sizes() == {KEY: len(DATA), bob_key: 7, LARGE_KEY: len(LARGE)}
        await other.remove("room", ID)
        await other.write_part(LARGE_KEY, 0, blocks(LARGE))
        temporary_key = bob_key._replace(blob="another-name")
        await other.begin_upload(temporary_key, len(DATA))
        await other.write_part(temporary_key, 0, blocks(DATA))
        await other.finish_upload(temporary_key, METADATA, 7, ID)  # bob now owns the blob
        assert await store.sizes() == {bob_key: len(DATA), LARGE_KEY: len(LARGE)}

    async def test_stalled_readers_use_bounded_memory(self, store: BlobStore) -> None:
        await put_blob(store, LARGE_KEY, LARGE)
        readers = [store.read("room", LARGE_KEY.blob, 0, len(LARGE)) for _ in range(200)]
        tracemalloc.start()
        try:
            first_blocks = [await anext(reader) for reader in readers]
            await asyncio.sleep(0.5)  # let prefetching finish
            used_bytes, _ = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
        assert all(LARGE.startswith(block) for block in first_blocks)
        assert used_bytes < 250 * MIB
        assert first_blocks[0] + b"".join([block async for block in readers[0]]) == LARGE
        for reader in readers:
            await reader.aclose()

    async def test_snapshot_survives_removal(self, store: BlobStore, tmp_path: Path) -> None:
        small, large = await put_blob(store), await put_blob(store, LARGE_KEY, LARGE)
        await store.begin_upload(BlobKey("room", ID, "bob"), len(DATA))
        target = tmp_path / "snapshot"
        listing = {info async for info in store.snapshot(target)}
        assert listing == {small, large}
        await store.remove("room", ID)
        with pytest.raises(StorageUnavailableError):
            await anext(store.snapshot(target))  # the target already exists
        contents = {path.name: path.read_bytes() for path in target.iterdir()}
        assert contents == {f"room.{ID}": DATA, f"room.{LARGE_KEY.blob}": LARGE}

    @pytest.mark.parametrize(
        "parts",
        [
            ("..", ID),
            ("room", ".."),
            ("room/../x", ID),
            ("", ID),
            ("room", ""),
            ("room", "a\0b"),
            ("é", ID),
            ("*", ID),
            ("room", ">"),
            ("a.b", ID),
            ("room", "a b\r\n"),
        ],
        ids=ascii,
    )
    async def test_unsafe_keys_are_rejected(
        self, store: BlobStore, list_storage: ListStorage, parts: Sequence[str]
    ) -> None:
        scope, blob = parts
        for key in (BlobKey(scope, blob, "ada"), BlobKey("room", ID, blob if scope == "room" else scope)):
            for attempt in (store.begin_upload(key, 5), store.get_upload(key), store.abort_upload(key)):
                with pytest.raises(InvalidInputError):
                    await attempt
        for lookup in (store.find(scope, blob), store.remove(scope, blob), anext(store.read(scope, blob, 0, 1))):
            with pytest.raises(InvalidInputError):
                await lookup
        assert not await list_storage()
