"""A power cut leaves zeros at the end of a block, while nats-server's saved index still describes an empty stream."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from tests.support.bus import RunningBus, run_bus
from tests.support.disk_damage import extend_last_blocks
from tests.support.health_checks import get_health
from tests.support.migration import export
from tests.support.polling import eventually

REPAIR = "repairing the store after a power cut"


@asynccontextmanager
async def run_new_bus(data_dir: Path, *flags: str) -> AsyncIterator[RunningBus]:
    """Yield a bus with the room `ops`, whose saved indexes are empty."""
    async with run_bus(data_dir, *flags, process=True) as bus:
        await bus.stop()  # saves the indexes, which otherwise takes two minutes
        await bus.start()
        await eventually((data_dir / "bootstrap-token").exists)
        await bus.bootstrap()
        async with bus.connect_as("ada") as ada:
            await ada.create_room("ops")
        yield bus


async def send(bus: RunningBus, numbers: range) -> None:
    async with bus.connect_as("ada") as ada:
        room = await ada.room("ops")
        for number in numbers:
            await room.send(str(number))


async def read_numbers(bus: RunningBus) -> list[int]:
    async with bus.connect_as("ada") as ada:
        room = await ada.room("ops")
        return [int(message.text) async for message in room.messages("start", follow=False)]


def list_repaired(bus: RunningBus) -> list[str]:
    """Return the names of the streams that the latest start has repaired."""
    return sorted(Path(str(entry["removed"])).parents[1].name for entry in bus.daemon.log if entry["event"] == REPAIR)


@pytest.mark.parametrize(
    ("store", "sent_before"),
    [("sqlite", 25), ("sqlite", 0), ("kv", 25)],
    ids=["after messages", "in the first message", "with records in KV"],
)
async def test_no_acknowledged_message_is_lost(tmp_path: Path, store: str, sent_before: int) -> None:
    async with run_new_bus(tmp_path / "data", f"--store={store}") as bus:
        await send(bus, range(sent_before))
        await bus.kill()
        extend_last_blocks(bus.data_dir)

        await bus.start()
        await send(bus, range(sent_before, sent_before + 20))
        repaired = list_repaired(bus)
        await bus.kill()

        await bus.start()
        assert await read_numbers(bus) == list(range(sent_before + 20))
        assert (await get_health(bus.daemon))["reasons"] == []
        assert "ROOMS" in repaired


async def test_other_starts_keep_the_index(tmp_path: Path) -> None:
    """Without its index, nats-server reads the whole store."""
    async with run_new_bus(tmp_path / "data") as bus:
        assert list_repaired(bus) == []  # the index and the block were both empty
        await send(bus, range(5))
        await bus.stop()
        await bus.start()
        assert await read_numbers(bus) == list(range(5))
        assert list_repaired(bus) == []

        await bus.kill()
        extend_last_blocks(bus.data_dir)  # nats-server notices these zeros, because the index has another checksum
        await bus.start()
        await send(bus, range(5, 10))
        assert list_repaired(bus) == []
        await bus.kill()
        await bus.start()
        assert await read_numbers(bus) == list(range(10))


async def test_export_includes_the_messages(tmp_path: Path) -> None:
    async with run_new_bus(tmp_path / "data") as bus:
        await send(bus, range(5))
    extend_last_blocks(bus.data_dir)
    result = await export(bus.data_dir, tmp_path / "export")
    assert result.status == 0, result
    assert result.json[0]["messages"] == 5
    assert REPAIR in result.err
