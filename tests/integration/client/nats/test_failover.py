"""NATS failover, and rotation of rooms across connections."""

import asyncio
import json
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack

import pytest

from tests.support.connections import StubBus
from unibus._errors import TlsDowngradedError
from unibus.client._nats.dialer import NatsAddress
from unibus.client._nats.manager import MAX_ROOMS_PER_CONNECTION
from unibus.errors import CertificateRejectedError


class FakeNatsServer:
    """A minimal NATS server that can ignore pings, drop clients and enter lame duck mode."""

    def __init__(self) -> None:
        self.replies_to_pings = True
        self.accepts_clients = True
        self.connect_times: asyncio.Queue[float] = asyncio.Queue()
        self.port = 0
        self._writers: set[asyncio.StreamWriter] = set()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._writers.add(writer)
        self._send_info(writer)
        try:
            while line := await reader.readline():
                if line.startswith(b"CONNECT "):
                    self.connect_times.put_nowait(time.monotonic())
                if line == b"PING\r\n" and self.replies_to_pings:
                    writer.write(b"PONG\r\n")
                if line.startswith(b"SUB ") and not self.accepts_clients:
                    break
        except ConnectionError:
            pass
        finally:
            self._writers.discard(writer)
            writer.close()

    def enter_lame_duck(self) -> None:
        for writer in self._writers:
            self._send_info(writer, ldm=True)

    def _send_info(self, writer: asyncio.StreamWriter, **extra: object) -> None:
        info = {"server_id": "N", "version": "2.15.1", "max_payload": 1 << 20, "headers": True, "nonce": "n" * 16}
        writer.write(f"INFO {json.dumps(info | extra)}\r\n".encode())


class FailoverHarness(StubBus):
    """A connection manager that alternates between fake servers."""

    def __init__(self, servers: list[FakeNatsServer]) -> None:
        super().__init__(self._locate)
        self.servers = servers
        self.index = 0
        self.locate_error: Callable[[int], Exception | None] = lambda _: None
        self.manager = self.create_manager()

    @property
    def node_count(self) -> int:
        return len(self.servers)

    async def _locate(self) -> list[NatsAddress]:
        error = self.locate_error(self.index)
        if error is not None:
            raise error
        return [NatsAddress(f"nats://127.0.0.1:{self.servers[self.index].port}")]

    def demote_node(self) -> None:
        self.index = (self.index + 1) % len(self.servers)


@pytest.fixture
async def harness() -> AsyncIterator[FailoverHarness]:
    async with AsyncExitStack() as stack:
        servers = [FakeNatsServer(), FakeNatsServer()]
        for server in servers:
            listener = await stack.enter_async_context(await asyncio.start_server(server.serve, "127.0.0.1", 0))
            server.port = listener.sockets[0].getsockname()[1]
        harness = FailoverHarness(servers)
        stack.push_async_callback(harness.manager.close)
        await stack.enter_async_context(asyncio.timeout(20))
        yield harness


async def test_lame_duck_triggers_failover(harness: FailoverHarness) -> None:
    first = await harness.manager.acquire()
    harness.servers[0].enter_lame_duck()
    await first.closed.wait()
    assert await harness.manager.acquire() is not first
    assert (harness.index, harness.servers[1].connect_times.qsize()) == (1, 1)


async def test_only_server_is_kept_in_lame_duck_mode(harness: FailoverHarness) -> None:
    del harness.servers[1]
    first = await harness.manager.acquire()
    harness.servers[0].enter_lame_duck()
    await first.lame_duck.wait()
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(first.closed.wait(), 1.5)


async def test_failed_probe_triggers_failover(harness: FailoverHarness) -> None:
    first = await harness.manager.acquire()
    harness.servers[0].replies_to_pings = False
    harness.manager.report_timeout(first)
    await first.closed.wait()
    await harness.manager.acquire()
    assert harness.index == 1


async def test_occasional_timeout_keeps_connection(harness: FailoverHarness) -> None:
    first = await harness.manager.acquire()
    for _ in range(3):
        harness.manager.report_timeout(first)
        await first.nats.flush(2)
        first.record_reply()
    assert not first.closed.is_set()
    assert harness.index == 0


async def test_persistent_timeouts_trigger_failover(harness: FailoverHarness) -> None:
    first = await harness.manager.acquire()
    first.record_timeout(asyncio.get_running_loop().time() - 10)  # the first timeout was 10 s ago
    harness.manager.report_timeout(first)
    await first.closed.wait()
    await harness.manager.acquire()
    assert harness.index == 1


@pytest.mark.parametrize("error", [CertificateRejectedError("no"), TlsDowngradedError("no")])
async def test_tls_failure_is_fatal_only_on_all_nodes(harness: FailoverHarness, error: Exception) -> None:
    harness.locate_error = lambda index: error if index == 0 else None
    first = await harness.manager.acquire()
    assert harness.index == 1
    harness.locate_error = lambda _: error
    await first.close()
    with pytest.raises(type(error)):
        await harness.manager.acquire()


async def test_repeated_disconnects_back_off(harness: FailoverHarness) -> None:
    del harness.servers[1]
    server = harness.servers[0]
    harness.manager.start()
    first = await server.connect_times.get()
    server.accepts_clients = False
    for writer in list(server._writers):  # noqa: SLF001 - test helper
        writer.close()
    times = [first, *[await server.connect_times.get() for _ in range(5)]]
    assert times[-1] - times[-2] > 0.4


async def test_waiting_rooms_are_served_in_order(harness: FailoverHarness) -> None:
    rooms = [f"room {number}" for number in range(2 * MAX_ROOMS_PER_CONNECTION + 50)]
    connections = await asyncio.gather(*map(harness.manager.acquire, rooms))
    assert all(connection.covers(room, write=True) for connection, room in zip(connections, rooms, strict=True))
    first, second, third = dict.fromkeys(connections)
    assert set(rooms[:MAX_ROOMS_PER_CONNECTION]) == first.rooms
    assert set(rooms[MAX_ROOMS_PER_CONNECTION:-50]) == second.rooms
    assert set(rooms[-50:]) < third.rooms
    assert first.closed.is_set()
    assert second.closed.is_set()
    assert not third.closed.is_set()
    assert harness.servers[0].connect_times.qsize() == 3
    assert harness.catch_ups == 1, "the connections overlapped, so no announcement was missed"


async def test_cycling_through_rooms_needs_few_connections(harness: FailoverHarness) -> None:
    rooms = [f"room {number}" for number in range(MAX_ROOMS_PER_CONNECTION + 50)]
    for room in rooms:
        harness.manager.add_room(room)
    for room in 2 * rooms:
        assert (await harness.manager.acquire(room)).covers(room, write=True)
    assert harness.servers[0].connect_times.qsize() < 10
    await harness.manager.acquire(rooms[0])
    connection = await harness.manager.acquire(rooms[-1])
    assert len(connection.rooms) == MAX_ROOMS_PER_CONNECTION
    await harness.manager.close()
    assert connection.closed.is_set()
