"""A loss of the whole bus reaches every read, but floods neither a client's log nor the runs of a durable reader."""

import pytest

from tests.support.builders import identity
from tests.support.bus import run_bus
from unibus import connect
from unibus.errors import BusRestoredError
from unibus.server.broker.stream.loss import CHECKPOINT_FILE, StreamCheckpoint


@pytest.fixture
async def bus(tmp_path):
    async with run_bus(tmp_path / "data", users=["ada"]) as bus:
        async with bus.connect_as("ada") as ada:
            for name in ("quiet", "busy"):
                await (await ada.create_room(name)).send("before")
        yield bus


async def lose_frames(bus):
    await bus.stop()
    (bus.data_dir / CHECKPOINT_FILE).write_text(StreamCheckpoint(last=42).model_dump_json())
    await bus.start()


async def read(room, since="start", **options):
    return [message async for message in room.messages(since, follow=False, **options)]


async def test_loss_is_logged_once_for_each_client_and_room(bus, caplog):
    await lose_frames(bus)
    for _ in range(2):
        caplog.clear()
        reports = []
        async with bus.connect_as("ada") as ada:
            for name in ("quiet", "busy") * 2:
                room = await ada.room(name)
                (message,) = await read(room, on_rejected=reports.append)
                await read(room)
                await read(room, message)
                await read(room, on_rejected=reports.append)
        assert len(reports) == 8
        assert caplog.text.count("frames may be missing") == 2
        assert caplog.text.count("frames are missing") == 2


async def test_durable_reader_of_a_quiet_room_is_told_of_each_loss_once(bus, tmp_path):
    async def run():
        reports = []
        async with connect(bus.url, identity("ada"), state=tmp_path / "state") as ada:
            await read(await ada.room("quiet"), durable="archiver", on_rejected=reports.append)
        return [type(report.error) for report in reports]

    assert await run() == []
    for _ in range(2):
        await lose_frames(bus)
        assert await run() == [BusRestoredError]
        assert await run() == []
