"""Clients recover from a daemon outage that is longer than the request timeout."""

import asyncio
import contextlib

import pytest

from tests.support.bus import RunningBus
from tests.support.clients import TIMEOUT, tail
from tests.support.internals import context_of
from unibus import Room
from unibus.client._signals.signals import SEND_TIMEOUT
from unibus.errors import ReplyTimeoutError, RequestError

REQUEST_TIMEOUT = 1.0  # seconds for a call to the control plane


async def test_messages_sent_during_an_outage_arrive(node: RunningBus) -> None:
    daemon = await node.launch()
    await node.bootstrap()
    async with asyncio.timeout(TIMEOUT), node.connect_as("ada") as sender, node.connect_as("ada") as reader:
        room = await sender.create_room("ops")
        async with tail(await reader.room("ops")) as room_reader:
            await room.send("before")
            assert await room_reader.wait_for(1) == ["before"]
            for client in (sender, reader):  # only now, because the calls above are not retried after a timeout
                context_of(client).api.timeout = REQUEST_TIMEOUT
            await daemon.kill()
            futures = [room.send_nowait(f"meanwhile {number}") for number in range(3)]
            await asyncio.sleep(1.5 * REQUEST_TIMEOUT)  # outlast the request timeout
            futures.append(room.send_nowait("and then"))
            await node.launch()
            for future in futures:
                await future
            assert await room_reader.wait_for(5) == [
                "before",
                *(f"meanwhile {number}" for number in range(3)),
                "and then",
            ]


async def test_responder_survives_a_daemon_crash(node: RunningBus) -> None:
    daemon = await node.launch()
    await node.bootstrap("bob")
    async with asyncio.timeout(TIMEOUT), node.connect_as("ada") as ada, node.connect_as("bob") as bob:
        room = await ada.create_room("ops")
        await room.add("bob")

        async def respond(bob_room: Room) -> None:
            async for request in bob_room.requests():
                if request.text == "first":
                    await daemon.kill()
                await request.reply(request.data)

        responder = asyncio.create_task(respond(await bob.room("ops")))
        await asyncio.sleep(0)
        await (await bob.room("ops")).listen()
        with pytest.raises(ReplyTimeoutError):
            await room.request("bob", "first", timeout=SEND_TIMEOUT + 1)
        await node.launch()
        while True:
            with contextlib.suppress(RequestError):
                assert await room.request("bob", "second") == b"second"
                break
            assert not responder.done()
        responder.cancel()
