"""Closing a client stops its pending operations with a clear error and leaks no tasks."""

import asyncio
import io
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from tests.support.bus import RunningBus
from tests.support.clients import BusEndpoint
from tests.support.internals import context_of
from tests.support.proxies import Proxy, ProxyState
from unibus import Client, Room
from unibus._errors import BrokerUnavailableError, UnreachableError

Operation = Callable[[Client, Room], Awaitable[object]]


async def read_messages(_: Client, room: Room) -> None:
    async for _message in room.messages():
        pass


async def read_signals(_: Client, room: Room) -> None:
    async for _signal in room.signals():
        pass


async def read_requests(_: Client, room: Room) -> None:
    async for _request in room.requests():
        pass


OPERATIONS: dict[str, Operation] = {
    "messages": read_messages,
    "signals": read_signals,
    "requests": read_requests,
    "listen": lambda _, room: room.listen(),
    "send": lambda _, room: room.send("x"),
    "signal": lambda _, room: room.signal("x"),
    "request": lambda _, room: room.request("bob", "x", timeout=60.0),
    "create_room": lambda client, _: client.create_room("another"),
    "rooms": lambda client, _: client.rooms(),
}


@pytest.mark.parametrize("used", [False, True], ids=["unused", "used"])
async def test_operations_on_a_closed_client_fail(node: RunningBus, *, used: bool) -> None:
    await node.launch()
    await node.bootstrap("bob")
    async with node.connect_as("ada") as client:
        room = await client.create_room("ops")
        await room.add("bob")
        if used:
            await room.send("before")
    before = asyncio.all_tasks()
    for name, operation in OPERATIONS.items():
        async with asyncio.timeout(30):
            with pytest.raises((BrokerUnavailableError, UnreachableError), match="is closed"):
                await operation(client, room)
        assert asyncio.all_tasks() <= before, name


async def test_cancelled_close_still_stops_all_tasks(node: RunningBus) -> None:
    await node.launch()
    await node.bootstrap()
    before, closing = asyncio.all_tasks(), asyncio.Event()

    async def use_client() -> None:
        async with node.connect_as("ada") as client:
            await (await client.create_room("ops")).send("something")
            closing.set()

    task = asyncio.create_task(use_client())
    await closing.wait()
    task.cancel()  # delivered at the first await during close
    await asyncio.wait([task])
    assert task.cancelled()
    assert asyncio.all_tasks() == before


async def test_close_stops_retrying_operations(node: RunningBus, data_dir: Path, tmp_path: Path) -> None:
    await node.launch()
    await node.bootstrap("bob")
    async with node.connect_as("ada") as ada:
        ops, files = await ada.create_room("ops"), await ada.create_room("files")
        await ops.add("bob")
        await files.add("bob")
        await ops.send("a message whose key is still to be fetched")
        blob = await files.put_blob(io.BytesIO(bytes(500_000)), "zeros")
    download_started = asyncio.Event()
    async with Proxy(int(node.url.rpartition(":")[2]), down=100_000) as proxy:
        async with BusEndpoint(proxy.url, data_dir).connect_as("bob") as bob:
            room, other = await bob.room(ops.id), await bob.room(files.id)
            await context_of(bob).connections.acquire()
            download = asyncio.create_task(
                other.get_blob(
                    blob, tmp_path / "copy", progress=lambda done, _: download_started.set() if done else None
                )
            )
            await download_started.wait()
            await proxy.set_state(ProxyState.DISCONNECTED)
            reader = asyncio.create_task(anext(room.messages("start")))
            await asyncio.wait([reader], timeout=1)
        async with asyncio.timeout(30):
            for task in (reader, download):
                with pytest.raises((BrokerUnavailableError, UnreachableError), match="is closed"):
                    await task
