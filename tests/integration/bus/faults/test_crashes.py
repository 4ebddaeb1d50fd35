"""Acknowledged messages and removals survive SIGKILL of the daemon or nats-server."""

import asyncio

import pytest

from tests.support.bus import RunningBus
from tests.support.clients import BusEndpoint, tail
from tests.support.load import assert_delivered_once_in_order, send_numbered
from tests.support.processes import kill_nats_server, wait_nats_server_exit
from unibus.errors import NotFoundError

MESSAGE_COUNT = 6000
TIMEOUT = 45.0  # seconds


async def test_daemon_crash_under_load(node: RunningBus) -> None:
    daemon = await node.launch()
    await node.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), node.connect_as("ada") as ada, node.connect_as("bob") as bob:
        room = await ada.create_room("ops")
        await room.add("bob")
        async with tail(await bob.room("ops")) as reader:
            sender = asyncio.create_task(send_numbered(room, MESSAGE_COUNT))
            await reader.wait_for(MESSAGE_COUNT // 3)
            await daemon.kill()
            await wait_nats_server_exit(node.data_dir)
            assert not sender.done()
            await node.launch()
            acknowledged = await sender
            await reader.wait_for(MESSAGE_COUNT)
            assert_delivered_once_in_order(acknowledged, reader)
        assert [user.handle for user in await ada.users()] == ["ada", "bob"]


@pytest.mark.deadlines("real")
async def test_removal_during_a_broker_outage_takes_effect(endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob", "cyd")
    async with (
        asyncio.timeout(TIMEOUT),
        endpoint.connect_as("ada") as ada,
        endpoint.connect_as("bob") as bob,
        endpoint.connect_as("cyd") as cyd,
    ):
        room = await ada.create_room("ops")
        for name in ("bob", "cyd"):
            await room.add(name)
        async with tail(await bob.room("ops")) as bob_reader, tail(await cyd.room("ops")) as cyd_reader:
            await room.send("before")
            assert await cyd_reader.wait_for(1) == ["before"]
            kill_nats_server(endpoint.data_dir)
            await room.remove("cyd")
            await room.send("after")
            assert await bob_reader.wait_for(2) == ["before", "after"]
            error = await cyd_reader.wait_error()
        assert isinstance(error, NotFoundError)
        assert cyd_reader.texts == ["before"]
