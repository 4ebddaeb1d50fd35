"""A removal returns once it is in effect on every node, and an unresponsive node cannot block it."""

import asyncio
import json
import os
import signal
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager

import pytest
from nats.aio.client import Client as NatsClient
from nats.aio.msg import Msg

from tests.support.builders import identity, user
from tests.support.cluster import Cluster
from tests.support.people import Tail, tail
from unibus import Client
from unibus.client.room import Room
from unibus.crypto.encoding import b64u
from unibus.errors import NotFoundError
from unibus.model import subjects
from unibus.server.broker.cluster.peers import WITHIN

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.slow]

SOON = 2.0
"""How long a node is paused: shorter than the timeout for its confirmation."""


async def open_deliveries(whole: Cluster, node: str) -> int:
    return int((await whole[node].health())["broker"]["consumers"])


@asynccontextmanager
async def stock_client(whole: Cluster, node: str, name: str) -> AsyncIterator[NatsClient]:
    """Connect a plain NATS client to one node, without failover."""
    client, login = NatsClient(), identity(name).nats_login(whole.bus_id)
    await client.connect(
        f"tls://127.0.0.1:{whole[node].place.nats_port}",
        tls=whole.tls,
        tls_handshake_first=True,
        nkeys_seed_str=login.seed,
        token=login.token(),
        allow_reconnect=False,
        max_reconnect_attempts=1,
    )
    try:
        yield client
    finally:
        await client.close()


async def room_with(stack: AsyncExitStack, ada: Client, bob: Client, name: str) -> tuple[Room, Tail]:
    """Create a room with ada and bob, and start bob's reader."""
    room = await ada.create_room(name)
    await room.add("bob")
    reading = await stack.enter_async_context(tail(await bob.room(name)))
    await room.send("with bob")
    await reading.until(1)
    return room, reading


async def test_when_a_removal_is_answered_the_other_node_delivers_no_more(whole: Cluster) -> None:
    async with whole.enter("ada", "n1") as ada, whole.enter("bob", "n2", only=True) as bob:
        for number in range(20):
            async with AsyncExitStack() as stack:
                room, reading = await room_with(stack, ada, bob, f"room {number}")
                assert await open_deliveries(whole, "n2") == 1
                await room.remove("bob")
                assert await open_deliveries(whole, "n2") == 0
                await room.send("without bob")
                assert isinstance(await reading.end(), NotFoundError)
                assert reading.texts == ["with bob"]


async def test_a_removal_waits_for_a_node_that_is_late(whole: Cluster) -> None:
    async with AsyncExitStack() as stack:
        ada = await stack.enter_async_context(whole.enter("ada", "n1"))
        bob = await stack.enter_async_context(whole.enter("bob", "n2", only=True))
        room, reading = await room_with(stack, ada, bob, "late")
        whole["n2"].send(signal.SIGSTOP, child=False)
        try:
            removing = asyncio.create_task(room.remove("bob"))
            done, _ = await asyncio.wait([removing], timeout=SOON)
            assert not done
        finally:
            whole["n2"].send(signal.SIGCONT, child=False)
        await removing
        await room.send("without bob")
        assert isinstance(await reading.end(), NotFoundError)
        assert reading.texts == ["with bob"]


async def open_delivery(client: NatsClient, room: str) -> list[str]:
    """Start a delivery and return a list that collects the subject of each frame."""
    token = b64u(os.urandom(16))
    got: list[str] = []

    async def note(message: Msg) -> None:
        if message.data:
            got.append(message.subject)

    await client.subscribe(subjects.delivery(user("bob"), token), cb=note)
    asked = json.dumps({"room": room, "token": token}).encode()
    inbox = f"{subjects.inbox_prefix(user('bob'))}.{token}"
    answer = await client.subscribe(inbox)
    await client.publish(subjects.control(user("bob"), subjects.DELIVER), asked, reply=inbox)
    assert "after" in json.loads((await answer.next_msg(5)).data)
    return got


async def test_what_a_silent_node_delivers_is_ended_by_the_one_that_removes(whole: Cluster) -> None:
    """The paused daemon's nats-server keeps running and would otherwise keep delivering."""
    async with AsyncExitStack() as stack:
        ada = await stack.enter_async_context(whole.enter("ada", "n1", only=True))
        room = await ada.create_room("silent")
        await room.add("bob")
        client = await stack.enter_async_context(stock_client(whole, "n2", "bob"))
        got = await open_delivery(client, room.id)
        await room.send("with bob")
        async with asyncio.timeout(30):
            while not got:  # noqa: ASYNC110 - no event to wait for
                await asyncio.sleep(0.01)
        whole["n2"].send(signal.SIGSTOP, child=False)
        try:
            began = time.monotonic()
            await room.remove("bob")
            assert time.monotonic() - began > WITHIN - 1.0
            for _ in range(20):
                await room.send("without bob")
            await client.flush()
            assert client.is_connected
            assert len(got) == 1
        finally:
            whole["n2"].send(signal.SIGCONT, child=False)
    await whole.well()


async def test_a_node_that_hangs_holds_up_one_removal_for_some_seconds(whole: Cluster) -> None:
    leaders = [(await whole.leader(of)).name for of in ("records", "cluster")]
    hanging = whole.others(*leaders)[0]
    async with whole.enter("ada", leaders[0], only=True) as ada:
        rooms = [await ada.create_room(f"hanging {number}") for number in range(3)]
        for room in rooms:
            await room.add("bob")
        hanging.send(signal.SIGSTOP)
        try:
            took = []
            for room in rooms:
                began = time.monotonic()
                await room.remove("bob")
                took.append(time.monotonic() - began)
        finally:
            hanging.send(signal.SIGCONT)
        assert min(took[1:]) < took[0] / 2, "only the first removal waits for the hung node"
    await whole.well()
