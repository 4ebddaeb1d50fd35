"""Periodic maintenance loops, on real stores and a real broker."""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from hashlib import sha256
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from tests.integration.server.services.harness import RecordingEffects, ServiceHarness
from tests.support.broker.harness import OTHER_ROOM, ROOM, BrokerHarness, LogRecorder, TablePolicy, build_broker
from tests.support.polling import eventually
from tests.support.store import kv_servers
from unibus._errors import StorageUnavailableError
from unibus._util.tasks import cancel_tasks
from unibus.crypto.encoding import b64u
from unibus.model.bodies import RoomRetention
from unibus.server.broker.settings.options import BrokerOptions, BusAuth
from unibus.server.services.blobs import GRACE_PERIOD, BlobService
from unibus.server.services.maintenance import enforce_retention, run_periodically, sweep
from unibus.server.services.state.claims import ClaimService
from unibus.server.services.state.room_index import retention_index_key
from unibus.server.services.state.state_cache import StateCache
from unibus.server.store.blobs.files import FileBlobStore
from unibus.server.store.blobs.interface import BlobKey
from unibus.server.store.interface import Append, Store

INTERVAL = 0.01  # seconds


@asynccontextmanager
async def run_loops(*loops: Coroutine[None, None, None]) -> AsyncIterator[None]:
    """Run loops in the background during the block, and fail if one exits."""
    tasks = [asyncio.create_task(loop) for loop in loops]
    try:
        yield
        for task in tasks:
            assert not task.done(), task.exception()
    finally:
        await cancel_tasks(*tasks)


class RoundCounter:
    """A readiness check that counts its calls and raises `error` if it is set."""

    def __init__(self) -> None:
        self.count = 0
        self.error: StorageUnavailableError | None = None

    def __call__(self) -> None:
        self.count += 1
        if self.error is not None:
            raise self.error

    async def wait_rounds(self, count: int = 3) -> None:
        target = self.count + count
        await eventually(lambda: self.count >= target)


def claims(node: ServiceHarness, *, standalone: bool = False) -> ClaimService:
    return ClaimService(node.store, node.cache, standalone=standalone)


async def set_retention(store: Store, room: str, limits: RoomRetention) -> None:
    """Write a room's retention index entry."""
    log = f"test/{room}"
    await store.append(Append(log, 1, b"x", {}, {retention_index_key(room): limits.model_dump_json().encode()}))


async def test_retention_deletes_old_messages(node: ServiceHarness, tmp_path: Path) -> None:
    clock_offset = [0.0]
    options = BrokerOptions(tmp_path, port=0, mode=BusAuth.ENFORCE)
    policy, log = TablePolicy(), LogRecorder()
    broker = build_broker(options, policy, log.logger, clock=lambda: time.time() + clock_offset[0])
    await broker.start()
    try:
        stage = BrokerHarness(broker, policy, log)
        await set_retention(node.store, ROOM, RoomRetention(seconds=60))
        async with stage.connect(stage.member(ROOM, OTHER_ROOM)) as connection:
            await connection.publish(ROOM, b"old")
            await connection.publish(OTHER_ROOM, b"kept")
            rounds = RoundCounter()
            clock: Callable[[], float] = lambda: time.time() * 1e6  # noqa: E731 - each round gets its own period
            async with run_loops(enforce_retention(node.store, claims(node), broker, clock, rounds, INTERVAL)):
                await rounds.wait_rounds()
                reader = await connection.read(ROOM)
                assert await reader.bodies(1) == [b"old"]  # not yet
                clock_offset[0] = 120.0
                await rounds.wait_rounds()
            clock_offset[0] = 0.0
            await connection.publish(ROOM, b"new")
            assert await (await connection.read(ROOM)).bodies(1) == [b"new"]
            assert await (await connection.read(OTHER_ROOM)).bodies(1) == [b"kept"]
    finally:
        await broker.stop()


async def test_busy_rooms_take_turns_within_one_sweep(node: ServiceHarness) -> None:
    class BusyEffects(RecordingEffects):
        async def apply_retention(self, room: str, seconds: int | None, size: int | None) -> bool:
            await super().apply_retention(room, seconds, size)
            if len(self.calls) == 3:
                await node.store.append(Append("test/lifted", 1, b"x", {}, {retention_index_key(room): None}))
            return len(self.calls) < 6

    first, second = sorted((ROOM, OTHER_ROOM))
    for room in (first, second):
        await set_retention(node.store, room, RoomRetention(bytes=2**16))
    effects, now = BusyEffects(), time.time()  # the clock stands still, so there is only one sweep
    async with run_loops(enforce_retention(node.store, claims(node), effects, lambda: now, RoundCounter(), 1.0)):
        await eventually(lambda: len(effects.calls) == 6)
    assert [call[1] for call in effects.calls] == [first, second, first, second, second, second]


async def test_sweep_finishes_purges_although_no_room_has_a_limit(node: ServiceHarness) -> None:
    finished = asyncio.Event()

    class PurgingEffects(RecordingEffects):
        async def finish_purges(self) -> None:
            finished.set()

    loop = enforce_retention(node.store, claims(node), PurgingEffects(), time.time, RoundCounter(), INTERVAL)
    async with run_loops(loop):
        await eventually(finished.is_set)


