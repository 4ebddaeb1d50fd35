"""The object blob store on one nats-server: conformance, interoperability, races and crash recovery."""

import asyncio
import itertools
import secrets
import time
import tracemalloc
from collections.abc import AsyncIterator, Collection
from contextlib import aclosing, suppress
from hashlib import sha256

import pytest

from tests.support.store.blob_conformance import BlobConformance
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
from tests.support.store.blob_servers import ClientProvider, FailingClientProvider, open_provider
from tests.support.store.kv_servers import JetStreamServer
from tests.support.upload_streams import StalledUpload, blocks
from unibus._errors import DigestMismatchError, StorageUnavailableError, UploadConflictError
from unibus.crypto.encoding import b64u
from unibus.errors import NotFoundError
from unibus.server.store.blobs.interface import BlobKey, BlobStore
from unibus.server.store.blobs.objects.bucket import BlobBucket
from unibus.server.store.blobs.objects.engine import ObjectBlobStore
from unibus.server.store.blobs.objects.layout import BlobSubjects


@pytest.fixture
async def dial(server: JetStreamServer) -> AsyncIterator[ClientProvider]:
    async with open_provider(server) as dial:
        yield dial


@pytest.fixture
async def bucket(dial: ClientProvider) -> AsyncIterator[str]:
    name = f"blobs-{secrets.token_hex(4)}"
    yield name
    await dial.api(f"STREAM.DELETE.OBJ_{name}")


@pytest.fixture
def open_blobs(dial: ClientProvider, bucket: str) -> OpenBlobs:
    async def open_blobs() -> BlobStore:
        return ObjectBlobStore(dial, replicas=1, clock=time.time, bucket=bucket)

    return open_blobs


@pytest.fixture
def list_storage(dial: ClientProvider, bucket: str) -> ListStorage:
    async def list_storage() -> Collection[str]:
        info = await dial.api(f"STREAM.INFO.OBJ_{bucket}", {"subjects_filter": ">"})
        match info:
            case {"state": {"subjects": dict(subjects)}}:
                return [*subjects]
            case _:
                return []

    return list_storage


@pytest.fixture
async def store(open_blobs: OpenBlobs) -> BlobStore:
    return await open_blobs()


class TestObjects(BlobConformance):
    @pytest.fixture
    def open_blobs(self, open_blobs: OpenBlobs) -> OpenBlobs:
        return open_blobs

    @pytest.fixture
    def list_storage(self, list_storage: ListStorage, bucket: str) -> ListStorage:
        async def without_barrier() -> Collection[str]:
            return [name for name in await list_storage() if name != BlobSubjects(bucket).barrier]

        return without_barrier


async def chunk_subjects(list_storage: ListStorage) -> list[str]:
    return [name for name in await list_storage() if ".C." in name]


async def test_stock_client_can_list_get_and_delete(store: BlobStore, dial: ClientProvider, bucket: str) -> None:
    await store.begin_upload(LARGE_KEY, len(LARGE))
    await store.write_part(LARGE_KEY, 0, blocks(LARGE[: 3 * MIB]))
    await store.write_part(LARGE_KEY, 3 * MIB, blocks(LARGE[3 * MIB :]))
    await store.finish_upload(LARGE_KEY, METADATA, 7)
    await store.begin_upload(KEY, len(DATA))
    stock = await dial().jetstream().object_store(bucket)
    name = f"room/{LARGE_KEY.blob}"
    (entry,) = await stock.list()
    assert (entry.name, entry.size, entry.bucket) == (name, len(LARGE), bucket)
    assert (await stock.get(name)).data == LARGE  # it checks the digest, too
    await stock.delete(name)
    assert await store.find("room", LARGE_KEY.blob) is None
    info = await put_blob(store, LARGE_KEY, LARGE)
    assert (await store.scan())[1] == [info]
    assert await read(store, 0, len(LARGE), LARGE_KEY) == LARGE


async def test_foreign_objects_are_ignored(store: BlobStore, dial: ClientProvider, bucket: str) -> None:
    await store.scan()
    stock = await dial().jetstream().object_store(bucket)
    await stock.put("not a blob", b"theirs")
    info = await put_blob(store)
    assert await store.scan() == ([], [info])
    assert (await stock.get("not a blob")).data == b"theirs"


async def test_reader_creates_no_consumer(store: BlobStore, dial: ClientProvider, bucket: str) -> None:
    await put_blob(store, LARGE_KEY, LARGE)
    async with aclosing(store.read("room", LARGE_KEY.blob, 0, len(LARGE))) as reader:
        await anext(reader)
        match await dial.api(f"STREAM.INFO.OBJ_{bucket}"):
            case {"state": {"consumer_count": int(count)}}:
                assert count == 0
            case response:
                pytest.fail(str(response))


