"""Blob permissions, quota accounting and cleanup."""

import asyncio
import os
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from hashlib import sha256
from pathlib import Path

import pytest

from tests.integration.server.services.harness import ServiceHarness, open_services
from tests.integration.server.services.sample_blob import DATA, ID, manifest
from tests.support.builders import DirectoryBuilder, RoomBuilder, user
from tests.support.upload_streams import StalledUpload, blocks
from unibus._errors import DigestMismatchError, HeadConflictError, UploadConflictError
from unibus.crypto.encoding import b64u
from unibus.crypto.frames import MESSAGE_PURPOSE
from unibus.errors import (
    ForbiddenError,
    InvalidInputError,
    NotFoundError,
    QuotaExceededError,
    TooLargeError,
    UnibusError,
    UnknownUserError,
)
from unibus.model.bodies import RoomRetention
from unibus.server.services.blobs import GRACE_PERIOD, BlobService
from unibus.server.services.limits.blob_quota import BLOB_OVERHEAD, BlobLimits
from unibus.server.services.maintenance import expire_blobs
from unibus.server.services.state.room_index import retention_index_key
from unibus.server.store.blobs.files import FileBlobStore
from unibus.server.store.blobs.interface import BlobInfo, BlobKey, Upload
from unibus.server.store.interface import Append

OTHER = b64u(sha256(b"other").digest())
LIMITS = BlobLimits(max_blob_bytes=1000, max_user_bytes=3 * BLOB_OVERHEAD, max_total_bytes=5 * BLOB_OVERHEAD)


class Clock:
    """A settable clock that starts at the file system's current time."""

    def __init__(self, path: Path) -> None:
        self.now = path.stat().st_mtime

    def __call__(self) -> float:
        return self.now


@pytest.fixture
def clock(tmp_path: Path) -> Clock:
    return Clock(tmp_path)


@asynccontextmanager
async def open_blob_service(node: ServiceHarness, clock: Clock, path: Path) -> AsyncIterator[BlobService]:
    blobs = BlobService(
        node.cache, node.authorizer, await FileBlobStore.open(path / "blobs"), node.audit, clock, LIMITS
    )
    await blobs.recount()
    yield blobs


@pytest.fixture
async def blobs(node: ServiceHarness, clock: Clock, tmp_path: Path) -> AsyncIterator[BlobService]:
    async with open_blob_service(node, clock, tmp_path) as blobs:
        yield blobs


async def send(blobs: BlobService, room: RoomBuilder, by: str = "bob", data: bytes = DATA) -> None:
    await blobs.begin(user(by), room.id, ID, len(DATA))
    await blobs.receive(user(by), room.id, ID, 0, blocks(data))


async def store(blobs: BlobService, room: RoomBuilder, by: str = "bob") -> BlobInfo:
    await send(blobs, room, by)
    return await blobs.complete(user(by), room.id, ID, manifest(room, by))


async def fetch(blobs: BlobService, room: RoomBuilder, by: str) -> bytes:
    info = await blobs.find(user(by), room.id, ID)
    return b"".join([block async for block in blobs.read(user(by), info, 0, info.size)])


async def test_upload_and_download(blobs: BlobService, room: RoomBuilder) -> None:
    info = await store(blobs, room)
    assert (info.key.owner, info.size) == (user("bob"), len(DATA))
    for name in ("ada", "bob", "rex"):
        assert await fetch(blobs, room, name) == DATA
        assert await blobs.list_blobs(user(name), room.id, "", 10) == [info]


