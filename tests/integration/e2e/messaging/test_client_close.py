"""Closing a client stops its pending operations with a clear error and leaks no tasks."""

import asyncio
import io
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from tests.support.internals import context_of
from tests.support.node_options import StartDaemon
from tests.support.people import Place
from tests.support.proxies import Proxy, State
from unibus import Client, Room
from unibus.errors import BrokerUnavailableError, UnreachableError

Doing = Callable[[Client, Room], Awaitable[object]]


async def read(_: Client, room: Room) -> None:
    async for _message in room.messages():
        pass


async def hear(_: Client, room: Room) -> None:
    async for _signal in room.signals():
        pass


async def be_asked(_: Client, room: Room) -> None:
    async for _question in room.requests():
        pass


DOINGS: dict[str, Doing] = {
    "messages": read,
    "signals": hear,
    "requests": be_asked,
    "listen": lambda _, room: room.listen(),
    "send": lambda _, room: room.send("x"),
    "signal": lambda _, room: room.signal("x"),
    "request": lambda _, room: room.request("bob", "x", timeout=60.0),
    "create_room": lambda bus, _: bus.create_room("another"),
    "rooms": lambda bus, _: bus.rooms(),
}


@pytest.mark.parametrize("used", [False, True], ids=["unused", "used"])
async def test_what_begins_after_the_end_fails_at_once_and_leaves_nothing(
    start_daemon: StartDaemon, data_dir: Path, *, used: bool
) -> None:
    place = Place((await start_daemon()).url, data_dir)
    await place.found("bob")
    async with place.enter("ada") as bus:
        room = await bus.create_room("ops")
        await room.add("bob")
        if used:
            await room.send("before")
    before = asyncio.all_tasks()
    for name, do in DOINGS.items():
        async with asyncio.timeout(30):
            with pytest.raises((BrokerUnavailableError, UnreachableError), match="is closed"):
                await do(bus, room)
        assert asyncio.all_tasks() <= before, name


async def test_leaving_may_be_cancelled_and_ends_everything_all_the_same(
    start_daemon: StartDaemon, data_dir: Path
) -> None:
    place = Place((await start_daemon()).url, data_dir)
    await place.found()
    before, leaving = asyncio.all_tasks(), asyncio.Event()

    async def stay() -> None:
        async with place.enter("ada") as bus:
            await (await bus.create_room("ops")).send("something")
            leaving.set()

    staying = asyncio.create_task(stay())
    await leaving.wait()
    staying.cancel()  # delivered at the first await during close
    await asyncio.wait([staying])
    assert staying.cancelled()
    assert asyncio.all_tasks() == before


async def test_what_tries_on_while_the_node_is_away_ends_with_its_bus(
    start_daemon: StartDaemon, data_dir: Path, tmp_path: Path
) -> None:
    place = Place((await start_daemon()).url, data_dir)
    await place.found("bob")
    async with place.enter("ada") as ada:
        ops, files = await ada.create_room("ops"), await ada.create_room("files")
        await ops.add("bob")
        await files.add("bob")
        await ops.send("a message whose key is still to be fetched")
        blob = await files.put_blob(io.BytesIO(bytes(500_000)), "zeros")
    coming = asyncio.Event()
    async with Proxy(int(place.url.rpartition(":")[2]), down=100_000) as proxy:
        async with Place(proxy.url, data_dir).enter("bob") as bob:
            room, other = await bob.room(ops.id), await bob.room(files.id)
            await context_of(bob).link.connection()
            fetching = asyncio.create_task(
                other.get_blob(blob, tmp_path / "copy", progress=lambda done, _: coming.set() if done else None)
            )
            await coming.wait()
            await proxy.become(State.CUT)
            reading = asyncio.create_task(anext(room.messages("start")))
            await asyncio.wait([reading], timeout=1)
        async with asyncio.timeout(30):
            for trying in (reading, fetching):
                with pytest.raises((BrokerUnavailableError, UnreachableError), match="is closed"):
                    await trying
