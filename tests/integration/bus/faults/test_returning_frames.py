"""Expired messages stay gone after a crash, and what a node remembers for that never hides a new message."""

import shutil
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support.bus import RunningBus, run_bus
from tests.support.health_checks import is_healthy, wait_for_health
from tests.support.migration import export
from tests.support.processes import kill_nats_server
from tests.support.restore import restore_backdated
from tests.support.returning_frames import KEPT, expire_behind_a_deletion, read_reports
from unibus.server.broker.stream.loss import CHECKPOINT_FILE

STORED_FRAMES = len(KEPT) + 1


@pytest.fixture
async def killed(tmp_path: Path) -> AsyncIterator[RunningBus]:
    async with run_bus(tmp_path / "data", users=["ada"], process=True) as bus:
        async with bus.connect_as("ada") as ada:
            await expire_behind_a_deletion(ada)
        kill_nats_server(bus.data_dir)
        await bus.kill()
        yield bus
    shutil.rmtree(tmp_path / "data")


async def test_no_reader_or_backup_gets_an_expired_message_after_a_crash(killed, tmp_path):
    async with run_bus(killed.data_dir) as bus, bus.connect_as("ada") as ada:
        room = await ada.room("reports")
        assert await read_reports(ada) == KEPT
        assert [message.text for message in await room.history()] == KEPT
        await ada.admin.backup(tmp_path / "backup")
        assert (await bus.node.broker.messages.state()).messages == STORED_FRAMES
        assert bus.node.broker.status().data_loss is None
    await restore_backdated(tmp_path / "backup", tmp_path / "restored")
    async with run_bus(tmp_path / "restored", process=True) as restored:
        await wait_for_health(restored.daemon, is_healthy)
        async with restored.connect_as("ada") as ada:
            assert await read_reports(ada) == KEPT


async def test_migration_after_a_crash_leaves_out_expired_messages(killed, tmp_path):
    assert (await export(killed.data_dir, tmp_path / "export")).json[0]["messages"] == STORED_FRAMES


@pytest.mark.parametrize("keeps_checkpoint", [True, False], ids=["loss noticed", "loss unnoticed"])
@pytest.mark.parametrize("has_older_store", [True, False], ids=["rolled back", "lost"])
async def test_new_messages_that_reuse_purged_sequences_are_delivered(tmp_path, keeps_checkpoint, has_older_store):
    store = tmp_path / "data/nats/jetstream"
    async with run_bus(tmp_path / "data", users=["ada"]) as bus:
        async with bus.connect_as("ada") as ada:
            await (await ada.create_room("chat")).send("early")
            room_id = (await ada.create_room("reports")).id
        await bus.stop()
        shutil.copytree(store, tmp_path / "older")

        await bus.start()
        await send(bus, ["old"] * 4)
        await bus.node.broker.apply_retention(room_id, None, 1)
        await bus.stop()
        shutil.rmtree(store)
        if has_older_store:
            shutil.copytree(tmp_path / "older", store)
        else:
            store.mkdir()
        if not keeps_checkpoint:
            (bus.data_dir / CHECKPOINT_FILE).unlink()

        await bus.start()
        texts = [f"new {number}" for number in range(6)]
        await send(bus, texts)
        for _ in range(2):  # after the restart, the stream reaches beyond the old purge again
            await bus.node.broker.finish_purges()
            async with bus.connect_as("ada") as ada:
                assert await read_reports(ada) == texts
            await bus.stop()
            await bus.start()


async def test_copy_from_before_a_purge_brings_the_messages_back(tmp_path):
    texts = [f"report {number}" for number in range(10)]
    async with run_bus(tmp_path / "data", users=["ada"]) as bus:
        async with bus.connect_as("ada") as ada:
            room_id = (await ada.create_room("reports")).id
        await send(bus, texts)
        await bus.stop()
        shutil.copytree(bus.data_dir, tmp_path / "yesterday")

        await bus.start()
        await bus.node.broker.apply_retention(room_id, None, 1)
        await bus.stop()
        shutil.copytree(tmp_path / "yesterday", bus.data_dir, dirs_exist_ok=True)

        await bus.start()
        await bus.node.broker.finish_purges()
        async with bus.connect_as("ada") as ada:
            assert await read_reports(ada) == texts


async def send(bus, texts):
    async with bus.connect_as("ada") as ada:
        room = await ada.room("reports")
        for text in texts:
            await room.send(text)
