"""A throttled link causes no reconnects and almost no retransmission."""

import asyncio

import pytest

from tests.support.clients import BusEndpoint, tail
from tests.support.internals import context_of, new_sealer
from tests.support.proxies import proxied_nodes
from unibus.client._sending.outbox import Outbox
from unibus.server.daemon.node import Node

TIMEOUT = 60.0  # seconds
RATE = 125_000  # bytes per second: 1 Mbit/s
BODY = bytes(4096)
MESSAGE_COUNT = 160  # five seconds at this rate
STALL_TIMEOUT = 3.0  # seconds without an acknowledgement


async def test_slow_upload_does_not_reconnect_or_resend(server: Node, endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap()
    async with (
        asyncio.timeout(TIMEOUT),
        proxied_nodes(server.http_port, server.broker.client_port, 1, up=RATE) as (proxy,),
        BusEndpoint(proxy.url, endpoint.data_dir).connect_as("ada") as ada,
    ):
        room = await ada.create_room("ops")
        sealer = new_sealer(ada, room)
        outbox = Outbox(context_of(ada).connections, room.id, ada.user_id, sealer, timeout=STALL_TIMEOUT)
        try:
            await outbox.enqueue(b"hello")
            connections = proxy.nats.connections
            futures = [outbox.enqueue(BODY) for _ in range(MESSAGE_COUNT)]
            await outbox.flush()
        finally:
            await outbox.close()
        positions = [await future for future in futures]
        assert positions == sorted(set(positions))
        assert proxy.nats.connections == connections
        assert proxy.nats.bytes_received < 1.2 * MESSAGE_COUNT * len(BODY)


@pytest.mark.slow
async def test_slow_download_does_not_reconnect(server: Node, endpoint: BusEndpoint) -> None:
    await endpoint.bootstrap("bob")
    # The first message outlasts the consumer's idle timeout; both large ones outlast the PING timeout.
    texts = ["a" * 900_000, "b" * 400_000, "c"]
    async with (
        asyncio.timeout(TIMEOUT),
        proxied_nodes(server.http_port, server.broker.client_port, 1, down=RATE) as (proxy,),
        endpoint.connect_as("ada") as ada,
        BusEndpoint(proxy.url, endpoint.data_dir).connect_as("bob") as bob,
    ):
        room = await ada.create_room("ops")
        await room.add("bob")
        for text in texts[:2]:
            await room.send(text)
        async with tail(await bob.room("ops")) as reader:
            assert await reader.wait_for(2) == texts[:2]
            await room.send(texts[2])
            assert await reader.wait_for(3) == texts
            assert proxy.nats.connections == 1