async def test_memory_is_bounded(store: BlobStore) -> None:
    block, count = bytes(64 * 1024), 640
    key = BlobKey("room", b64u(sha256(block * count).digest()), "ada")

    async def generate() -> AsyncIterator[bytes]:
        for _ in range(count):
            yield bytes(block)

    tracemalloc.start()
    try:
        await store.begin_upload(key, len(block) * count)
        await store.write_part(key, 0, generate())
        await store.finish_upload(key, METADATA, 7)
        async with aclosing(store.read("room", key.blob, 0, len(block) * count)) as reader:
            assert sum([len(piece) async for piece in reader]) == len(block) * count
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 16 * MIB


async def test_crash_at_any_step_is_recoverable(
    store: BlobStore, dial: ClientProvider, bucket: str, list_storage: ListStorage
) -> None:
    data, half = LARGE[:600_000], 300_000
    key, states = BlobKey("room", b64u(sha256(data).digest()), "ada"), set()
    for uses in itertools.count(1):
        provider = FailingClientProvider(dial, uses)
        node = ObjectBlobStore(provider, replicas=1, clock=time.time, bucket=bucket)
        with suppress(StorageUnavailableError):
            await node.begin_upload(key, len(data))
            await node.write_part(key, 0, blocks(data[:half]))
            await node.write_part(key, half, blocks(data[half:]))
            await node.finish_upload(key, METADATA, 7)
            await node.remove("room", key.blob)
        uploads, blobs = await store.scan()
        states.add((len(uploads), len(blobs)))
        for upload in uploads:
            assert upload.received in {0, half, len(data)}
            await store.write_part(key, upload.received, blocks(data[upload.received :]))
            await store.finish_upload(key, METADATA, 7)
        if uploads or blobs:
            assert await read(store, 0, len(data), key) == data
            await store.remove("room", key.blob)
        assert await list_storage() == [BlobSubjects(bucket).barrier]
        if provider.uses >= 0:
            break
    assert states == {(0, 0), (1, 0), (0, 1)}


async def test_scan_cleans_up_interrupted_abort(
    store: BlobStore, dial: ClientProvider, bucket: str, list_storage: ListStorage
) -> None:
    upload_counts = set()
    for uses in range(1, 7):
        if not (await store.begin_upload(LARGE_KEY, len(LARGE))).received:
            await store.write_part(LARGE_KEY, 0, blocks(LARGE[:MIB]))
        node = ObjectBlobStore(FailingClientProvider(dial, uses), replicas=1, clock=time.time, bucket=bucket)
        with suppress(StorageUnavailableError):
            await node.abort_upload(LARGE_KEY)
        uploads, _ = await store.scan()
        upload_counts.add(len(uploads))
        if not uploads:
            assert await list_storage() == [BlobSubjects(bucket).barrier]
    assert upload_counts == {0, 1}


async def test_upload_resumes_on_another_node(open_blobs: OpenBlobs) -> None:
    node_a, node_b = await open_blobs(), await open_blobs()
    await node_a.begin_upload(LARGE_KEY, len(LARGE))
    await node_a.write_part(LARGE_KEY, 0, blocks(LARGE[:MIB]))
    await node_b.write_part(LARGE_KEY, MIB, blocks(LARGE[MIB : 3 * MIB]))
    await node_a.write_part(LARGE_KEY, 3 * MIB, blocks(LARGE[3 * MIB :]))
    await node_a.finish_upload(LARGE_KEY, METADATA, 7)
    assert await read(node_b, 0, len(LARGE), LARGE_KEY) == LARGE


async def test_later_sender_wins_across_nodes(open_blobs: OpenBlobs) -> None:
    node_a, node_b = await open_blobs(), await open_blobs()
    await node_a.begin_upload(LARGE_KEY, len(LARGE))
    stuck = StalledUpload(LARGE[: 2 * MIB + 5], bytes(2 * MIB), after=bytes(MIB))
    first = asyncio.create_task(node_a.write_part(LARGE_KEY, 0, stuck.blocks()))
    await stuck.reached.wait()
    await node_b.write_part(LARGE_KEY, 0, blocks(LARGE[: 4 * MIB]))
    stuck.resume.set()
    with pytest.raises(UploadConflictError):
        await first
    await node_b.write_part(LARGE_KEY, 4 * MIB, blocks(LARGE[4 * MIB :]))
    await node_a.finish_upload(LARGE_KEY, METADATA, 7)
    assert await read(node_a, 0, len(LARGE), LARGE_KEY) == LARGE


