"""A connected client signs nothing with a clock that has become wrong."""

import asyncio
import time
from types import SimpleNamespace

import pytest

from tests.support.clocks import SteppedClock
from unibus import connect, sync
from unibus.client._http import session
from unibus.errors import UnavailableError
from unibus.testing import TemporaryBus

pytestmark = pytest.mark.changes_bus


@pytest.mark.parametrize("step", [-7200, 7200])
async def test_send_fails_or_waits_after_a_step(
    bus: TemporaryBus, room: sync.Room, handle: str, monkeypatch: pytest.MonkeyPatch, step: int
) -> None:
    room.set_retention(max_age=3600, max_bytes=None)
    clock = SteppedClock(monkeypatch)
    async with connect(profile=bus.profile(handle), send_timeout=3) as client:
        target = await client.room(room.id)
        await target.send("before")
        await target.signal("before")
        clock.offset = step
        with pytest.raises(UnavailableError, match="clock"):
            await target.signal("refused")
        with pytest.raises(UnavailableError, match="clock"):
            await target.send("refused")
    clock.offset = 0
    async with connect(profile=bus.profile(handle)) as client:
        target = await client.room(room.id)
        await target.send("connected")
        clock.offset = step
        sending = asyncio.create_task(target.send("delayed"))
        await asyncio.wait([sending], timeout=0.3)
        clock.offset = 0
        await sending
    assert [message.text for message in room.history()] == ["before", "connected", "delayed"]


async def test_send_continues_after_a_suspend(
    bus: TemporaryBus, room: sync.Room, handle: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with connect(profile=bus.profile(handle)) as client:
        target = await client.room(room.id)
        await target.send("before")
        # The monotonic clock stood still for two hours, and the wall clock is right.
        monkeypatch.setattr(session, "time", SimpleNamespace(monotonic=lambda: time.monotonic() - 7200))
        await target.send("after")
    assert [message.text for message in room.history()] == ["before", "after"]
