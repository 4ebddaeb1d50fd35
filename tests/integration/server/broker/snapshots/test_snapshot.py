"""Exporting and restoring stream snapshots."""

import asyncio
import os
import resource
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
from nats.aio.msg import Msg

from tests.support.broker.harness import OTHER_ROOM, BrokerHarness, LogRecorder, TablePolicy, build_broker
from unibus._errors import BackupInvalidError, BrokerUnavailableError, StorageUnavailableError
from unibus.server.broker.process.temporary import restore_stream, temporary_nats
from unibus.server.broker.settings.options import BrokerOptions
from unibus.server.broker.snapshots.snapshot import save, send_chunk
from unibus.server.services.interfaces import StreamState

ROOM = "c" * 26
Populate = Callable[[BrokerHarness], Awaitable[None]]


async def restore(tmp_path: Path, state: StreamState) -> StreamState:
    """Restore the snapshot in `tmp_path` into a new data directory."""
    (tmp_path / "again").mkdir()
    options = BrokerOptions(tmp_path / "again", port=0)
    return await restore_stream(options, tmp_path / "snapshot", state)


async def empty(_stage: BrokerHarness) -> None:
    """No frame was ever sent."""


async def purged(harness: BrokerHarness) -> None:
    """Everything was sent, and then dropped."""
    async with harness.connect(harness.member(ROOM)) as member:
        for _ in range(10):
            await member.publish(ROOM)
    await harness.broker.apply_retention(ROOM, None, 0)


async def with_gaps(harness: BrokerHarness) -> None:
    """Of two rooms, one was dropped."""
    async with harness.connect(harness.member(ROOM, OTHER_ROOM)) as member:
        for _ in range(10):
            await member.publish(ROOM)
            await member.publish(OTHER_ROOM, os.urandom(1000))
    await harness.broker.apply_retention(OTHER_ROOM, None, 0)


async def large(harness: BrokerHarness) -> None:
    """Many chunks."""
    async with harness.connect(harness.member(ROOM)) as member:
        await asyncio.gather(*(member.publish(ROOM, os.urandom(100_000)) for _ in range(100)))


@pytest.mark.parametrize("populate", [empty, purged, with_gaps, large])
async def test_round_trip(harness: BrokerHarness, tmp_path: Path, populate: Populate) -> None:
    await populate(harness)
    state = await harness.broker.messages.snapshot(tmp_path / "snapshot")
    await restore(tmp_path, state)
    broker = build_broker(BrokerOptions(tmp_path / "again", port=0), TablePolicy(), LogRecorder().logger)
    await broker.start()
    try:
        restored_state = await broker.messages.snapshot(tmp_path / "second")
    finally:
        await broker.stop()
    assert restored_state == state


async def test_frames_purged_during_export_may_be_missing(harness: BrokerHarness, tmp_path: Path) -> None:
    await large(harness)
    before = await harness.broker.messages.snapshot(tmp_path / "earlier")
    await harness.broker.apply_retention(ROOM, None, 5_000_000)
    state = await harness.broker.messages.snapshot(tmp_path / "snapshot")
    assert await restore(tmp_path, before) == state
    assert 0 < state.messages < before.messages


async def test_corrupt_snapshot_is_rejected(harness: BrokerHarness, tmp_path: Path) -> None:
    await large(harness)
    state = await harness.broker.messages.snapshot(tmp_path / "snapshot")
    altered = bytearray((tmp_path / "snapshot").read_bytes())
    altered[len(altered) // 2] ^= 1
    (tmp_path / "snapshot").write_bytes(altered)
    with pytest.raises(BackupInvalidError, match="cannot read the message snapshot"):
        await restore(tmp_path, state)


async def test_full_disk_is_a_storage_error(harness: BrokerHarness, tmp_path: Path) -> None:
    await large(harness)
    state = await harness.broker.messages.snapshot(tmp_path / "snapshot")
    original_limit = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (2**20, original_limit[1]))
    try:
        with pytest.raises(StorageUnavailableError, match="not enough disk space for the messages"):
            await restore(tmp_path, state)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, original_limit)


async def test_export_fails_when_broker_is_down(harness: BrokerHarness, tmp_path: Path) -> None:
    await harness.broker.stop()
    with pytest.raises(BrokerUnavailableError):
        await harness.broker.messages.snapshot(tmp_path / "snapshot")


async def test_export_fails_on_closed_connection(tmp_path: Path) -> None:
    async with temporary_nats(BrokerOptions(tmp_path, port=0), tmp_path / "run") as server:
        await server.conns.core.close()
        with pytest.raises(BrokerUnavailableError, match="export from nats-server was interrupted: try again"):
            await save(server.conns, tmp_path / "copy")


async def test_chunk_is_retried_until_subscriber_exists(tmp_path: Path) -> None:

    async def on_chunk(chunk: Msg) -> None:
        await chunk.respond(chunk.data + b" taken")

    async with temporary_nats(BrokerOptions(tmp_path, port=0), tmp_path / "run") as server:
        conns = server.conns
        sending = asyncio.create_task(send_chunk(conns, "chunks", b"one", 5.0))
        await asyncio.sleep(0.3)
        assert not sending.done()
        await conns.core.subscribe("chunks", cb=on_chunk)
        assert await sending == b"one taken"


async def test_cancellation_reaches_pending_request(tmp_path: Path) -> None:
    started, finished = asyncio.Event(), asyncio.Event()

    async def request() -> None:
        started.set()
        try:
            await asyncio.Event().wait()
        finally:
            finished.set()

    async with temporary_nats(BrokerOptions(tmp_path, port=0), tmp_path / "run") as server:
        waiting = asyncio.create_task(server.conns.unless_lost(request()))
        await started.wait()
        waiting.cancel()
        with pytest.raises(asyncio.CancelledError):
            await waiting
        assert finished.is_set()
