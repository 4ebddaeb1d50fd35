"""A throttled link causes no reconnects and almost no retransmission."""

import asyncio
import io
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest

from tests.support.builders import identity
from tests.support.bus import RunningBus
from tests.support.clients import BusEndpoint, tail
from tests.support.internals import context_of, new_sealer
from tests.support.polling import eventually
from tests.support.proxies import Proxy, ProxyState, proxied_nodes
from unibus import Client, Room, connect
from unibus.client._sending.outbox import Outbox
from unibus.errors import UnavailableError
from unibus.server.daemon.node import Node

TIMEOUT = 60.0  # seconds
RATE = 125_000  # bytes per second: 1 Mbit/s
FAST_RATE = 300_000
LARGE = bytes(900_000)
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


@pytest.fixture
def short_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the client's timeouts to less than the three seconds that `LARGE` takes at `FAST_RATE`."""
    monkeypatch.setattr("unibus.client._sending.outbox.ACK_TIMEOUT", 0.3)
    monkeypatch.setattr("unibus.client._nats.manager.PROBE_TIMEOUT", 1)
    monkeypatch.setattr("unibus.client._nats.connection.PING_INTERVAL", 0.7)
    monkeypatch.setattr("unibus.client._signals.signals.SEND_TIMEOUT", 1)


@asynccontextmanager
async def throttled_room(
    endpoint: RunningBus, *, up: float | None = None, down: float | None = None, **timeouts: Any
) -> AsyncIterator[tuple[Client, Room, Proxy]]:
    """Yield ada and her room, with an open connection through the throttled NATS proxy that is yielded too."""
    await endpoint.bootstrap("bob")
    async with (
        asyncio.timeout(TIMEOUT),
        proxied_nodes(*endpoint.ports, 1, up=up, down=down) as (node,),
        connect(node.url, identity("ada"), **timeouts) as ada,
    ):
        room = await ada.create_room("ops")
        await room.add("bob")
        await room.send_nowait("hello")
        yield ada, room, node.nats


@pytest.mark.usefixtures("short_timeouts")
async def test_large_message_is_uploaded_once(endpoint: RunningBus) -> None:
    async with throttled_room(endpoint, up=FAST_RATE) as (_, room, proxy):
        connections = proxy.connections
        await room.send(LARGE)
        assert proxy.connections == connections
        assert proxy.bytes_received < 1.1 * len(LARGE)


