"""The file blob store: conformance, disk errors and crash recovery."""

import asyncio
import os
import shutil
import stat
from collections.abc import AsyncIterator, Callable, Collection
from pathlib import Path

import pytest

from tests.support.store.blob_conformance import BlobConformance
from tests.support.store.blob_samples import (
    DATA,
    ID,
    KEY,
    LARGE,
    LARGE_KEY,
    MIB,
    ListStorage,
    OpenBlobs,
    put_blob,
    read,
)
from tests.support.upload_streams import blocks
from unibus._errors import DigestMismatchError, StartupError, StorageUnavailableError, UploadConflictError
from unibus.errors import NotFoundError, TooLargeError
from unibus.server.store.blobs.files import MAX_CACHED_UPLOADS, FileBlobStore
from unibus.server.store.blobs.interface import BlobStore


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "blobs"


@pytest.fixture
async def store(path: Path) -> FileBlobStore:
    return await FileBlobStore.open(path)


def names(path: Path) -> list[str]:
    """List everything below `path` except the top-level and scope directories."""
    return sorted(
        str(p.relative_to(path)) for p in path.rglob("*") if p.parent != path and p.parent.name != "committed"
    )


def modes(path: Path) -> set[int]:
    return {stat.S_IMODE(p.stat().st_mode) for p in path.rglob("*")}


def data_file(path: Path) -> Path:
    (file,) = path.rglob("data")
    return file


def create_file(path: Path) -> None:
    path.write_bytes(b"")


class TestFiles(BlobConformance):
    @pytest.fixture
    def open_blobs(self, path: Path) -> OpenBlobs:
        async def open_blobs() -> BlobStore:
            return await FileBlobStore.open(path)

        return open_blobs

    @pytest.fixture
    def list_storage(self, path: Path) -> ListStorage:
        async def list_storage() -> Collection[str]:
            return names(path)

        return list_storage


async def test_layout_and_permissions(store: FileBlobStore, path: Path) -> None:
    await put_blob(store)
    assert names(path) == [
        f"committed/room/{ID}",
        f"committed/room/{ID}/data",
        f"committed/room/{ID}/meta",
        f"index/room.{ID}",
    ]
    assert modes(path) == {0o600, 0o700}


async def test_open_reader_survives_removal(store: FileBlobStore) -> None:
    await put_blob(store, LARGE_KEY, LARGE)
    received = []
    async for block in store.read("room", LARGE_KEY.blob, 0, len(LARGE)):
        received.append(block)
        await store.remove("room", LARGE_KEY.blob)
    assert b"".join(received) == LARGE


