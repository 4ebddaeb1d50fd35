"""After a restore or a truncated store, a saved position hides no later message, and the reader is told of the gap."""

import asyncio
import os
import shutil
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support.builders import identity
from tests.support.bus import RunningBus, run_bus
from tests.support.cli import CliUser
from tests.support.clients import tail
from unibus import Position, RejectedFrame, Room
from unibus._errors import BrokerUnavailableError, DataDamagedError
from unibus.client._config.identity_file import save_identity
from unibus.crypto.httpsig import MAX_CLOCK_SKEW
from unibus.errors import BusRestoredError, FrameMissingError
from unibus.server.backup.restore import restore


async def start(bus: RunningBus) -> None:
    await bus.start()
    await asyncio.sleep(max(0, bus.node.state.cache.restore_cutoff + 1 - time.time()))


async def restore_and_start(bus: RunningBus, backup: Path) -> None:
    """Restore with a backdated clock to skip the cooldown."""
    await bus.stop()
    shutil.rmtree(bus.data_dir)
    await restore(
        backup, bus.data_dir, nats_server=None, clock=lambda: time.time() - MAX_CLOCK_SKEW + 1, progress=print
    )
    await start(bus)


def truncate(bus: RunningBus) -> None:
    (block,) = bus.data_dir.rglob("ROOMS/msgs/1.blk")
    os.truncate(block, block.stat().st_size // 2 + 9)
    block.with_name("index.db").unlink(missing_ok=True)


@pytest.fixture
async def bus(data_dir: Path) -> AsyncIterator[RunningBus]:
    async with run_bus(data_dir, users=["ada"]) as bus:
        yield bus


async def send(room: Room, letters: str) -> list[Position]:
    return [await room.send(letter) for letter in letters]


async def read(room: Room, since: Position) -> tuple[str, int]:
    """Return the letters after `since`, and the number of data losses that were reported."""
    reports: list[RejectedFrame] = []
    letters = [message.text async for message in room.messages(since, follow=False, on_rejected=reports.append)]
    assert all(isinstance(report.error, FrameMissingError) for report in reports)
    return "".join(letters), sum(report.sender_id is None for report in reports)


async def test_readers_continue_after_a_restore(bus: RunningBus, tmp_path: Path) -> None:
    async with bus.connect_as("ada") as ada, tail(room := await ada.create_room("ops")) as follower:
        old = await send(room, "ab")
        await ada.admin.backup(tmp_path / "backup")
        old += await send(room, "cd")
        await follower.wait_for(4)
        await restore_and_start(bus, tmp_path / "backup")
        new = await send(room, "xyz")
        assert await follower.wait_for(7) == list("abcdxyz")
        assert follower.positions == old + new == sorted(old + new)
        assert [type(report.error) for report in follower.rejected] == [BusRestoredError]
        assert [await read(room, since) for since in old] == [("bxyz", 1), *[("xyz", 1)] * 3]
        assert await read(room, new[0]) == ("yz", 0)
    cli = CliUser(tmp_path / "home", bus.url)
    save_identity(identity("ada"), cli.identity)
    result = await asyncio.to_thread(cli.run, "--json", "tail", "ops", "--since", "4.0", "--no-follow")
    assert [line["position"] for line in result.json] == [str(position) for position in new]
    assert "restored from a backup" in result.err


async def test_positions_survive_repeated_restores(bus: RunningBus, tmp_path: Path) -> None:
    async with bus.connect_as("ada") as ada:
        room = await ada.create_room("ops")
        await ada.admin.backup(tmp_path / "empty")
        await restore_and_start(bus, tmp_path / "empty")
        lost = await send(room, "ab")
        await restore_and_start(bus, tmp_path / "empty")
        surviving = await send(room, "cd")
        assert await read(room, lost[-1]) == ("cd", 1)
        await ada.admin.backup(tmp_path / "second")
        await restore_and_start(bus, tmp_path / "second")
        await send(room, "e")
        assert await read(room, surviving[0]) == ("de", 1)


async def test_readers_continue_after_a_truncated_store(bus: RunningBus, tmp_path: Path) -> None:
    async with bus.connect_as("ada") as ada:
        room = await ada.create_room("ops")
        old = await send(room, "abcd")
        await bus.stop()
        truncate(bus)
        await start(bus)
        new = await send(room, "xyz")
        await bus.stop()
        await start(bus)
        assert await read(room, old[-1]) == ("xyz", 1)
        assert await read(room, new[0]) == ("yz", 0)
        with pytest.raises(DataDamagedError, match="messages are lost"):
            await ada.admin.backup(tmp_path / "backup")


@pytest.mark.slow
async def test_a_store_is_truncated_while_in_use(bus: RunningBus, tmp_path: Path) -> None:
    async with bus.connect_as("ada") as ada, tail(room := await ada.create_room("ops")) as follower:
        old = await send(room, "abcd")
        await follower.wait_for(4)
        await asyncio.sleep(22)  # nats-server caches a block for up to twice 10 s
        truncate(bus)
        with pytest.raises((DataDamagedError, BrokerUnavailableError)):
            await ada.admin.backup(tmp_path / "backup")
        await send(room, "xyz")
        assert await follower.wait_for(7) == list("abcdxyz")
        assert await read(room, old[-1]) == ("xyz", 1)


async def test_new_reader_is_told_once_of_a_loss_that_the_node_reports(bus):
    async with bus.connect_as("ada") as ada:
        await send(await ada.create_room("ops"), "abcd")
    await bus.stop()
    truncate(bus)
    await bus.start()
    async with bus.connect_as("ada") as ada, tail(room := await ada.room("ops")) as follower:
        await follower.wait_for(2)
        await bus.stop()
        await bus.start()
        new = await send(room, "xy")
        assert await follower.wait_for(4) == list("abxy")
        assert [report.sender_id for report in follower.rejected] == [None]
        assert await read(room, "start") == ("abxy", 1)
        assert await read(room, new[0]) == ("y", 0)