@pytest.mark.usefixtures("short_timeouts")
async def test_dead_connection_is_replaced_during_an_upload(
    endpoint: RunningBus, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("unibus.model.api.transfer.MIN_BYTES_PER_SECOND", len(LARGE) / 2)
    async with throttled_room(endpoint) as (ada, room, proxy):
        connection = await context_of(ada).connections.acquire()
        await proxy.set_state(ProxyState.STALLED)
        future = room.send_nowait(LARGE)
        await connection.closed.wait()
        await proxy.set_state(ProxyState.OPEN)
        await future
        assert [len(message.data) for message in await room.history()] == [len("hello"), len(LARGE)]


async def test_own_timeout_names_the_slow_link(endpoint: RunningBus) -> None:
    async with throttled_room(endpoint, up=RATE, send_timeout=3) as (_, room, _):
        with pytest.raises(UnavailableError, match="may be stored; the network connection seems slow"):
            await room.send(LARGE)


@pytest.mark.usefixtures("short_timeouts")
async def test_signals_wait_for_the_link(endpoint: RunningBus) -> None:
    async with throttled_room(endpoint, up=FAST_RATE) as (_, room, proxy):
        connections = proxy.connections
        await asyncio.gather(*(room.signal(bytes(60_000)) for _ in range(15)))
        await room.send("after the signals")
        assert proxy.connections == connections


@pytest.mark.usefixtures("short_timeouts")
async def test_download_delays_other_replies_without_restarting(
    endpoint: RunningBus, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An acknowledgement, another delivery's heartbeats and the reply to a delivery request wait behind the frames."""
    monkeypatch.setattr("unibus.client._reading.reader.IDLE_TIMEOUT", 3.0)
    monkeypatch.setattr("unibus.client._reading.inbox.REPLY_TIMEOUT", 1.0)
    async with throttled_room(endpoint, down=FAST_RATE) as (ada, room, proxy), endpoint.connect_as("bob") as bob:
        quiet = await ada.create_room("quiet")
        await quiet.send("first")
        for _ in range(2):
            await (await bob.room("ops")).send(LARGE)
        connections = proxy.connections
        async with tail(quiet) as quiet_reader:
            await quiet_reader.wait_for(1)
            async with tail(room) as reader:
                await eventually(lambda: proxy.bytes_to_client > len(LARGE) / 10)
                _, history = await asyncio.gather(quiet.send("second"), quiet.history())
                assert history[0].text == "first"
                assert await quiet_reader.wait_for(2) == ["first", "second"]
                await reader.wait_for(3)
        assert proxy.connections == connections
        assert proxy.bytes_to_client < 1.1 * 2 * len(LARGE)


async def test_large_response_outlasts_the_request_timeout(endpoint: RunningBus) -> None:
    await endpoint.bootstrap()
    async with endpoint.connect_as("ada") as ada:
        await (await ada.create_room("ops")).send(LARGE)
    async with (
        asyncio.timeout(TIMEOUT),
        Proxy(endpoint.ports[0], down=FAST_RATE) as proxy,
        connect(proxy.url, identity("ada"), timeout=2) as ada,
    ):
        assert (await (await ada.room("ops")).latest())["ada"].data == LARGE


async def test_slow_page_of_a_log_arrives_and_another_node_is_preferred(
    endpoint: RunningBus, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO", "unibus.client.waits")
    await endpoint.bootstrap(*(f"web-{number}" for number in range(10)))  # a directory of 45 kB
    async with (
        asyncio.timeout(TIMEOUT),
        Proxy(endpoint.ports[0], down=7000) as slow,
        Proxy(endpoint.ports[0]) as fast,
        connect(f"{slow.url},{fast.url}", identity("ada"), timeout=2) as ada,
    ):
        assert len(await ada.users()) == 11
        assert slow.bytes_to_client > 40_000
        assert context_of(ada).api.url.port == fast.port
        assert caplog.messages.count(f"the response from {slow.url}/ is arriving slowly") == 1


async def test_page_of_a_log_that_never_starts_gets_no_more_time(endpoint: RunningBus) -> None:
    await endpoint.bootstrap()
    async with (
        asyncio.timeout(TIMEOUT),
        Proxy(endpoint.ports[0]) as proxy,
        connect(proxy.url, identity("ada"), timeout=2) as ada,
    ):
        await proxy.set_state(ProxyState.STALLED)
        with pytest.raises(UnavailableError, match="timed out after 2 s"):
            await context_of(ada).api.get_records("directory", 0)


async def test_lost_response_is_requested_again(endpoint: RunningBus, monkeypatch: pytest.MonkeyPatch) -> None:
    """With `--retry 1h`, a connection that died silently must not use up the hour."""
    monkeypatch.setattr("unibus.client._http.failover.LOST_RESPONSE_TIMEOUT", 1.0)
    await endpoint.bootstrap()
    async with (
        asyncio.timeout(TIMEOUT),
        Proxy(endpoint.ports[0]) as proxy,
        connect(proxy.url, identity("ada"), timeout=3600) as ada,
    ):
        connections = proxy.connections
        await proxy.set_state(ProxyState.STALLED)
        listing = asyncio.ensure_future(ada.rooms())
        await eventually(lambda: proxy.connections > connections + 2)
        await proxy.set_state(ProxyState.OPEN)
        assert await listing == []


async def test_upload_resumes_after_a_part_that_outlasted_the_stall_timeout(
    endpoint: RunningBus, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("unibus.client._blobs.upload.STALL_TIMEOUT", 1.0)
    await endpoint.bootstrap()
    content = bytes(4_000_000)
    async with (
        asyncio.timeout(TIMEOUT),
        Proxy(endpoint.ports[0], up=2_000_000) as proxy,
        connect(proxy.url, identity("ada")) as ada,
    ):
        room = await ada.create_room("ops")
        upload = asyncio.ensure_future(room.put_blob(io.BytesIO(content), "file"))
        await eventually(lambda: proxy.bytes_received > 2_500_000)
        await proxy.set_state(ProxyState.DISCONNECTED)
        await proxy.set_state(ProxyState.OPEN)
        assert (await upload).size == len(content)