@pytest.mark.parametrize(("start", "size"), [(0, 0), (0, 3 * MIB), (MIB // 2, MIB), (4 * MIB, 0)])
async def test_uncached_data_is_read_from_disk(store: FileBlobStore, path: Path, start: int, size: int) -> None:
    await put_blob(store, LARGE_KEY, LARGE)
    with data_file(path).open("rb") as file:
        os.posix_fadvise(file.fileno(), start, size, os.POSIX_FADV_DONTNEED)
    assert await read(store, 0, len(LARGE), LARGE_KEY) == LARGE


async def test_excess_data_is_not_written(store: FileBlobStore, path: Path) -> None:
    await store.begin_upload(KEY, len(DATA))
    with pytest.raises(TooLargeError):
        await store.write_part(KEY, 0, blocks(DATA, b"x"))
    assert len(data_file(path).read_bytes()) <= len(DATA)


async def test_truncated_upload_is_detected(store: FileBlobStore, path: Path) -> None:
    await store.begin_upload(KEY, len(DATA))
    await store.write_part(KEY, 0, blocks(DATA))
    os.truncate(data_file(path), 1000)
    new_store = await FileBlobStore.open(path)
    with pytest.raises((StorageUnavailableError, DigestMismatchError)):
        await new_store.finish_upload(KEY, b"sealed manifest", 7)
    assert await new_store.find("room", ID) is None


def crash_while_removing(path: Path) -> None:
    (path / "index" / f"room.{ID}").unlink()
    (path / "committed" / "room" / ID).rename(path / "trash" / "x")


def crash_while_beginning(path: Path) -> None:
    (path / "trash" / "y").mkdir()
    (path / "trash" / "y" / "data").touch()


@pytest.mark.parametrize(("crash", "remaining"), [(crash_while_removing, 0), (crash_while_beginning, 1)])
async def test_startup_empties_trash(
    store: FileBlobStore, path: Path, crash: Callable[[Path], None], remaining: int
) -> None:
    await put_blob(store)
    crash(path)
    new_store = await FileBlobStore.open(path)
    assert list((path / "trash").iterdir()) == []
    assert len(await new_store.list_blobs("room", "", 10)) == remaining


async def test_crash_early_in_publish_keeps_upload(store: FileBlobStore, path: Path) -> None:
    await store.begin_upload(KEY, len(DATA))
    await store.write_part(KEY, 0, blocks(DATA))
    upload = next((path / "uploads").iterdir())
    (upload / "meta").write_bytes(b'{"half":')
    new_store = await FileBlobStore.open(path)
    assert await new_store.find("room", ID) is None
    await new_store.finish_upload(KEY, b"sealed manifest", 7)
    assert await read(new_store) == DATA


async def test_crash_late_in_publish_is_cleaned_up(store: FileBlobStore, path: Path) -> None:
    await store.begin_upload(KEY, len(DATA))
    await store.write_part(KEY, 0, blocks(DATA))
    upload = next((path / "uploads").iterdir())
    (upload / "progress").rename(upload / "meta")
    new_store = await FileBlobStore.open(path)
    assert names(path) == []
    await put_blob(new_store)
    assert await read(new_store) == DATA


async def test_symlink_is_not_followed(store: FileBlobStore, path: Path, tmp_path: Path) -> None:
    secret = tmp_path / "secret"
    secret.write_bytes(DATA)
    await put_blob(store)
    data = path / "committed" / "room" / ID / "data"
    data.unlink()
    data.symlink_to(secret)
    with pytest.raises(StorageUnavailableError):
        await read(store)


async def test_stalled_disk_does_not_starve_default_executor(store: FileBlobStore, path: Path) -> None:
    await store.begin_upload(KEY, len(DATA))
    (upload,) = (path / "uploads").iterdir()
    progress, pipe = upload / "progress", path / "pipe"
    progress.unlink()
    os.mkfifo(progress)  # reads block until there is a writer
    reads = [asyncio.create_task(store.get_upload(KEY)) for _ in range(33)]  # more than there are threads
    try:
        done, _ = await asyncio.wait(reads, timeout=0.2)
        assert not done
        async with asyncio.timeout(5):
            assert await asyncio.to_thread(progress.is_fifo)
    finally:
        progress.rename(pipe)
        os.close(os.open(pipe, os.O_WRONLY | os.O_NONBLOCK))
        await asyncio.wait(reads)


async def test_truncated_blob_is_reported(store: FileBlobStore, path: Path) -> None:
    await put_blob(store)
    os.truncate(path / "committed" / "room" / ID / "data", 10)
    with pytest.raises(StorageUnavailableError, match="shorter"):
        await read(store)


async def test_disk_error_is_translated(store: FileBlobStore, path: Path) -> None:
    shutil.rmtree(path / "trash")
    with pytest.raises(StorageUnavailableError):
        await store.begin_upload(KEY, 5)


async def test_open_fails_if_path_is_a_file(path: Path) -> None:
    create_file(path)
    with pytest.raises(StartupError):
        await FileBlobStore.open(path)


async def test_failed_sync_fails_queued_parts(store: FileBlobStore, path: Path) -> None:
    """The kernel reports a writeback error only once, so the next sync would falsely succeed."""
    await store.begin_upload(KEY, len(DATA))
    (upload,) = (path / "uploads").iterdir()
    progress, original, pipe = upload / "progress", upload / "whole", path / "pipe"

    async def break_sync() -> AsyncIterator[bytes]:
        progress.rename(original)
        os.mkfifo(progress)  # open blocks until there is a reader, and then pwrite fails
        yield DATA[:1000]

    first = asyncio.create_task(store.write_part(KEY, 0, break_sync()))
    second = asyncio.create_task(store.write_part(KEY, 1000, blocks(DATA[1000:])))
    early = asyncio.create_task(store.write_part(KEY, 1000, blocks(DATA[1000:])))
    await asyncio.wait({first, second, early}, timeout=0.2)
    finishing = asyncio.create_task(store.finish_upload(KEY, b"sealed manifest", 7))
    await asyncio.wait({finishing}, timeout=0.1)
    progress.rename(pipe)
    original.rename(progress)
    os.close(os.open(pipe, os.O_RDONLY | os.O_NONBLOCK))
    outcomes = await asyncio.gather(first, second, early, finishing, return_exceptions=True)
    assert isinstance(outcomes[0], StorageUnavailableError)
    assert all(isinstance(outcome, NotFoundError | UploadConflictError) for outcome in outcomes[1:])
    assert await store.get_upload(KEY) is None
    pipe.unlink()
    assert names(path) == []
    await put_blob(store)
    assert await read(store) == DATA


async def test_evicted_upload_can_resume(store: FileBlobStore) -> None:
    await store.begin_upload(KEY, len(DATA))
    await store.write_part(KEY, 0, blocks(DATA[:1000]))
    for number in range(MAX_CACHED_UPLOADS):
        await store.begin_upload(KEY._replace(blob=f"{number}"), 0)
    assert len(store._active) == MAX_CACHED_UPLOADS  # noqa: SLF001 - checks the cache size
    await store.write_part(KEY, 1000, blocks(DATA[1000:]))
    await store.finish_upload(KEY, b"", 7)
    assert await read(store) == DATA
