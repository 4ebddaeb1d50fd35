"""A durable reader of many rooms keeps the usual idle heartbeat in only one of them."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, aclosing
from pathlib import Path

import pytest

from tests.support.bus import RunningBus, run_bus
from unibus import Client, Message, Room
from unibus.client._reading.delivery import SLOW_IDLE_TIMEOUT
from unibus.client._reading.reader import RoomReader
from unibus.client._reading.validator import IDLE_GRACE_PERIOD
from unibus.model.subjects import SLOW_HEARTBEAT_INTERVAL, STREAM


@pytest.fixture
async def bus(tmp_path: Path) -> AsyncIterator[RunningBus]:
    async with run_bus(tmp_path / "data", users=["ada"]) as running:
        yield running


async def follow(stack: AsyncExitStack, room: Room, durable: str | None) -> AsyncIterator[Message]:
    """Return an iterator whose delivery is open."""
    await room.send("first")
    messages = await stack.enter_async_context(aclosing(room.messages("start", durable=durable)))
    assert (await anext(messages)).text == "first"
    return messages


async def list_consumers(bus: RunningBus) -> dict[str, dict]:
    """Return each consumer's configuration, by room id."""
    listing = await bus.node.broker.supervisor.running().conns.js.request(f"CONSUMER.LIST.{STREAM}", {})
    return {info["config"]["filter_subject"].split(".")[1]: info["config"] for info in listing["consumers"]}


async def create_rooms(client: Client, *names: str) -> list[Room]:
    return [await client.create_room(name) for name in names]


async def test_only_further_durable_readers_have_a_slow_heartbeat(bus: RunningBus, tmp_path: Path) -> None:
    async with bus.connect_as("ada", state=tmp_path / "state") as ada, AsyncExitStack() as stack:
        rooms = await create_rooms(ada, "first", "further", "plain", "short-lived")
        await rooms[-1].set_retention(max_age=60, max_bytes=None)
        for room in rooms:
            await follow(stack, room, None if room.name == "plain" else "archiver")
        consumers = await list_consumers(bus)
        seconds = {room.name: consumers[room.id]["idle_heartbeat"] / 1e9 for room in rooms}
    assert seconds == {"first": 2, "further": 30, "plain": 2, "short-lived": 2}


@pytest.mark.parametrize("cause", ["purge", "deletion"])
async def test_reader_is_told_that_its_slow_delivery_has_ended(bus: RunningBus, tmp_path: Path, cause: str) -> None:
    async with bus.connect_as("ada", state=tmp_path / "state") as ada, AsyncExitStack() as stack:
        first, further = await create_rooms(ada, "first", "further")
        await follow(stack, first, "archiver")
        messages = await follow(stack, further, "archiver")
        token = (await list_consumers(bus))[further.id]["name"]
        if cause == "purge":
            await bus.node.broker.supervisor.running().consumers.close_lagging(further.id, end=2**40)
        else:
            await bus.node.broker.supervisor.running().conns.js.request(f"CONSUMER.DELETE.{STREAM}.{token}")
        assert further.id not in await list_consumers(bus)
        await further.send("second")
        async with asyncio.timeout(SLOW_IDLE_TIMEOUT - 10):
            assert (await anext(messages)).text == "second"


async def test_removal_is_enforced_in_time_with_slow_heartbeats(
    bus: RunningBus, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The test stands in for nats-server's heartbeats, and lets 30 s pass before each."""
    async with bus.connect_as("ada", state=tmp_path / "state") as ada, AsyncExitStack() as stack:
        first, further = await create_rooms(ada, "first", "further")
        await follow(stack, first, "archiver")
        await follow(stack, further, "archiver")
        (reader,) = vars(further)["_session"].readers
        validator = vars(reader)["_validator"]
        record_idle = validator.record_idle
        began_enforcing = []  # one entry for each heartbeat
        monkeypatch.setattr(
            validator, "record_idle", lambda *arguments: began_enforcing.append(record_idle(*arguments))
        )
        await further.rotate()  # a new head, as after a removal
        for _ in range(int(IDLE_GRACE_PERIOD / SLOW_HEARTBEAT_INTERVAL)):
            RoomReader._record_idle(reader, SLOW_HEARTBEAT_INTERVAL - 0.1)  # noqa: SLF001 - spares five minutes
    # The first heartbeat notices the new head, and the shortened grace period of 230 s takes eight more.
    assert began_enforcing == [False] * 8 + [True, False]
