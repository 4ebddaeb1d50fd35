"""An idle client that only sends pings its node less often, and still notices a dead link."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from tests.support.builders import identity
from tests.support.clients import BusEndpoint, tail
from tests.support.internals import context_of
from tests.support.polling import eventually
from tests.support.proxies import ProxiedNode, ProxyState, proxied_nodes
from unibus import Client, Room, connect
from unibus.client._nats import connection
from unibus.client._nats.connection import NatsClient
from unibus.server.daemon.node import Node

TICKS = 10


@pytest.fixture
async def sender(server: Node, endpoint: BusEndpoint, monkeypatch) -> AsyncIterator[tuple[Client, Room, ProxiedNode]]:
    monkeypatch.setattr(connection, "PING_INTERVAL", 0.1)
    monkeypatch.setattr(connection, "MAX_MISSED_PINGS", 10)  # so that a busy machine does not end the connection
    await endpoint.bootstrap()
    async with (
        proxied_nodes(server.http_port, server.broker.client_port, 1) as (node,),
        connect(node.url, identity("ada")) as ada,
    ):
        room = await ada.create_room("ops")
        await room.send("hello")
        yield ada, room, node


async def count_pings(client: Client, monkeypatch, *, publish: bool = False) -> int:
    """Return how many of the next `TICKS` periodic pings are sent."""
    nats = (await context_of(client).connections.acquire()).nats
    await nats.flush()
    sent = []

    async def record(future=None):
        if publish:
            await nats.publish("nowhere")
        before = len(nats._pongs)  # noqa: SLF001 - nats-py has no counter
        await NatsClient._send_ping(nats, future)  # noqa: SLF001 - the method under test
        sent.append(len(nats._pongs) > before)  # noqa: SLF001 - as above
        if sent[-1]:
            await nats._pongs[-1]  # noqa: SLF001 - a late pong must not change the count

    monkeypatch.setattr(nats, "_send_ping", record)
    await eventually(lambda: len(sent) >= TICKS)
    return sum(sent[:TICKS])


async def test_idle_sender_sends_every_fifth_ping(sender, monkeypatch) -> None:
    ada, _, _ = sender
    assert await count_pings(ada, monkeypatch) == TICKS // 5


async def test_busy_sender_sends_every_ping(sender, monkeypatch) -> None:
    ada, _, _ = sender
    assert await count_pings(ada, monkeypatch, publish=True) == TICKS


async def test_reader_sends_every_ping(sender, monkeypatch) -> None:
    ada, room, _ = sender
    async with tail(room) as reader:
        await reader.wait_for(1)
        assert await count_pings(ada, monkeypatch) == TICKS


async def test_listener_for_signals_sends_every_ping(sender, monkeypatch) -> None:
    ada, room, _ = sender
    await room.listen()
    assert await count_pings(ada, monkeypatch) == TICKS


async def test_idle_sender_notices_a_dead_link(sender) -> None:
    ada, room, node = sender
    current = await context_of(ada).connections.acquire()
    await node.set_state(ProxyState.STALLED)
    await asyncio.wait_for(current.closed.wait(), 20)
    await node.set_state(ProxyState.OPEN)
    await room.send("again")
    assert [message.text for message in await room.history()] == ["hello", "again"]
