"""`BlobStore` conformance tests for multipart uploads: interrupted, duplicate and out-of-order parts."""

import asyncio
import tracemalloc
from collections.abc import AsyncIterator
from hashlib import sha256

import pytest

from tests.support.polling import eventually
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
    read,
)
from tests.support.upload_streams import StalledUpload, blocks
from unibus._errors import DigestMismatchError, UploadConflictError
from unibus.crypto.encoding import b64u
from unibus.errors import NotFoundError, TooLargeError
from unibus.server.store.blobs.interface import BlobInfo, BlobStore


class BlobPartsConformance:
    """Base class of `BlobConformance`."""

    @pytest.fixture
    def open_blobs(self) -> OpenBlobs:
        """Return a factory for independent stores that share this test's initially empty data."""
        raise NotImplementedError

    @pytest.fixture
    def list_storage(self) -> ListStorage:
        """Return a function that lists the engine's files or subjects, to detect leaks."""
        raise NotImplementedError

    @pytest.fixture
    async def store(self, open_blobs: OpenBlobs) -> BlobStore:
        return await open_blobs()

    async def test_prefix_digest_is_verified(self, store: BlobStore, open_blobs: OpenBlobs) -> None:
        digests = [b64u(sha256(DATA[:end]).digest()) for end in (1000, 2000, 3000)]
        await store.begin_upload(KEY, len(DATA))
        assert (await store.write_part(KEY, 0, blocks(DATA[:400], DATA[400:1000]), digests[0])).received == 1000
        for data, digest in ((DATA[1:1001], digests[1]), (DATA[1000:2000], digests[0]), (DATA[1000:1999], digests[1])):
            with pytest.raises(DigestMismatchError):
                await store.write_part(KEY, 1000, blocks(data), digest)
            assert await store.get_upload(KEY) == await (await open_blobs()).get_upload(KEY)
        # A new instance must rehash the stored prefix.
        new_store = await open_blobs()
        assert (await new_store.write_part(KEY, 1000, blocks(DATA[1000:2000]), digests[1])).received == 2000
        assert (await new_store.write_part(KEY, 2000, blocks(DATA[2000:]), digests[2])).received == 3000
        await new_store.finish_upload(KEY, METADATA, 7)
        assert await read(new_store) == DATA

    @pytest.mark.parametrize("error", [ConnectionError(), asyncio.CancelledError(), UploadConflictError()], ids=repr)
    async def test_failed_part_is_discarded(self, store: BlobStore, error: Exception) -> None:
        await store.begin_upload(KEY, len(DATA))
        await store.write_part(KEY, 0, blocks(DATA[:1000]))
        with pytest.raises(type(error)):
            await store.write_part(KEY, 1000, blocks(b"other bytes" * 100, error=error))
        upload = await store.get_upload(KEY)
        assert upload is not None
        assert upload.received == 1000
        await store.write_part(KEY, 1000, blocks(DATA[1000:]))
        assert (await store.finish_upload(KEY, METADATA, 7)).size == 3000
        assert await read(store) == DATA

    async def test_interrupted_large_part_is_discarded(self, store: BlobStore, open_blobs: OpenBlobs) -> None:
        await store.begin_upload(LARGE_KEY, len(LARGE))
        await store.write_part(LARGE_KEY, 0, blocks(LARGE[:1000]))
        for count in (1, 3):
            with pytest.raises(ConnectionError):
                await store.write_part(LARGE_KEY, 1000, blocks(*[b"wrong" * 300_000] * count, error=ConnectionError()))
        new_store = await open_blobs()
        assert (await new_store.begin_upload(LARGE_KEY, len(LARGE))).received == 1000
        await new_store.write_part(LARGE_KEY, 1000, blocks(LARGE[1000:]))
        await new_store.finish_upload(LARGE_KEY, METADATA, 7)
        assert await read(new_store, 0, len(LARGE), LARGE_KEY) == LARGE

    @pytest.mark.parametrize("offset", [0, 999, 1001, 3000, 2**60])
    async def test_wrong_offset_is_rejected(self, store: BlobStore, offset: int) -> None:
        await store.begin_upload(KEY, len(DATA))
        await store.write_part(KEY, 0, blocks(DATA[:1000]))
        with pytest.raises(UploadConflictError) as exc_info:
            await store.write_part(KEY, offset, blocks(DATA[1000:]))
        assert exc_info.value.extra == {"offset": 1000}

    async def test_oversized_part_is_rejected(self, store: BlobStore) -> None:
        await store.begin_upload(KEY, len(DATA))
        with pytest.raises(TooLargeError):
            await store.write_part(KEY, 0, blocks(DATA, b"x"))
        await store.write_part(KEY, 0, blocks(DATA))
        await store.finish_upload(KEY, METADATA, 7)
        assert await read(store) == DATA

    async def test_later_sender_supersedes_earlier(self, store: BlobStore) -> None:
        await store.begin_upload(KEY, len(DATA))
        stuck = StalledUpload(b"stale" * 100, after=b"stale" * 100)
        first = asyncio.create_task(store.write_part(KEY, 0, stuck.blocks()))
        await stuck.reached.wait()
        await store.write_part(KEY, 0, blocks(DATA))
        stuck.resume.set()
        with pytest.raises(UploadConflictError):
            await first
        await store.finish_upload(KEY, METADATA, 7)
        assert await read(store) == DATA

    async def test_concurrent_duplicate_parts_have_one_winner(self, store: BlobStore) -> None:
        await store.begin_upload(KEY, len(DATA))
        parts = (store.write_part(KEY, 0, blocks(DATA[:1000])) for _ in range(10))
        outcomes = await asyncio.gather(*parts, return_exceptions=True)
        assert sum(not isinstance(outcome, UploadConflictError) for outcome in outcomes) == 1
        await store.write_part(KEY, 1000, blocks(DATA[1000:]))
        await store.finish_upload(KEY, METADATA, 7)
        assert await read(store) == DATA

    async def test_early_parts_wait_for_predecessors(self, store: BlobStore, open_blobs: OpenBlobs) -> None:
        await store.begin_upload(KEY, len(DATA))
        stuck = StalledUpload(DATA[:500], after=DATA[500:1000])
        first = asyncio.create_task(store.write_part(KEY, 0, stuck.blocks()))
        await stuck.reached.wait()
        last = asyncio.create_task(store.write_part(KEY, 2000, blocks(DATA[2000:]), ID))
        digest = b64u(sha256(DATA[:2000]).digest())
        second = asyncio.create_task(store.write_part(KEY, 1000, blocks(DATA[1000:2000]), digest))
        done, _ = await asyncio.wait({second, last}, timeout=0.1)
        assert not done
        stuck.resume.set()
        assert [(await part).received for part in (first, second, last)] == [1000, 2000, 3000]
        new_store = await open_blobs()
        assert await new_store.finish_upload(KEY, METADATA, 7) == BlobInfo(KEY, 3000, METADATA, 7)
        assert await read(new_store) == DATA

    async def test_part_fails_if_predecessor_fails(self, store: BlobStore) -> None:
        await store.begin_upload(KEY, len(DATA))
        stuck = StalledUpload(DATA[:500], error=ConnectionError())
        first = asyncio.create_task(store.write_part(KEY, 0, stuck.blocks()))
        await stuck.reached.wait()
        second = asyncio.create_task(store.write_part(KEY, 1000, blocks(DATA[1000:])))
        await asyncio.wait({second}, timeout=0.1)
        stuck.resume.set()
        outcomes = await asyncio.gather(first, second, return_exceptions=True)
        assert [type(outcome) for outcome in outcomes] == [ConnectionError, UploadConflictError]
        assert (await store.begin_upload(KEY, len(DATA))).received == 0
        await store.write_part(KEY, 0, blocks(DATA))
        await store.finish_upload(KEY, METADATA, 7)
        assert await read(store) == DATA

    async def test_superseded_sender_does_not_block_later_parts(self, store: BlobStore) -> None:
        await store.begin_upload(KEY, len(DATA))
        stuck = StalledUpload(DATA[:500])
        superseded = asyncio.create_task(store.write_part(KEY, 0, stuck.blocks()))
        await stuck.reached.wait()
        early = asyncio.create_task(store.write_part(KEY, 1000, blocks(DATA[1000:])))
        await asyncio.wait({early}, timeout=0.1)
        assert (await store.write_part(KEY, 0, blocks(DATA[:1000]))).received == 1000
        assert (await early).received == 3000
        stuck.resume.set()
        with pytest.raises(UploadConflictError):
            await superseded
        await store.finish_upload(KEY, METADATA, 7)
        assert await read(store) == DATA

    async def test_queued_part_cannot_write_to_new_upload(self, store: BlobStore) -> None:
        await store.begin_upload(KEY, len(DATA))
        stuck = StalledUpload(b"stale" * 100, after=b"stale" * 100)
        first = asyncio.create_task(store.write_part(KEY, 0, stuck.blocks()))
        await stuck.reached.wait()
        second = asyncio.create_task(store.write_part(KEY, 1000, blocks(b"stale" * 400)))
        await asyncio.wait({second}, timeout=0.1)
        assert await store.abort_upload(KEY)
        await store.begin_upload(KEY, len(DATA))
        stuck.resume.set()
        outcomes = await asyncio.gather(first, second, return_exceptions=True)
        assert all(isinstance(outcome, UploadConflictError | NotFoundError) for outcome in outcomes)
        await store.write_part(KEY, 0, blocks(DATA))
        await store.finish_upload(KEY, METADATA, 7)
        assert await read(store) == DATA

    async def test_abort_during_write_leaves_no_data(self, store: BlobStore, list_storage: ListStorage) -> None:
        await store.begin_upload(LARGE_KEY, len(LARGE))
        stuck = StalledUpload(LARGE[: 3 * MIB], after=LARGE[3 * MIB :])
        sender = asyncio.create_task(store.write_part(LARGE_KEY, 0, stuck.blocks()))
        await stuck.reached.wait()
        assert await store.abort_upload(LARGE_KEY)
        stuck.resume.set()
        with pytest.raises((UploadConflictError, NotFoundError)):
            await sender
        assert await store.get_upload(LARGE_KEY) is None
        assert await store.scan() == ([], [])
        assert not await list_storage()

    async def test_stalled_senders_do_not_pin_memory(self, store: BlobStore) -> None:
        """Each sender stalls just short of a full batch."""
        size, stalled, resume = 31 * 64 * 1024, asyncio.Semaphore(0), asyncio.Event()

        async def send() -> AsyncIterator[bytes]:
            for _ in range(31):
                yield bytes(64 * 1024)
            stalled.release()
            await resume.wait()
            yield b"end"

        keys = [KEY._replace(blob=f"upload-{number}") for number in range(16)]
        for key in keys:
            await store.begin_upload(key, size + 3)
        tracemalloc.start()
        try:
            sender = [asyncio.create_task(store.write_part(key, 0, send())) for key in keys]
            for _ in keys:
                await stalled.acquire()
            async with asyncio.timeout(15):
                await eventually(lambda: tracemalloc.get_traced_memory()[0] <= 6 * MIB)
        finally:
            tracemalloc.stop()
        resume.set()
        assert {(await part).received for part in sender} == {size + 3}
        info = await store.finish_upload(keys[0], METADATA, 7, b64u(sha256(bytes(size) + b"end").digest()))
        assert await read(store, size - 2, size + 3, info.key) == b"\0\0end"

    async def test_upload_resumes_after_restart(self, store: BlobStore, open_blobs: OpenBlobs) -> None:
        await store.begin_upload(KEY, len(DATA))
        await store.write_part(KEY, 0, blocks(DATA[:1000]))
        with pytest.raises(ConnectionError):
            await store.write_part(KEY, 1000, blocks(b"half a part", error=ConnectionError()))
        new_store = await open_blobs()
        assert (await new_store.begin_upload(KEY, len(DATA))).received == 1000
        await new_store.write_part(KEY, 1000, blocks(DATA[1000:]))
        third = await open_blobs()
        assert await third.finish_upload(KEY, METADATA, 7) == BlobInfo(KEY, 3000, METADATA, 7)
        assert await read(third) == DATA
