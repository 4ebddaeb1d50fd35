"""A change is confirmed once its record is stored, however long the deletion of the frames takes."""

import asyncio
from pathlib import Path

import pytest

from tests.support.bus import run_bus


async def test_retention_and_deletion_succeed_during_a_long_purge(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("unibus.server.services.records.membership.MAX_DELETION_WAIT", 0.1)
    async with run_bus(tmp_path / "data", users=["ada"]) as bus, bus.connect_as("ada") as ada:
        room = await ada.create_room("ops")
        for _ in range(3):
            await room.send(bytes(40_000))
        await room.send("a mistake")
        [mistake] = await room.history(limit=1)
        broker = bus.node.broker

        async with broker.supervisor.loss_detector.purging():
            await room.set_retention(max_age=None, max_bytes=2**16)
            await room.delete_message(mistake)
            assert (await broker.messages.state()).messages == 4

        async with asyncio.timeout(60):
            while (await broker.messages.state()).messages != 1:  # noqa: ASYNC110 - there is no event
                await asyncio.sleep(0.05)


async def test_node_stops_without_waiting_for_a_new_limits_purge(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A purge by sender can take a minute, and systemd kills a node that has not stopped after 30 seconds."""
    monkeypatch.setattr("unibus.server.services.records.membership.MAX_DELETION_WAIT", 0.1)
    was_awaited = asyncio.Event()

    async def purge_slowly(*_: object) -> bool:
        await asyncio.sleep(30)
        was_awaited.set()
        return False

    async with run_bus(tmp_path / "data", users=["ada"]) as bus, bus.connect_as("ada") as ada:
        room = await ada.create_room("ops")
        monkeypatch.setattr(bus.node.broker, "apply_retention", purge_slowly)
        await room.set_retention(max_age=None, max_bytes=2**16)
    assert not was_awaited.is_set()
