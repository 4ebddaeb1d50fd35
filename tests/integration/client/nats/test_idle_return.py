"""After a restart of a large bus's node, idle clients let the others reconnect first."""

import asyncio
import random

import pytest

from tests.support.bus import run_bus
from tests.support.polling import eventually
from unibus.client._nats import manager
from unibus.errors import NotFoundError


@pytest.fixture
async def bus(tmp_path, monkeypatch):
    """A bus whose two users count as thousands, and whose idle clients draw the longest delay."""
    monkeypatch.setattr(manager, "IDLE_RECONNECT_RATE", 0.01)
    monkeypatch.setattr(random, "uniform", max)
    async with run_bus(tmp_path / "bus", users=["ada", "bob"]) as bus:
        yield bus


def is_connected(client):
    return client._context.connections.acquire_nowait(None) is not None  # noqa: SLF001 - any call would connect


async def test_reader_returns_first_and_a_send_ends_the_senders_wait(bus):
    async with bus.connect_as("ada") as ada, bus.connect_as("bob") as bob, asyncio.timeout(40):
        room = await ada.create_room("reports")
        await room.add("bob")
        sender = await bob.room("reports")
        await sender.send("before")
        messages = room.messages("start")
        assert (await anext(messages)).text == "before"
        reading = asyncio.ensure_future(anext(messages))

        await bus.stop()
        await eventually(lambda: not is_connected(ada))
        await bus.start()
        await eventually(lambda: is_connected(ada))
        assert not is_connected(bob)

        await sender.send("after")
        assert (await reading).text == "after"
        await messages.aclose()


async def test_sender_that_is_still_away_learns_of_its_removal_before_it_sends(bus):
    async with bus.connect_as("ada") as ada, bus.connect_as("bob") as bob, asyncio.timeout(40):
        room = await ada.create_room("reports")
        await room.add("bob")
        sender = await bob.room("reports")
        await sender.send("before")

        await bus.stop()
        await bus.start()
        await room.remove("bob")
        await room.send("without bob")
        assert not is_connected(bob)

        with pytest.raises(NotFoundError):
            await sender.send("after")