async def test_abort_racing_finish_is_atomic(open_blobs: OpenBlobs) -> None:
    node_a, node_b = await open_blobs(), await open_blobs()
    outcomes = set()
    for attempt in range(40):
        await node_a.begin_upload(KEY, len(DATA))
        await node_a.write_part(KEY, 0, blocks(DATA))
        finish_task = asyncio.create_task(node_a.finish_upload(KEY, METADATA, 7))
        for _ in range(attempt % 20):
            await asyncio.sleep(0)
        if attempt == 39:
            await asyncio.wait([finish_task])
        aborted = await node_b.abort_upload(KEY)
        result = (await asyncio.gather(finish_task, return_exceptions=True))[0]
        outcomes.add(aborted)
        if aborted:
            assert isinstance(result, NotFoundError | DigestMismatchError)
            assert await node_a.find("room", ID) is None
        else:
            assert await node_a.find("room", ID) == result
            assert await read(node_b) == DATA
            assert await node_a.remove("room", ID)
    assert outcomes == {True, False}


async def test_uploads_beyond_server_batch_limit(open_blobs: OpenBlobs) -> None:
    node_a, data = await open_blobs(), LARGE[:MIB]
    key = BlobKey("room", b64u(sha256(data).digest()), "")
    await asyncio.gather(
        *(put_blob(node_a, key._replace(scope=f"room{number}", owner="ada"), data) for number in range(60))
    )
    assert len((await node_a.scan())[1]) == 60


async def test_concurrent_removes_have_one_winner(open_blobs: OpenBlobs) -> None:
    node_a, node_b = await open_blobs(), await open_blobs()
    info = await put_blob(node_a)
    removed = await asyncio.gather(node_a.remove("room", ID), node_b.remove("room", ID))
    assert sorted(removed, key=bool) == [None, info]


async def test_concurrent_finishes_create_one_blob(open_blobs: OpenBlobs, list_storage: ListStorage) -> None:
    node_a, node_b = await open_blobs(), await open_blobs()
    keys = [KEY, BlobKey("room", ID, "bob")]
    for node, key in zip((node_a, node_b), keys, strict=True):
        await node.begin_upload(key, len(DATA))
        await node.write_part(key, 0, blocks(DATA))
    result = await asyncio.gather(
        node_a.finish_upload(keys[0], METADATA, 7), node_b.finish_upload(keys[1], METADATA, 8)
    )
    assert result[0] == result[1] == await node_a.find("room", ID)
    assert len(await chunk_subjects(list_storage)) == 1
    assert await read(node_b) == DATA


@pytest.mark.parametrize("damage", ["a chunk is lost", "a chunk is added"])
async def test_changed_chunk_count_fails_finish(
    store: BlobStore, open_blobs: OpenBlobs, dial: ClientProvider, bucket: str, list_storage: ListStorage, damage: str
) -> None:
    await store.begin_upload(LARGE_KEY, len(LARGE))
    await store.write_part(LARGE_KEY, 0, blocks(LARGE))
    (chunks,) = await chunk_subjects(list_storage)
    if damage == "a chunk is lost":
        await dial.api(f"STREAM.PURGE.OBJ_{bucket}", {"filter": chunks, "keep": 1})
    else:
        await dial().jetstream().publish(chunks, b"planted", headers={"Unibus-Offset": "0"})
    with pytest.raises(DigestMismatchError):
        await store.finish_upload(LARGE_KEY, METADATA, 7)
    assert await list_storage() == []
    assert await (await open_blobs()).find("room", LARGE_KEY.blob) is None


async def test_replaced_chunk_fails_finish(
    store: BlobStore, open_blobs: OpenBlobs, dial: ClientProvider, bucket: str, list_storage: ListStorage
) -> None:
    await store.begin_upload(KEY, len(DATA))
    await store.write_part(KEY, 0, blocks(DATA))
    (chunks,) = await chunk_subjects(list_storage)
    await dial.api(f"STREAM.PURGE.OBJ_{bucket}", {"filter": chunks})
    await dial().jetstream().publish(chunks, bytes(len(DATA)), headers={"Unibus-Offset": "0"})
    with pytest.raises(DigestMismatchError):
        await (await open_blobs()).finish_upload(KEY, METADATA, 7)


async def test_missing_chunks_fail_read(
    store: BlobStore, dial: ClientProvider, bucket: str, list_storage: ListStorage
) -> None:
    await put_blob(store, LARGE_KEY, LARGE)
    (chunks,) = await chunk_subjects(list_storage)
    await dial.api(f"STREAM.PURGE.OBJ_{bucket}", {"filter": chunks, "keep": 20})
    with pytest.raises(StorageUnavailableError, match="no reachable replica"):
        await anext(store.read("room", LARGE_KEY.blob, 0, len(LARGE)))
    assert await read(store, len(LARGE) - 5, len(LARGE), LARGE_KEY) == LARGE[-5:]


