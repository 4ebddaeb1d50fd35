"""A room's owner limits the size or the age of its history. The node then deletes the oldest messages."""

import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support.bus import run_bus
from tests.support.polling import eventually
from unibus import Client, Room
from unibus.server.broker.retention.enforcer import RetentionEnforcer

HOUR = 3600


@pytest.fixture
async def ada(tmp_path: Path) -> AsyncIterator[Client]:
    """The admin of a node in this process, whose clock a story can set."""
    async with run_bus(tmp_path / "data", users=["ada"]) as bus, bus.connect_as("ada") as ada:
        yield ada


async def test_size_limit_keeps_the_newest_messages_and_spares_other_rooms(ada: Client) -> None:
    contracts = await ada.create_room("contracts")
    await contracts.send("signed")
    camera = await ada.create_room("camera")
    for day in ("monday", "tuesday", "wednesday", "thursday"):
        await camera.send(day.ljust(30_000))

    await camera.set_retention(max_age=None, max_bytes=70_000)

    await wait_for_history(camera, ["wednesday", "thursday"])
    assert [message.text for message in await contracts.history()] == ["signed"]


async def test_age_limit_deletes_only_older_messages(ada: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    chat = await ada.create_room("chat")
    await chat.send("old")
    an_hour_later = time.time() + HOUR
    await chat.send("new")
    set_retention_clock(monkeypatch, an_hour_later)

    await chat.set_retention(max_age=HOUR, max_bytes=None)

    await wait_for_history(chat, ["new"])


async def wait_for_history(room: Room, expected: list[str]) -> None:
    """Wait until the room has exactly the expected texts, without their padding."""
    texts: list[str] = []

    async def matches() -> bool:
        texts[:] = [message.text.strip() for message in await room.history()]
        return texts == expected

    await eventually(matches, lambda: texts)


def set_retention_clock(monkeypatch: pytest.MonkeyPatch, now: float) -> None:
    """Make the node apply age limits as if it were the Unix time `now`. Readers keep the real time."""
    apply = RetentionEnforcer.apply

    async def apply_at(
        self: RetentionEnforcer, room: str, max_age: int | None, max_bytes: int | None, _: float
    ) -> bool:
        return await apply(self, room, max_age, max_bytes, now)

    monkeypatch.setattr(RetentionEnforcer, "apply", apply_at)
