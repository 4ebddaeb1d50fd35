"""The library's NATS client against a real nats-server."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from nats.aio.msg import Msg
from nats.errors import ConnectionClosedError, FlushTimeoutError, MaxPayloadError

from tests.support.builders import identity
from tests.support.nats_server import NatsServer, nats_server
from tests.support.proxies import Proxy
from unibus.client._nats.connection import Client, dial


@dataclass
class Ada:
    """A client with its recorded errors and close event."""

    client: Client
    errors: list[Exception]
    ended: asyncio.Event


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[NatsServer]:
    async with nats_server(tmp_path / "nats", "max_payload: 65536") as server:
        yield server


@pytest.fixture
async def ada(server: NatsServer) -> AsyncIterator[Ada]:
    made = Ada(Client(identity("ada").signing), [], asyncio.Event())

    async def failed(error: Exception) -> None:
        made.errors.append(error)

    async def ended() -> None:
        made.ended.set()

    await made.client.connect(
        server.url, allow_reconnect=False, max_reconnect_attempts=1, error_cb=failed, closed_cb=ended
    )
    yield made
    await made.client.end()


async def test_messages_arrive_whole_and_in_order_across_subscriptions(ada: Ada) -> None:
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


async def test_a_taker_that_fails_does_not_end_the_reading(ada: Ada) -> None:
    heard: asyncio.Queue[Msg] = asyncio.Queue()

    def take(msg: Msg) -> None:
        if msg.data == b"bad":
            raise ValueError(msg.data)
        heard.put_nowait(msg)

    await ada.client.listen("a", take)
    await ada.client.publish("a", b"bad")
    await ada.client.publish("a", b"good")
    async with asyncio.timeout(10):
        assert (await heard.get()).data == b"good"
    assert [str(error) for error in ada.errors] == ["b'bad'"]


async def test_what_the_bus_would_cut_the_connection_for_is_not_sent(ada: Ada) -> None:
    with pytest.raises(MaxPayloadError):
        await ada.client.publish("a", b"x" * 65_537)
    await ada.client.flush()


async def test_nothing_is_posted_after_the_end(server: NatsServer, ada: Ada) -> None:
    await server.kill()
    async with asyncio.timeout(10):
        await ada.ended.wait()
    with pytest.raises(ConnectionClosedError):
        await ada.client.publish("a", b"lost")


async def test_publisher_is_held_back_by_a_slow_link(server: NatsServer) -> None:
    async with Proxy(server.port, up=10_000) as proxy:
        url, rooms = f"nats://127.0.0.1:{proxy.port}", frozenset[str]()
        login = identity("ada").nats_login("A" * 43)
        connection = await dial(login, url, None, rooms=rooms, writes=rooms, on_event=lambda _: None)

        async def publish_60_megabytes() -> None:
            for _ in range(1000):
                await connection.nats.publish("a", bytes(60_000))
                await connection.wait_writable(1)

        try:
            with pytest.raises(FlushTimeoutError):
                await publish_60_megabytes()
        finally:
            await connection.close()
