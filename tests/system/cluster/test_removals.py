"""A removal returns once it is in effect on every node, and an unresponsive node cannot block it."""

import asyncio
import json
import os
import signal
import time
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from nats.aio.client import Client as NatsClient
from nats.aio.msg import Msg

from tests.support.advice import advised
from tests.support.builders import identity, user
from tests.support.cli import CliUser
from tests.support.clients import Tail, tail
from tests.support.cluster import Cluster
from tests.support.polling import eventually
from unibus import Client
from unibus.client._config.identity_file import save_identity
from unibus.client.room import Room
from unibus.crypto.encoding import b64u
from unibus.errors import NotFoundError
from unibus.model import subjects
from unibus.server.broker.cluster.peers import CONFIRM_TIMEOUT

pytestmark = pytest.mark.asyncio(loop_scope="module")

PAUSE_SECONDS = 2.0
"""How long a node is paused: shorter than the timeout for its confirmation."""


async def consumer_count(shared_cluster: Cluster, node: str) -> int:
    return int((await shared_cluster[node].health())["broker"]["consumers"])


async def create_shared_room(stack: AsyncExitStack, ada: Client, bob: Client, name: str) -> tuple[Room, Tail]:
    """Create a room with ada and bob, and start bob's reader."""
    room = await ada.create_room(name)
    await room.add("bob")
    reader = await stack.enter_async_context(tail(await bob.room(name)))
    await room.send("with bob")
    await reader.wait_for(1)
    return room, reader


async def test_removal_is_effective_on_return(shared_cluster: Cluster, caplog: pytest.LogCaptureFixture) -> None:
    async with shared_cluster.connect_as("ada", "n1") as ada, shared_cluster.connect_as("bob", "n2", only=True) as bob:
        for number in range(20):
            async with AsyncExitStack() as stack:
                room, reader = await create_shared_room(stack, ada, bob, f"room {number}")
                assert await consumer_count(shared_cluster, "n2") == 1
                await room.remove("bob")
                assert await consumer_count(shared_cluster, "n2") == 0
                await room.send("without bob")
                assert isinstance(await reader.wait_error(), NotFoundError)
                assert reader.texts == ["with bob"]
    assert "did not confirm" not in caplog.text


async def test_removal_waits_for_a_slow_node(shared_cluster: Cluster) -> None:
    async with AsyncExitStack() as stack:
        ada = await stack.enter_async_context(shared_cluster.connect_as("ada", "n1"))
        bob = await stack.enter_async_context(shared_cluster.connect_as("bob", "n2", only=True))
        room, reader = await create_shared_room(stack, ada, bob, "late")
        shared_cluster["n2"].send_signal(signal.SIGSTOP, child=False)
        try:
            removal = asyncio.create_task(room.remove("bob"))
            done, _ = await asyncio.wait([removal], timeout=PAUSE_SECONDS)
            assert not done
        finally:
            shared_cluster["n2"].send_signal(signal.SIGCONT, child=False)
        await removal
        await room.send("without bob")
        assert isinstance(await reader.wait_error(), NotFoundError)
        assert reader.texts == ["with bob"]


async def open_delivery(client: NatsClient, room: str) -> list[str]:
    """Start a delivery and return a list that collects the subject of each frame."""
    token = b64u(os.urandom(16))
    received: list[str] = []

    async def on_message(message: Msg) -> None:
        if message.data:
            received.append(message.subject)

    await client.subscribe(subjects.delivery(user("bob"), token), cb=on_message)
    request = json.dumps({"room": room, "token": token}).encode()
    inbox = f"{subjects.inbox_prefix(user('bob'))}.{token}"
    replies = await client.subscribe(inbox)
    await client.publish(subjects.control(user("bob"), subjects.DELIVER), request, reply=inbox)
    assert "after" in json.loads((await replies.next_msg(5)).data)
    return received


async def test_removal_deletes_consumers_of_a_paused_node(
    shared_cluster: Cluster, caplog: pytest.LogCaptureFixture, tmp_path: Path
) -> None:
    """The paused daemon's nats-server keeps running and would otherwise keep delivering."""
    machine = CliUser(tmp_path, shared_cluster["n1"].url)
    machine.environment["UNIBUS_CA"] = str(shared_cluster.ca)
    save_identity(identity("ada"), machine.identity)
    await asyncio.to_thread(machine.run_ok, "whoami")  # learns of the other nodes
    async with AsyncExitStack() as stack:
        ada = await stack.enter_async_context(shared_cluster.connect_as("ada", "n1", only=True))
        room = await ada.create_room("silent")
        await room.add("bob")
        client = await stack.enter_async_context(shared_cluster.stock_client("n2", "bob"))
        received = await open_delivery(client, room.id)
        await room.send("with bob")
        async with asyncio.timeout(30):
            await eventually(lambda: received)
        shared_cluster["n2"].send_signal(signal.SIGSTOP, child=False)
        try:
            started_at = time.monotonic()
            await room.remove("bob")
            assert time.monotonic() - started_at > CONFIRM_TIMEOUT - 1.0
            assert "but node n2 did not confirm it" in caplog.text
            for _ in range(20):
                await room.send("without bob")
            await client.flush()
            assert client.is_connected
            assert len(received) == 1
            posture = await asyncio.to_thread(machine.run, *advised(caplog.text, "cluster posture"), "--json")
            assert [node["url"] for node in posture.json if node.get("error")] == [shared_cluster["n2"].url]
        finally:
            shared_cluster["n2"].send_signal(signal.SIGCONT, child=False)
    await shared_cluster.wait_healthy()


async def test_hung_node_delays_only_one_removal(shared_cluster: Cluster) -> None:
    leaders = [(await shared_cluster.leader(group)).name for group in ("records", "cluster")]
    hanging = shared_cluster.others(*leaders)[0]
    async with shared_cluster.connect_as("ada", leaders[0], only=True) as ada:
        rooms = [await ada.create_room(f"hanging {number}") for number in range(3)]
        for room in rooms:
            await room.add("bob")
        daemon = shared_cluster[leaders[0]].running
        logged = len(daemon.log)
        hanging.send_signal(signal.SIGSTOP)
        try:
            for room in rooms:
                await room.remove("bob")
        finally:
            hanging.send_signal(signal.SIGCONT)
    await shared_cluster.wait_healthy()
    timeouts = [entry["node"] for entry in daemon.log[logged:] if entry["event"] == "node did not confirm a removal"]
    assert timeouts.count(hanging.name) == 1, "only the first removal waits for the hung node"