@pytest.mark.parametrize("metadata", [b"", b"[]", b'{"nuid": "*", "size": 1}', b'{"nuid": "x", "size": 3000}'])
async def test_damaged_metadata_is_reported(
    store: BlobStore, dial: ClientProvider, bucket: str, metadata: bytes
) -> None:
    await store.begin_upload(KEY, len(DATA))
    for subject in (BlobSubjects(bucket).upload(KEY), BlobSubjects(bucket).meta("room", ID)):
        await dial().jetstream().publish(subject, metadata)
    for attempt in (store.get_upload(KEY), store.find("room", ID), store.scan(), store.begin_upload(KEY, len(DATA))):
        with pytest.raises(StorageUnavailableError, match="damaged"):
            await attempt


async def test_scan_deletes_orphans(
    store: BlobStore, dial: ClientProvider, bucket: str, list_storage: ListStorage
) -> None:
    info = await put_blob(store)
    before = {*await list_storage(), BlobSubjects(bucket).barrier}
    publish = dial().jetstream().publish
    await publish(BlobSubjects(bucket).chunks("nobodys"), b"x")
    await publish(BlobSubjects(bucket).index_entry("room", "nothing"), b"")
    assert await store.list_blobs("room", "", 10) == [info]
    assert await store.scan() == ([], [info])
    assert set(await list_storage()) == before


async def test_scan_keeps_a_blob_that_a_deposed_leader_lacks(store: BlobStore, monkeypatch: pytest.MonkeyPatch) -> None:
    async def not_found(_bucket: BlobBucket, _subject: str) -> None:
        return None

    await put_blob(store)
    with monkeypatch.context() as patch:
        patch.setattr(BlobBucket, "last", not_found)
        with pytest.raises(StorageUnavailableError, match="out of date"):
            await store.scan()
    assert await read(store) == DATA


async def test_sizes_are_cached(store: BlobStore, dial: ClientProvider, bucket: str) -> None:
    for number in range(30):
        await store.begin_upload(KEY._replace(blob=f"upload-{number}"), number)
    provider = FailingClientProvider(dial, 10_000)
    node = ObjectBlobStore(provider, replicas=1, clock=time.time, bucket=bucket)
    assert len(await node.sizes()) == 30
    await store.begin_upload(KEY, 5)
    before = provider.uses
    assert (await node.sizes())[KEY] == 5
    assert before - provider.uses < 10


async def test_recounting_sizes_does_not_write(store: BlobStore, dial: ClientProvider, bucket: str) -> None:
    other = ObjectBlobStore(dial, replicas=1, clock=time.time, bucket=bucket)
    assert await other.sizes() == {}
    await store.begin_upload(KEY, 5)
    before = (await dial.api(f"STREAM.INFO.OBJ_{bucket}"))["state"]
    assert await store.sizes() == await other.sizes() == {KEY: 5}
    assert (await dial.api(f"STREAM.INFO.OBJ_{bucket}"))["state"] == before


async def test_size_cache_resets_with_bucket(store: BlobStore, dial: ClientProvider, bucket: str) -> None:
    for number in range(5):
        await store.begin_upload(KEY._replace(blob=f"upload-{number}"), number)
    assert len(await store.sizes()) == 5
    await dial.api(f"STREAM.DELETE.OBJ_{bucket}")
    with suppress(StorageUnavailableError):
        await store.get_upload(KEY)  # notices that the bucket is gone
    await store.begin_upload(KEY._replace(blob="upload-1"), 77)
    assert await store.sizes() == {KEY._replace(blob="upload-1"): 77}


async def test_bucket_is_created_lazily_and_never_changed(dial: ClientProvider, bucket: str) -> None:
    node_a = ObjectBlobStore(dial, replicas=1, clock=time.time, bucket=bucket)
    assert "error" in await dial.api(f"STREAM.INFO.OBJ_{bucket}")
    assert await node_a.find("room", ID) is None
    first = await dial.api(f"STREAM.INFO.OBJ_{bucket}")
    node_b = ObjectBlobStore(dial, replicas=3, clock=time.time, bucket=bucket)
    await put_blob(node_b)
    assert (await dial.api(f"STREAM.INFO.OBJ_{bucket}"))["config"] == first["config"]


async def test_more_replicas_than_servers_is_rejected(dial: ClientProvider, bucket: str) -> None:
    store = ObjectBlobStore(dial, replicas=3, clock=time.time, bucket=bucket)
    with pytest.raises(StorageUnavailableError, match="replicas"):
        await store.begin_upload(KEY, 5)
