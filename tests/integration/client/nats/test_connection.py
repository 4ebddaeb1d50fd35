"""The library's NATS client against a real nats-server."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from nats.aio.msg import Msg
from nats.errors import ConnectionClosedError, FlushTimeoutError, MaxPayloadError

from tests.support.builders import identity, user
from tests.support.nats_server import NatsServer, nats_server
from tests.support.proxies import Proxy
from unibus.client._nats.connection import NatsClient, open_connection


@dataclass
class ObservedClient:
    """A client with its recorded errors and close event."""

    client: NatsClient
    errors: list[Exception]
    closed: asyncio.Event


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[NatsServer]:
    async with nats_server(tmp_path / "nats", "max_payload: 65536") as server:
        yield server


@pytest.fixture
async def ada(server: NatsServer) -> AsyncIterator[ObservedClient]:
    observed = ObservedClient(NatsClient(identity("ada").signing), [], asyncio.Event())

    async def on_error(error: Exception) -> None:
        observed.errors.append(error)

    async def on_closed() -> None:
        observed.closed.set()

    await observed.client.connect(
        server.url, allow_reconnect=False, max_reconnect_attempts=1, error_cb=on_error, closed_cb=on_closed
    )
    yield observed
    await observed.client.shutdown()


async def test_messages_arrive_whole_and_in_order_across_subscriptions(ada: ObservedClient) -> None:
    received: asyncio.Queue[Msg] = asyncio.Queue()
    for subject in "ab":
        await ada.client.listen(subject, received.put_nowait)
    bodies = [b"", b"\r\n", b"PING\r\n", b"x" * 65_000, b"MSG a.b 1 3\r\nabc\r\n"]
    sent = [(subject, body) for body in bodies for subject in "aab"]
    for subject, body in sent:
        await ada.client.publish(subject, body)
    async with asyncio.timeout(10):
        messages = [await received.get() for _ in sent]
    assert [(msg.subject, msg.data) for msg in messages] == sent


async def test_handler_error_does_not_stop_subscription(ada: ObservedClient) -> None:
    received: asyncio.Queue[Msg] = asyncio.Queue()

    def handler(msg: Msg) -> None:
        if msg.data == b"bad":
            raise ValueError(msg.data)
        received.put_nowait(msg)

    await ada.client.listen("a", handler)
    await ada.client.publish("a", b"bad")
    await ada.client.publish("a", b"good")
    async with asyncio.timeout(10):
        assert (await received.get()).data == b"good"
    assert [str(error) for error in ada.errors] == ["b'bad'"]


async def test_oversized_payload_is_rejected_locally(ada: ObservedClient) -> None:
    with pytest.raises(MaxPayloadError):
        await ada.client.publish("a", b"x" * 65_537)
    await ada.client.flush()


async def test_publish_fails_after_disconnect(server: NatsServer, ada: ObservedClient) -> None:
    await server.kill()
    async with asyncio.timeout(10):
        await ada.closed.wait()
    with pytest.raises(ConnectionClosedError):
        await ada.client.publish("a", b"lost")


async def test_slow_link_applies_backpressure(server: NatsServer) -> None:
    async with Proxy(server.port, up=10_000) as proxy:
        url, rooms = f"nats://127.0.0.1:{proxy.port}", frozenset[str]()
        login = identity("ada").nats_login("A" * 43, user("ada"))
        connection = await open_connection(login, url, None, rooms=rooms, writable_rooms=rooms, on_event=lambda _: None)

        async def publish_60_megabytes() -> None:
            for _ in range(1000):
                await connection.nats.publish("a", bytes(60_000))
                await connection.wait_writable(1)

        try:
            with pytest.raises(FlushTimeoutError):
                await publish_60_megabytes()
        finally:
            await connection.close()