async def test_repeated_uploads_cannot_grow_the_audit_log_without_end(
    node: ServiceHarness, clock: Clock, room: RoomBuilder, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("unibus.server.services.blobs.UPLOADS_PER_DAY", 2)
    async with open_blob_service(node, clock, tmp_path) as blobs:
        for _ in range(2):
            await store(blobs, room)
            await blobs.delete(user("bob"), room.id, ID)
        with pytest.raises(QuotaExceededError, match="at most 2 blobs a day"):
            await store(blobs, room)
        await store(blobs, room, "ada")


async def test_upload_under_temporary_id(blobs: BlobService, room: RoomBuilder) -> None:
    bob, name = user("bob"), b64u(bytes(32))
    await blobs.begin(bob, room.id, name, len(DATA))
    await blobs.receive(bob, room.id, name, 0, blocks(DATA), b64u(sha256(DATA).digest()))
    usage = blobs.stored_bytes
    with pytest.raises(InvalidInputError, match="invalid manifest"):
        await blobs.complete(bob, room.id, name, manifest(room, blob=name), ID)
    for bad in ("../" + ID, ID + "A", ""):
        with pytest.raises(InvalidInputError):
            await blobs.complete(bob, room.id, name, manifest(room), bad)
    for _ in range(2):  # idempotent
        info = await blobs.complete(bob, room.id, name, manifest(room), ID)
        assert (info.key.blob, info.key.owner) == (ID, bob)
    assert blobs.stored_bytes == usage
    await blobs.delete(bob, room.id, ID)
    assert blobs.stored_bytes == 0


async def test_completion_drops_upload_under_final_id(blobs: BlobService, room: RoomBuilder) -> None:
    """Otherwise the upload would be charged at the size of the much smaller blob."""
    bob, name = user("bob"), b64u(bytes(32))
    await blobs.begin(bob, room.id, ID, 1000)
    await blobs.begin(bob, room.id, name, len(DATA))
    await blobs.receive(bob, room.id, name, 0, blocks(DATA))
    await blobs.complete(bob, room.id, name, manifest(room), ID)
    with pytest.raises(NotFoundError):
        await blobs.receive(bob, room.id, ID, 0, blocks(bytes(1000)))
    assert blobs.stored_bytes == len(DATA) + BLOB_OVERHEAD


Operation = Callable[[BlobService, RoomBuilder, str], Awaitable[object]]
READS: dict[str, Operation] = {
    "find": lambda b, r, actor: b.find(user(actor), r.id, ID),
    "page": lambda b, r, actor: b.list_blobs(user(actor), r.id, "", 10),
    "delete": lambda b, r, actor: b.delete(user(actor), r.id, ID),
}
WRITES: dict[str, Operation] = {
    "begin": lambda b, r, actor: b.begin(user(actor), r.id, ID, len(DATA)),
    "begin another": lambda b, r, actor: b.begin(user(actor), r.id, OTHER, 50),
    "upload": lambda b, r, actor: b.upload_status(user(actor), r.id, ID),
    "receive": lambda b, r, actor: b.receive(user(actor), r.id, ID, 0, blocks(DATA)),
    "complete": lambda b, r, actor: b.complete(user(actor), r.id, ID, manifest(r, "ada")),
    "abandon": lambda b, r, actor: b.abort(user(actor), r.id, ID),
}


@pytest.mark.parametrize("operation", [*READS, *WRITES])
@pytest.mark.parametrize("exists", [True, False], ids=["exists", "unknown"])
async def test_non_member_cannot_probe_blobs(
    blobs: BlobService, room: RoomBuilder, operation: str, exists: bool
) -> None:
    if exists:
        await store(blobs, room)
    for actor, error in (("eve", NotFoundError), ("nobody", UnknownUserError)):
        with pytest.raises(error) as caught:
            await (READS | WRITES)[operation](blobs, room, actor)
        assert caught.value.message in {"no such room, or you are not a member", UnknownUserError().message}
    assert blobs.stored_bytes == (len(DATA) + BLOB_OVERHEAD if exists else 0)


@pytest.mark.parametrize("operation", WRITES)
async def test_reader_cannot_upload(blobs: BlobService, room: RoomBuilder, operation: str) -> None:
    with pytest.raises(ForbiddenError):
        await WRITES[operation](blobs, room, "rex")
    assert blobs.stored_bytes == 0


@pytest.mark.parametrize("operation", [*READS, *WRITES])
async def test_removed_member_has_no_access(
    node: ServiceHarness, blobs: BlobService, room: RoomBuilder, operation: str
) -> None:
    await store(blobs, room)
    await node.commit("ada", room, room.sign_remove("bob"))
    with pytest.raises(NotFoundError, match="no such room"):
        await (READS | WRITES)[operation](blobs, room, "bob")


async def test_removal_rejects_in_flight_part(node: ServiceHarness, blobs: BlobService, room: RoomBuilder) -> None:
    bob = user("bob")
    await blobs.begin(bob, room.id, ID, len(DATA))
    await blobs.receive(bob, room.id, ID, 0, blocks(DATA[:40]))
    stuck = StalledUpload(DATA[40:50], after=DATA[50:60])
    first_part = asyncio.create_task(blobs.receive(bob, room.id, ID, 40, stuck.blocks()))
    await stuck.reached.wait()
    second_part = asyncio.create_task(blobs.receive(bob, room.id, ID, 60, blocks(DATA[60:])))
    await asyncio.wait({second_part}, timeout=0.1)
    await node.commit("ada", room, room.sign_remove("bob"))
    stuck.resume.set()
    with pytest.raises(NotFoundError, match="no such room"):
        await first_part
    with pytest.raises(UploadConflictError):
        await second_part
    await node.commit("ada", room, room.sign_add("bob"))
    upload = await blobs.upload_status(bob, room.id, ID)
    assert isinstance(upload, Upload)
    assert upload.received == 40


async def test_removal_stops_download(node: ServiceHarness, blobs: BlobService, room: RoomBuilder) -> None:
    info = await store(blobs, room)
    download = blobs.read(user("rex"), info, 0, info.size)
    await node.commit("ada", room, room.sign_remove("rex"))
    with pytest.raises(NotFoundError):
        await anext(download)


async def test_store_and_delete_are_audited(node: ServiceHarness, blobs: BlobService, room: RoomBuilder) -> None:
    before = len(await node.audit.read(0, 1000))
    await store(blobs, room)
    await blobs.delete(user("ada"), room.id, ID)
    entries = (await node.audit.read(0, 1000))[before:]
    details = {"room": room.id, "size": len(DATA)}
    assert [(entry.actor, entry.action, entry.target, entry.details) for entry in entries] == [
        (user("bob"), "blob.store", ID, details),
        (user("ada"), "blob.delete", ID, details),
    ]


async def test_upload_is_private_to_uploader(blobs: BlobService, room: RoomBuilder) -> None:
    await send(blobs, room, "bob")
    upload = await blobs.upload_status(user("bob"), room.id, ID)
    assert isinstance(upload, Upload)
    assert upload.received == len(DATA)
    for operation in (blobs.upload_status, blobs.abort, blobs.find):
        with pytest.raises(NotFoundError):
            await operation(user("ada"), room.id, ID)
    assert await blobs.list_blobs(user("bob"), room.id, "", 10) == []


async def test_only_uploader_or_owner_can_delete(blobs: BlobService, room: RoomBuilder, node: ServiceHarness) -> None:
    await node.commit("ada", room, room.sign_add("cyd"))
    for by, denied in (("bob", ["cyd", "rex"]), ("ada", ["bob", "rex"])):
        await store(blobs, room, by)
        for actor in denied:
            with pytest.raises(ForbiddenError):
                await blobs.delete(user(actor), room.id, ID)
        await blobs.delete(user(by), room.id, ID)
        assert blobs.stored_bytes == 0
    await store(blobs, room, "bob")
    await blobs.delete(user("ada"), room.id, ID)
    with pytest.raises(NotFoundError):
        await blobs.delete(user("ada"), room.id, ID)


@pytest.mark.parametrize(
    ("build_manifest", "error"),
    [
        (lambda room: manifest(room, "ada"), ForbiddenError),
        (lambda room: manifest(room, blob=OTHER), InvalidInputError),
        (lambda room: manifest(room, purpose=MESSAGE_PURPOSE), InvalidInputError),
        (lambda room: manifest(room)[:-1], InvalidInputError),
        (lambda room: manifest(room)[:-1] + bytes([manifest(room)[-1] ^ 1]), InvalidInputError),
        (lambda _: b"", InvalidInputError),
        (lambda room: manifest(room) + bytes(5000), TooLargeError),
        (lambda room: manifest(RoomBuilder(room.builder, "bob", name="other")), InvalidInputError),
    ],
    ids=["wrong signer", "wrong blob", "wrong purpose", "truncated", "altered", "empty", "oversized", "wrong room"],
)
async def test_invalid_manifest_is_rejected(
    blobs: BlobService, room: RoomBuilder, build_manifest: Callable[[RoomBuilder], bytes], error: type[UnibusError]
) -> None:
    await send(blobs, room)
    with pytest.raises(error):
        await blobs.complete(user("bob"), room.id, ID, build_manifest(room))
    await blobs.complete(user("bob"), room.id, ID, manifest(room))


async def test_manifest_with_old_epoch_conflicts(node: ServiceHarness, blobs: BlobService, room: RoomBuilder) -> None:
    await send(blobs, room)
    old = manifest(room)
    await node.commit("ada", room, room.sign_remove("rex"))
    with pytest.raises(HeadConflictError):
        await blobs.complete(user("bob"), room.id, ID, old)
    await blobs.complete(user("bob"), room.id, ID, manifest(room))


async def test_repeated_upload_returns_existing_blob(blobs: BlobService, room: RoomBuilder) -> None:
    info = await store(blobs, room)
    assert await blobs.begin(user("ada"), room.id, ID, 5) == info
    assert await blobs.upload_status(user("ada"), room.id, ID) == info
    assert await blobs.complete(user("ada"), room.id, ID, manifest(room, "ada")) == info
    assert blobs.stored_bytes == len(DATA) + BLOB_OVERHEAD


async def test_concurrent_completion_stores_one_blob(blobs: BlobService, room: RoomBuilder) -> None:
    await send(blobs, room, "ada")
    await send(blobs, room, "bob")
    info = await asyncio.gather(*(blobs.complete(user(n), room.id, ID, manifest(room, n)) for n in ("ada", "bob")))
    assert info[0] == info[1]
    assert blobs.stored_bytes == len(DATA) + BLOB_OVERHEAD


async def test_failed_operations_do_not_release_quota(blobs: BlobService, room: RoomBuilder) -> None:
    await store(blobs, room)
    with pytest.raises(NotFoundError):
        await blobs.receive(user("bob"), room.id, ID, 0, blocks(DATA))
    with pytest.raises(NotFoundError):
        await blobs.abort(user("bob"), room.id, ID)
    await blobs.complete(user("bob"), room.id, ID, manifest(room))
    assert blobs.stored_bytes == len(DATA) + BLOB_OVERHEAD


async def test_duplicate_upload_is_discarded(blobs: BlobService, room: RoomBuilder) -> None:
    await send(blobs, room, "ada")
    info = await store(blobs, room)
    assert await blobs.complete(user("ada"), room.id, ID, manifest(room, "ada")) == info
    with pytest.raises(NotFoundError):
        await blobs.abort(user("ada"), room.id, ID)
    assert blobs.stored_bytes == len(DATA) + BLOB_OVERHEAD


async def test_upload_size_cannot_grow(blobs: BlobService, room: RoomBuilder) -> None:
    await blobs.begin(user("bob"), room.id, ID, 16)
    for _ in range(2):
        with pytest.raises(UploadConflictError):
            await blobs.begin(user("bob"), room.id, ID, 1000)
        assert blobs.stored_bytes == 16 + BLOB_OVERHEAD


async def test_digest_mismatch_releases_quota(blobs: BlobService, room: RoomBuilder) -> None:
    await send(blobs, room, data=DATA[:-1] + b"?")
    with pytest.raises(DigestMismatchError):
        await blobs.complete(user("bob"), room.id, ID, manifest(room))
    assert blobs.stored_bytes == 0


async def test_concurrent_uploads_respect_quota(blobs: BlobService, room: RoomBuilder) -> None:
    ids = [b64u(sha256(bytes([n])).digest()) for n in range(6)]
    attempts = (blobs.begin(user("bob"), room.id, blob, 1000) for blob in ids)
    outcomes = await asyncio.gather(*attempts, return_exceptions=True)
    assert sum(isinstance(outcome, QuotaExceededError) for outcome in outcomes) == 4
    assert blobs.stored_bytes == 2 * (1000 + BLOB_OVERHEAD)
    with pytest.raises(TooLargeError):
        await blobs.begin(user("ada"), room.id, ID, 1001)


async def test_usage_is_recounted_after_restart(
    node: ServiceHarness, blobs: BlobService, room: RoomBuilder, clock: Clock, tmp_path: Path
) -> None:
    await store(blobs, room)
    await blobs.begin(user("bob"), room.id, OTHER, 500)
    async with open_blob_service(node, clock, tmp_path) as restarted:
        assert restarted.stored_bytes == blobs.stored_bytes == len(DATA) + 500 + 2 * BLOB_OVERHEAD
        await restarted.abort(user("bob"), room.id, OTHER)
        await restarted.delete(user("bob"), room.id, ID)
        assert restarted.stored_bytes == 0


async def test_sweep_deletes_only_idle_uploads(blobs: BlobService, room: RoomBuilder, clock: Clock) -> None:
    await store(blobs, room)
    await blobs.begin(user("bob"), room.id, OTHER, 500)
    assert await blobs.sweep() == 0
    clock.now += GRACE_PERIOD + 60
    assert await blobs.sweep() == 1
    with pytest.raises(NotFoundError):
        await blobs.upload_status(user("bob"), room.id, OTHER)
    assert await fetch(blobs, room, "bob") == DATA
    assert blobs.stored_bytes == len(DATA) + BLOB_OVERHEAD


async def test_sweep_deletes_blobs_of_unknown_rooms(
    blobs: BlobService, room: RoomBuilder, dir_builder: DirectoryBuilder, clock: Clock, tmp_path: Path
) -> None:
    await store(blobs, room)
    lost = RoomBuilder(dir_builder, name="lost").id
    os.rename(tmp_path / "blobs" / "committed" / room.id, tmp_path / "blobs" / "committed" / lost)  # noqa: PTH104 - one call in a test
    assert await blobs.sweep() == 0
    clock.now += GRACE_PERIOD + 60
    assert await blobs.sweep() == 1
    assert not any((tmp_path / "blobs" / "committed" / lost).iterdir())


async def test_sweep_does_not_load_rooms(blobs: BlobService, room: RoomBuilder, clock: Clock, tmp_path: Path) -> None:
    """Loading thousands of rooms would evict the ones in use from the cache."""
    await store(blobs, room)
    async with (
        open_services(tmp_path / "unibus.db") as restarted,
        open_blob_service(restarted, clock, tmp_path) as service,
    ):
        clock.now += GRACE_PERIOD + 60
        assert await service.sweep() == 0
        assert not restarted.cache.is_cached(room.id)


@pytest.mark.parametrize("blob", ["..", "../" + ID[3:], "", ID + "A", ID[:-1] + "\n"])
async def test_path_like_id_is_rejected(blobs: BlobService, room: RoomBuilder, blob: str) -> None:
    for attempt in (
        blobs.begin(user("bob"), room.id, blob, 100),
        blobs.receive(user("bob"), room.id, blob, 0, blocks(DATA)),
        blobs.find(user("bob"), room.id, blob),
        blobs.delete(user("bob"), room.id, blob),
    ):
        with pytest.raises(InvalidInputError):
            await attempt


async def test_empty_blob_is_charged_for_inodes(blobs: BlobService, room: RoomBuilder, tmp_path: Path) -> None:
    before = len([*(tmp_path / "blobs").rglob("*")])
    await blobs.begin(user("bob"), room.id, ID, 0)
    inodes = len([*(tmp_path / "blobs").rglob("*")]) - before
    assert blobs.stored_bytes == inodes * 16_384


async def test_racing_requests_leave_no_upload_uncounted(blobs: BlobService, room: RoomBuilder) -> None:
    """Uncounted uploads could each fit the quota and together exceed it."""
    bob = user("bob")

    async def send_empty_part(name: str) -> None:
        # The part may arrive before the upload has begun, or another part may take the upload over.
        with suppress(NotFoundError, UploadConflictError):
            await blobs.receive(bob, room.id, name, 0, blocks())

    for number in range(200):
        name = b64u(number.to_bytes(32, "big"))
        await asyncio.gather(blobs.begin(bob, room.id, name, 5), *(send_empty_part(name) for _ in range(5)))
        assert blobs.stored_bytes == 5 + BLOB_OVERHEAD
        await blobs.abort(bob, room.id, name)
        assert blobs.stored_bytes == 0


async def test_quota_is_shared_across_nodes(
    node: ServiceHarness, clock: Clock, room: RoomBuilder, tmp_path: Path
) -> None:
    files = await FileBlobStore.open(tmp_path / "blobs")
    first, second, third = (
        BlobService(node.cache, node.authorizer, files, node.audit, clock, LIMITS, shared=True) for _ in range(3)
    )
    await first.begin(user("bob"), room.id, ID, 900)
    await second.begin(user("bob"), room.id, OTHER, 900)
    third_id = b64u(sha256(b"more").digest())
    for service in (third, first, second):
        with pytest.raises(QuotaExceededError):
            await service.begin(user("bob"), room.id, third_id, 900)
        with pytest.raises(NotFoundError):
            await service.upload_status(user("bob"), room.id, third_id)


async def test_blobs_follow_the_age_limit(
    node: ServiceHarness, blobs: BlobService, room: RoomBuilder, clock: Clock
) -> None:
    async def sweep_after(seconds: int, limits: RoomRetention) -> list[BlobInfo]:
        index = {retention_index_key(room.id): limits.model_dump_json().encode()}
        await node.store.append(Append(f"test/{clock.now:.0f}", 1, b"x", {}, index))
        clock.now += seconds
        await expire_blobs(node.store, blobs)
        return list(await blobs.list_blobs(user("bob"), room.id, "", 10))

    assert await sweep_after(10, RoomRetention(seconds=600)) == []
    info = await store(blobs, room)
    assert await sweep_after(599, RoomRetention(seconds=600)) == [info]
    assert await sweep_after(100, RoomRetention(bytes=2**16)) == [info]
    assert await sweep_after(10, RoomRetention(seconds=6000)) == [info]
    assert await sweep_after(10, RoomRetention(seconds=700)) == []
    assert blobs.stored_bytes == 0


async def test_recount_while_an_upload_begins(
    node: ServiceHarness, room: RoomBuilder, clock: Clock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    files = await FileBlobStore.open(tmp_path / "blobs")
    blobs = BlobService(node.cache, node.authorizer, files, node.audit, clock, LIMITS, shared=True)
    begin_upload = files.begin_upload

    async def recount_and_begin(key: BlobKey, size: int) -> Upload:
        await blobs.recount()
        return await begin_upload(key, size)

    monkeypatch.setattr(files, "begin_upload", recount_and_begin)
    await blobs.begin(user("bob"), room.id, ID, 900)
    assert blobs.stored_bytes == 900 + BLOB_OVERHEAD
