"""A node opens a user's deliveries one by one. Waiting in that queue is no outage."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from tests.support.builders import identity
from tests.support.bus import run_bus
from unibus import connect
from unibus.client._reading.delivery import IDLE_TIMEOUT
from unibus.server.broker.consumers import seek

READERS = 8


async def test_readers_wait_while_the_queue_moves(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    rewind_from = seek.rewind_from

    async def rewind_slowly(*arguments: Any) -> int:
        await asyncio.sleep(1.5 * IDLE_TIMEOUT / READERS)
        return await rewind_from(*arguments)

    async with (
        run_bus(tmp_path / "data", users=["ada"]) as bus,
        connect(bus.url, identity("ada"), timeout=IDLE_TIMEOUT) as client,
    ):
        room = await client.create_room("ops")
        await room.send("hello")
        monkeypatch.setattr(seek, "rewind_from", rewind_slowly)
        pages = await asyncio.gather(*(room.history() for _ in range(READERS)))
    assert [page[0].text for page in pages] == ["hello"] * READERS