async def test_retention_pauses_during_migration(node: ServiceHarness) -> None:
    await set_retention(node.store, ROOM, RoomRetention(seconds=60))
    rounds, effects = RoundCounter(), RecordingEffects()
    rounds.error = StorageUnavailableError("a migration to this cluster is in progress")
    async with run_loops(enforce_retention(node.store, claims(node), effects, time.time, rounds, INTERVAL)):
        await rounds.wait_rounds()
        assert effects.calls == []
        rounds.error = None
        await eventually(lambda: bool(effects.calls))
    assert set(effects.calls) == {("retain", ROOM, 60, None)}


async def test_standalone_node_tolerates_clock_going_back(node: ServiceHarness) -> None:
    await set_retention(node.store, ROOM, RoomRetention(seconds=60))
    await node.store.prune_claims(int(time.time()) + 7200)  # as it did while its clock was ahead
    rounds, effects = RoundCounter(), RecordingEffects()
    loop = enforce_retention(node.store, claims(node, standalone=True), effects, time.time, rounds, INTERVAL)
    async with run_loops(loop):
        await eventually(lambda: len(effects.calls) > 1)


async def test_failing_room_does_not_block_others(node: ServiceHarness) -> None:
    log = f"test/{ROOM}"
    await node.store.append(Append(log, 1, b"x", {}, {retention_index_key(ROOM): b"no retention"}))
    await set_retention(node.store, OTHER_ROOM, RoomRetention(seconds=60))
    rounds, effects = RoundCounter(), RecordingEffects()
    loop = enforce_retention(node.store, claims(node, standalone=True), effects, time.time, rounds, INTERVAL)
    with capture_logs() as logs:
        async with run_loops(loop):
            await rounds.wait_rounds()
    assert set(effects.calls) == {("retain", OTHER_ROOM, 60, None)}
    assert [entry["room"] for entry in logs] == [ROOM], "logged only once"


@pytest.fixture
async def files(tmp_path: Path) -> FileBlobStore:
    return await FileBlobStore.open(tmp_path / "blobs")


async def test_stale_uploads_are_swept(node: ServiceHarness, files: FileBlobStore) -> None:
    await files.begin_upload(BlobKey(ROOM, b64u(sha256(b"x").digest()), "U"), 100)
    clock_offset = [0.0]
    blobs = BlobService(node.cache, node.authorizer, files, node.audit, lambda: time.time() + clock_offset[0])
    await blobs.recount()
    rounds = RoundCounter()
    async with run_loops(sweep(claims(node), "blobs", blobs.sweep, lambda: time.time() * 1e6, rounds, INTERVAL)):
        await rounds.wait_rounds()
        assert blobs.stored_bytes > 0
        clock_offset[0] = GRACE_PERIOD + 60
        await eventually(lambda: blobs.stored_bytes == 0)
    assert (await files.scan())[0] == []


async def test_sweep_survives_store_outage(node: ServiceHarness, files: FileBlobStore) -> None:
    blobs = BlobService(node.cache, node.authorizer, files, node.audit, lambda: time.time() + GRACE_PERIOD + 60)
    await files.begin_upload(BlobKey(ROOM, b64u(sha256(b"x").digest()), "U"), 100)
    await blobs.recount()
    rounds = RoundCounter()
    rounds.error = StorageUnavailableError("not now")
    async with run_loops(sweep(claims(node), "blobs", blobs.sweep, time.time, rounds, INTERVAL)):
        await rounds.wait_rounds()
        assert blobs.stored_bytes > 0
        rounds.error = None
        await eventually(lambda: blobs.stored_bytes == 0)


async def test_recount_sees_peer_uploads(node: ServiceHarness, files: FileBlobStore) -> None:
    blobs = BlobService(node.cache, node.authorizer, files, node.audit, time.time)
    await blobs.recount()
    async with run_loops(run_periodically(blobs.recount, "not counted", INTERVAL)):
        key = BlobKey(ROOM, b64u(sha256(b"x").digest()), "U")
        await files.begin_upload(key, 100)  # bypasses this node's ledger
        await eventually(lambda: blobs.stored_bytes > 100)
        await files.abort_upload(key)
        await eventually(lambda: blobs.stored_bytes == 0)


async def test_failed_sweep_is_retried_within_period(node: ServiceHarness) -> None:
    attempts, rounds, now = RoundCounter(), RoundCounter(), time.time()
    attempts.error = StorageUnavailableError("not now")

    async def work() -> None:
        attempts()

    async with run_loops(sweep(claims(node), "job", work, lambda: now, rounds, INTERVAL)):
        await attempts.wait_rounds()
        attempts.error = None
        await rounds.wait_rounds()
        done = attempts.count
        await rounds.wait_rounds()
        assert attempts.count == done


async def test_one_node_runs_each_period(tmp_path: Path) -> None:
    effects, rounds = RecordingEffects(), [RoundCounter() for _ in range(3)]
    with kv_servers.run_servers(tmp_path, 1) as [server]:
        async with (
            kv_servers.open_kv_store(server, tmp_path / "a", "shared", name="a") as a,
            kv_servers.open_kv_store(server, tmp_path / "b", "shared", name="b") as b,
            kv_servers.open_kv_store(server, tmp_path / "c", "shared", name="c") as c,
        ):
            await set_retention(a, ROOM, RoomRetention(seconds=60))
            for store in (b, c):
                await store.sync()
            now = [time.time()]
            loops = [
                enforce_retention(
                    store, ClaimService(store, StateCache(store)), effects, lambda: now[0], ready, INTERVAL
                )
                for store, ready in zip((a, b, c), rounds, strict=True)
            ]
            async with run_loops(*loops):
                for period in (1, 2):
                    for ready in rounds:
                        await ready.wait_rounds()
                    assert len(effects.calls) == period
                    now[0] += INTERVAL
