"""Messages are delivered once and in order under load, across nats-server crashes and membership changes."""

import asyncio
from collections.abc import Sequence
from contextlib import AsyncExitStack
from itertools import chain

import pytest

from tests.support.bus import RunningBus
from tests.support.clients import BusEndpoint, Tail, tail
from tests.support.daemon import Daemon
from tests.support.load import MAX_IN_FLIGHT
from tests.support.processes import kill_nats_server
from unibus import Message, Room
from unibus.client._sending.batching import PublishFuture
from unibus.client.messages import Position
from unibus.model.bodies import History

pytestmark = pytest.mark.deadlines("real")

KILLS, KILL_INTERVAL = 10, 2.0  # seconds
SEND_INTERVAL = 0.001  # seconds between two messages of one writer
USERS = ("ada", "bob", "cyd")
MessageLog = list[tuple[Position, str]]


async def write(room: Room, name: str, stop: asyncio.Event) -> MessageLog:
    """Send numbered messages until `stop` is set, and return their positions and texts."""
    futures: list[tuple[PublishFuture, str]] = []
    written: MessageLog = []
    while not stop.is_set():
        text = f"{name} {len(futures)}"
        futures.append((room.send_nowait(text), text))
        if len(futures) - len(written) > MAX_IN_FLIGHT:
            future, earlier_text = futures[len(written)]
            written.append((await future, earlier_text))
        await asyncio.sleep(SEND_INTERVAL)
    return written + [(await future, text) for future, text in futures[len(written) :]]


def to_log(messages: list[Message]) -> MessageLog:
    return [(message.position, message.text) for message in messages]


async def read_log(reader: Tail, count: int) -> MessageLog:
    await reader.wait_for(count)
    return to_log(reader.messages)


async def kill_repeatedly(daemon: Daemon, kills: int) -> None:
    for count in range(1, kills + 1):
        kill_nats_server(daemon.data_dir)
        await daemon.wait_for_log("nats-server restarted", count)
        await asyncio.sleep(KILL_INTERVAL)


async def assert_messages_survive(daemon: Daemon, kills: int) -> None:
    endpoint, stop = BusEndpoint(daemon.url, daemon.data_dir), asyncio.Event()
    await endpoint.bootstrap(*USERS[1:])
    async with asyncio.timeout(kills * 15 + 60), AsyncExitStack() as stack:
        enter = stack.enter_async_context
        clients = [await enter(endpoint.connect_as(name)) for name in USERS]
        room = await clients[0].create_room("ops")
        for name in USERS[1:]:
            await room.add(name)
        rooms = [await client.room("ops") for client in clients]
        readers = [await enter(tail(user_room)) for user_room in rooms]
        writers = [
            asyncio.create_task(write(user_room, name, stop)) for user_room, name in zip(rooms, USERS, strict=True)
        ]
        await readers[0].wait_for(100)
        await kill_repeatedly(daemon, kills)
        stop.set()
        written = [await task for task in writers]
        expected = sorted(chain.from_iterable(written))
        for reader in [*readers, await enter(tail(rooms[0]))]:
            assert await read_log(reader, len(expected)) == expected
            assert reader.rejected == []
        for writer_log in written:
            assert writer_log == sorted(writer_log), "each writer's messages must stay in order"
    assert len(expected) > 100 * kills
    outages = [entry for entry in daemon.log if entry["event"] == "nats-server is down"]
    assert [entry["reason"] for entry in outages] == ["nats-server was killed by signal 9"] * kills


async def test_messages_survive_two_kills(node: RunningBus) -> None:
    await assert_messages_survive(await node.launch(), 2)


@pytest.mark.faults
@pytest.mark.timeout(240)
async def test_messages_survive_ten_kills(node: RunningBus) -> None:
    await assert_messages_survive(await node.launch(), KILLS)


@pytest.mark.parametrize("history", ["shared", "since-join"])
async def test_member_added_under_load_sees_no_gaps_or_duplicates(node: RunningBus, history: History) -> None:
    await node.launch()
    stop = asyncio.Event()
    await node.bootstrap("bob", "cyd")
    async with (
        asyncio.timeout(60),
        node.connect_as("ada") as ada,
        node.connect_as("bob") as bob,
        node.connect_as("cyd") as cyd,
    ):
        room = await ada.create_room("ops", history)
        await room.add("bob")
        bob_room = await bob.room("ops")
        writers = [asyncio.create_task(write(room, "ada", stop)), asyncio.create_task(write(bob_room, "bob", stop))]
        async with tail(room) as ada_reader:
            await ada_reader.wait_for(200)
            await room.add("cyd", "reader")
            count_at_join = len(ada_reader.messages)
            async with tail(await cyd.room("ops")) as cyd_reader:
                await ada_reader.wait_for(count_at_join + 500)
                stop.set()
                written = [await task for task in writers]
                assert await read_log(ada_reader, sum(map(len, written))) == sorted(chain.from_iterable(written))
                received = await read_to_the_end(cyd_reader, written)
                assert cyd_reader.rejected == []
        assert received == sorted(received)
        for writer_log in written:
            part = [entry for entry in received if entry in writer_log]
            # Each writer switches keys when it learns of the new epoch. The new member cannot read earlier frames.
            assert part == (writer_log if history == "shared" else writer_log[-len(part) :])
        assert history == "shared" or 0 < sum(map(len, written)) - len(received) <= count_at_join + MAX_IN_FLIGHT * 2


async def read_to_the_end(reader: Tail, written: Sequence[MessageLog]) -> MessageLog:
    """Read until the last message of every writer has arrived."""
    while not {writer_log[-1] for writer_log in written} <= set(received := to_log(reader.messages)):
        await reader.wait_for(len(received) + 1)
    return received
