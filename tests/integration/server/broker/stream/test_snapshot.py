"""Exporting and restoring stream snapshots."""

import asyncio
import os
import resource
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
from nats.aio.msg import Msg

from tests.integration.server.broker.stage import OTHER_ROOM, Logbook, Stage, TablePolicy
from unibus.errors import BackupInvalidError, BrokerUnavailableError, StorageUnavailableError
from unibus.server.broker.broker import Broker
from unibus.server.broker.options import BrokerOptions
from unibus.server.broker.process.temporary import private_server, restore_stream
from unibus.server.broker.stream.snapshot import hand_over, save
from unibus.server.services.interfaces import StreamState

ROOM = "c" * 26
Shape = Callable[[Stage], Awaitable[None]]


async def restored(tmp_path: Path, state: StreamState) -> StreamState:
    """Restore the snapshot in `tmp_path` into a new data directory."""
    (tmp_path / "again").mkdir()
    options = BrokerOptions(tmp_path / "again", port=0)
    return await restore_stream(options, tmp_path / "snapshot", state)


async def nothing(_stage: Stage) -> None:
    """No frame was ever sent."""


async def purged(stage: Stage) -> None:
    """Everything was sent, and then dropped."""
    async with stage.connect(stage.member(ROOM)) as member:
        for _ in range(10):
            await member.publish(ROOM)
    await stage.plane.retain(ROOM, None, 0)


async def with_gaps(stage: Stage) -> None:
    """Of two rooms, one was dropped."""
    async with stage.connect(stage.member(ROOM, OTHER_ROOM)) as member:
        for _ in range(10):
            await member.publish(ROOM)
            await member.publish(OTHER_ROOM, os.urandom(1000))
    await stage.plane.retain(OTHER_ROOM, None, 0)


async def large(stage: Stage) -> None:
    """Many chunks."""
    async with stage.connect(stage.member(ROOM)) as member:
        await asyncio.gather(*(member.publish(ROOM, os.urandom(100_000)) for _ in range(100)))


@pytest.mark.parametrize("shape", [nothing, purged, with_gaps, large])
async def test_a_stream_comes_back_as_it_was(stage: Stage, tmp_path: Path, shape: Shape) -> None:
    await shape(stage)
    state = await stage.plane.messages.snapshot(tmp_path / "snapshot")
    await restored(tmp_path, state)
    plane = Broker(BrokerOptions(tmp_path / "again", port=0), TablePolicy(), Logbook().logger)
    await plane.start()
    try:
        again = await plane.messages.snapshot(tmp_path / "second")
    finally:
        await plane.stop()
    assert again == state


async def test_what_was_dropped_while_a_snapshot_was_taken_may_be_missing_in_it(stage: Stage, tmp_path: Path) -> None:
    await large(stage)
    before = await stage.plane.messages.snapshot(tmp_path / "earlier")
    await stage.plane.retain(ROOM, None, 5_000_000)
    state = await stage.plane.messages.snapshot(tmp_path / "snapshot")
    assert await restored(tmp_path, before) == state
    assert 0 < state.messages < before.messages


async def test_a_file_that_is_no_snapshot_is_refused(stage: Stage, tmp_path: Path) -> None:
    await large(stage)
    state = await stage.plane.messages.snapshot(tmp_path / "snapshot")
    altered = bytearray((tmp_path / "snapshot").read_bytes())
    altered[len(altered) // 2] ^= 1
    (tmp_path / "snapshot").write_bytes(altered)
    with pytest.raises(BackupInvalidError, match="cannot read the message snapshot"):
        await restored(tmp_path, state)


async def test_a_disk_that_does_not_take_the_messages_is_no_fault_of_the_file(stage: Stage, tmp_path: Path) -> None:
    await large(stage)
    state = await stage.plane.messages.snapshot(tmp_path / "snapshot")
    usual = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (2**20, usual[1]))
    try:
        with pytest.raises(StorageUnavailableError, match="not enough disk space for the messages"):
            await restored(tmp_path, state)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, usual)


async def test_a_bus_that_is_down_says_so(stage: Stage, tmp_path: Path) -> None:
    await stage.plane.stop()
    with pytest.raises(BrokerUnavailableError):
        await stage.plane.messages.snapshot(tmp_path / "snapshot")


async def test_a_connection_that_breaks_before_a_snapshot_begins_is_the_buss_trouble(tmp_path: Path) -> None:
    async with private_server(BrokerOptions(tmp_path, port=0), tmp_path / "run") as server:
        await server.links.core.close()
        with pytest.raises(BrokerUnavailableError, match="export from nats-server was interrupted: try again"):
            await save(server.links, tmp_path / "copy")


async def test_a_chunk_waits_for_who_is_about_to_take_it(tmp_path: Path) -> None:

    async def take(chunk: Msg) -> None:
        await chunk.respond(chunk.data + b" taken")

    async with private_server(BrokerOptions(tmp_path, port=0), tmp_path / "run") as server:
        links = server.links
        handing = asyncio.create_task(hand_over(links, "chunks", b"one", 5.0))
        await asyncio.sleep(0.3)
        assert not handing.done()
        await links.core.subscribe("chunks", cb=take)
        assert await handing == b"one taken"


async def test_who_stops_waiting_for_an_answer_leaves_no_question_behind(tmp_path: Path) -> None:
    asked, ended = asyncio.Event(), asyncio.Event()

    async def question() -> None:
        asked.set()
        try:
            await asyncio.Event().wait()
        finally:
            ended.set()

    async with private_server(BrokerOptions(tmp_path, port=0), tmp_path / "run") as server:
        waiting = asyncio.create_task(server.links.unless_lost(question()))
        await asked.wait()
        waiting.cancel()
        with pytest.raises(asyncio.CancelledError):
            await waiting
        assert ended.is_set()
