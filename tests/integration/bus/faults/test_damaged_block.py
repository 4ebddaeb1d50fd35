"""A bit flips in a stream's last block, which nats-server truncates at that place after the next crash."""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from tests.support.bus import RunningBus, run_bus
from tests.support.clients import tail
from tests.support.disk_damage import first_block, flip_bit
from tests.support.health_checks import get_health, wait_for_health
from tests.support.polling import eventually
from tests.support.restore import restore_backdated
from unibus import Position
from unibus.model.subjects import STREAM
from unibus.server.broker.scrub.scrubber import Scrubber
from unibus.server.broker.system_connections import SessionJetStream


@asynccontextmanager
async def damaged_bus(data_dir: Path, *flags: str, process: bool = True) -> AsyncIterator[RunningBus]:
    """Yield a stopped bus with the messages a to e, of which c is damaged."""
    async with run_bus(data_dir, *flags, process=process) as bus:
        await create_room(bus)
        await send(bus, "abcde")
        await bus.stop()
        flip_bit(first_block(data_dir, "messages"), occurrence=2)
        yield bus


async def create_room(bus: RunningBus) -> None:
    await eventually((bus.data_dir / "bootstrap-token").exists)
    await bus.bootstrap()
    async with bus.connect_as("ada") as ada:
        await ada.create_room("ops")


async def start_and_find_damage(bus: RunningBus) -> None:
    await bus.start()
    await wait_for_health(bus.daemon, lambda health: "is damaged" in str(health["reasons"]))


async def restart_without_index(bus: RunningBus) -> None:
    """Make nats-server recover as after a crash, for a node that runs in this process and cannot be killed."""
    await bus.stop()
    first_block(bus.data_dir, "messages").with_name("index.db").unlink()
    await bus.start()


async def send(bus: RunningBus, letters: str) -> list[Position]:
    async with bus.connect_as("ada") as ada:
        room = await ada.room("ops")
        return [await room.send(letter) for letter in letters]


async def read(bus: RunningBus, since: Position | None = None) -> str:
    async with bus.connect_as("ada") as ada:
        room = await ada.room("ops")
        return "".join([message.text async for message in room.messages(since or "start", follow=False)])


@pytest.fixture
def slow_scrubber(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep the scrubber from finding anything, as in a large store's first hour."""
    monkeypatch.setattr(Scrubber, "run", lambda *_: asyncio.Event().wait())


@pytest.mark.parametrize("store", ["sqlite", "kv"])
async def test_new_messages_survive_a_crash(data_dir: Path, store: str) -> None:
    async with damaged_bus(data_dir, f"--store={store}") as bus:
        await start_and_find_damage(bus)
        positions = await send(bus, "vw")
        await bus.stop()
        await start_and_find_damage(bus)
        await send(bus, "xy")
        assert await read(bus) == "abdevwxy"
        assert "messages are lost" not in str(await get_health(bus.daemon))

        await bus.kill()
        await bus.start()
        await send(bus, "z")
        assert await read(bus) == "abvwxyz"
        assert await read(bus, positions[0]) == "wxyz"
        assert "messages are lost" in str(await get_health(bus.daemon))


async def test_loss_is_reported_after_a_crash_right_after_the_padding(data_dir: Path) -> None:
    async with damaged_bus(data_dir) as bus:
        await start_and_find_damage(bus)
        await bus.kill()
        await bus.start()
        assert "messages are lost" in str(await get_health(bus.daemon))


@pytest.mark.parametrize("pieces", [1, 32])
async def test_loss_is_reported_after_a_crash_during_the_padding(
    data_dir: Path, monkeypatch: pytest.MonkeyPatch, pieces: int
) -> None:
    purge = SessionJetStream.purge
    purged = []

    async def purge_and_hang(self: SessionJetStream, stream: str, subject: str) -> None:
        await purge(self, stream, subject)
        purged.append(subject)
        if len(purged) == pieces:
            await asyncio.Event().wait()

    async with damaged_bus(data_dir, process=False) as bus:
        with monkeypatch.context() as patch:
            patch.setattr(SessionJetStream, "purge", purge_and_hang)
            await bus.start()
            await eventually(lambda: len(purged) == pieces)
        await restart_without_index(bus)
        assert await read(bus) == "ab"
        assert "messages are lost" in str((await bus.node.health.report()).reasons)


async def test_new_blobs_survive_a_crash(data_dir: Path, tmp_path: Path) -> None:
    source = tmp_path / "source"
    source.write_bytes(os.urandom(5000))
    async with run_bus(data_dir, "--store=kv", process=True) as bus:
        await create_room(bus)
        async with bus.connect_as("ada") as ada:
            await (await ada.room("ops")).put_blob(source, "old")
        await bus.stop()
        flip_bit(first_block(data_dir, "blobs"), after=b"blobs.C.")
        await start_and_find_damage(bus)
        async with bus.connect_as("ada") as ada:
            blob = await (await ada.room("ops")).put_blob(source, "new")
        await bus.kill()
        await bus.start()
        async with bus.connect_as("ada") as ada:
            await (await ada.room("ops")).get_blob(blob, tmp_path / "copy")
    assert (tmp_path / "copy").read_bytes() == source.read_bytes()


async def test_a_backup_saves_the_messages_behind_the_damage(data_dir: Path, tmp_path: Path) -> None:
    async with damaged_bus(data_dir) as bus:
        await start_and_find_damage(bus)
        await send(bus, "x")
        async with bus.connect_as("ada") as ada:
            await ada.admin.backup(tmp_path / "backup", allow_message_loss=True)
    await restore_backdated(tmp_path / "backup", tmp_path / "restored")
    async with run_bus(tmp_path / "restored") as bus:
        await restart_without_index(bus)
        assert await read(bus) == "abdex"


@pytest.mark.usefixtures("slow_scrubber")
async def test_a_verification_protects_new_messages_too(data_dir: Path) -> None:
    async with damaged_bus(data_dir, process=False) as bus:
        await bus.start()
        async with bus.connect_as("ada") as ada, tail(await ada.room("ops")) as follower:
            assert not (await ada.admin.verify_storage()).ok
            await send(bus, "xy")
            assert await follower.wait_for(6) == list("abdexy")
        await restart_without_index(bus)
        assert await read(bus) == "abxy"


@pytest.mark.usefixtures("slow_scrubber")
async def test_padding_during_a_backup_does_not_hide_the_damage(data_dir: Path, tmp_path: Path) -> None:
    async with damaged_bus(data_dir, process=False) as bus:
        await bus.start()
        broker = bus.node.broker
        state = await broker.messages.snapshot(tmp_path / "snapshot")
        await broker.supervisor.running().scrubber.contain_message_damage()
        problem = await broker.messages.check_snapshot(tmp_path / "snapshot", state, lambda *_: None)
        assert problem == "1 of 5 stored frames cannot be read"


async def test_a_full_store_is_reported_and_padded_once_it_has_space(data_dir: Path) -> None:
    async with damaged_bus(data_dir, process=False) as bus:
        await bus.start()
        session = bus.node.broker.supervisor.running()
        config = await session.conns.js.stream_config(STREAM)
        assert config is not None
        await session.conns.js.update_stream({**config, "max_bytes": 100_000})
        await session.scrubber.contain_message_damage()
        await eventually(lambda: "a crash could lose new messages" in str(session.scrubber.problems))

        await session.conns.js.update_stream({**config, "max_bytes": 1_000_000})
        await eventually(lambda: "a crash could lose" not in str(session.scrubber.problems))
        await send(bus, "x")
        await restart_without_index(bus)
        assert await read(bus) == "abx"
