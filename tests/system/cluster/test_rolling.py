"""No operation fails during a rolling restart."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from tests.support.clients import tail
from tests.support.cluster import Cluster
from tests.support.load import assert_delivered_once_in_order
from tests.system.cluster.workload import add_users_until
from unibus import Room
from unibus.client.messages import Position

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.slow, pytest.mark.timeout(180)]


async def send_until(room: Room, stop: asyncio.Event) -> list[Position]:
    """Send numbered messages one at a time until `stop` is set, and return their positions."""
    positions: list[Position] = []
    while not stop.is_set():
        positions.append(await room.send(f"{len(positions)}"))
        await asyncio.sleep(0.01)
    return positions


async def test_rolling_restart(shared_cluster: Cluster) -> None:
    async with AsyncExitStack() as stack:
        ada, bob, carol = [
            await stack.enter_async_context(shared_cluster.connect_as(name)) for name in ("ada", "bob", "carol")
        ]
        room = await ada.create_room("rolling")
        for name in ("bob", "carol"):
            await room.add(name)
        reader = await stack.enter_async_context(tail(await carol.room("rolling")))
        stop = asyncio.Event()
        add_task = asyncio.create_task(add_users_until(ada, stop))
        send_task = asyncio.create_task(send_until(await bob.room("rolling"), stop))
        for node in shared_cluster.nodes:
            assert not add_task.done()
            assert not send_task.done()
            assert await node.stop() == 0
            await node.start()
            await shared_cluster.wait_healthy()
        stop.set()
        handles, positions = await add_task, await send_task
        assert len(handles) > 10
        assert len(positions) > 50
        await reader.wait_for(len(positions))
        assert_delivered_once_in_order(positions, reader)
        assert {user.handle for user in await ada.users()} >= set(handles)
