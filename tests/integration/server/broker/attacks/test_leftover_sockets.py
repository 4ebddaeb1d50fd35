"""The daemon closes the sockets that nats-server keeps for disconnected clients, and no others."""

import asyncio
import errno
import socket
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from tests.support.broker.harness import ROOM, TIMEOUT, BrokerHarness, LogRecorder, Member, TablePolicy, build_broker
from tests.support.held_socket import BLOCKING_MEGABYTES, build_backlog, build_overflow, is_open, log_in, wait_reset
from tests.support.pki import LocalCA
from tests.support.polling import eventually
from tests.support.processes import nats_server_pids
from unibus.model.subjects import room_signals
from unibus.server.broker.process import connz
from unibus.server.broker.settings.options import BrokerOptions
from unibus.server.broker.settings.tls import BrokerTls
from unibus.server.broker.system_connections import SystemConnections

CLOSED = "closed the socket of a disconnected client"
IPPROTO_MPTCP = 262  # some builds of Python lack this constant
SOL_MPTCP = 284
MPTCP_INFO = 1


@asynccontextmanager
async def run_broker(home: Path, host: str) -> AsyncIterator[BrokerHarness]:
    """Run a broker with TLS, whose nats-server by itself keeps a blocked socket for two minutes."""
    pair = home / "server.pem"
    pair.write_bytes(b"".join(path.read_bytes() for path in LocalCA(home / "pki").server()))
    tls = BrokerTls(pair, None, None, ())
    log, policy = LogRecorder(), TablePolicy()
    broker = build_broker(BrokerOptions(home, host=host, port=0, tls=tls), policy, log.logger)
    await broker.start()
    try:
        yield BrokerHarness(broker, policy, log, tls.context())
    finally:
        await broker.stop()


def to_self(member: Member) -> str:
    return room_signals(ROOM, member.user, member.user)


async def block(harness: BrokerHarness, member: Member) -> socket.socket:
    """Log in, and return once nats-server's write to the connection blocks."""
    session = harness.broker.supervisor.running()
    connection = socket.create_connection((session.context.options.host, harness.broker.client_port))
    connection = await asyncio.to_thread(log_in, connection, member.login, tls=True)
    await asyncio.to_thread(connection.sendall, build_backlog(to_self(member)))
    async with asyncio.timeout(TIMEOUT):
        while True:
            entries = await connz.fetch_all_connections(session.conns)
            if any(entry.port == connection.getsockname()[1] and entry.pending_bytes > 10**7 for entry in entries):
                return connection


@pytest.mark.parametrize("host", ["127.0.0.1", "::1"])
async def test_revoked_socket_is_closed_and_a_slow_reader_is_not(tmp_path: Path, host: str) -> None:
    async with run_broker(tmp_path, host) as harness:
        mallory, bob = harness.member(ROOM), harness.member(ROOM)
        with await block(harness, bob) as honest, await block(harness, mallory) as revoked:
            await harness.broker.disconnect(mallory.user)
            await asyncio.to_thread(wait_reset, revoked)
            await harness.log.wait_for(CLOSED, address=host)

            with honest.makefile("rb") as backlog:
                size = BLOCKING_MEGABYTES * 1_000_000
                assert len(await asyncio.to_thread(backlog.read, size)) == size
            assert is_open(honest)


async def test_revoked_socket_is_closed_on_a_python_without_pidfd_open(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delattr("os.pidfd_open", raising=False)  # as in conda's builds
    async with run_broker(tmp_path, "127.0.0.1") as harness:
        mallory = harness.member(ROOM)
        with await block(harness, mallory) as revoked:
            await harness.broker.disconnect(mallory.user)
            await asyncio.to_thread(wait_reset, revoked)
            await harness.log.wait_for(CLOSED)


async def test_socket_is_closed_if_its_backlog_overflows_before_the_revocation(tmp_path: Path) -> None:
    async with run_broker(tmp_path, "127.0.0.1") as harness:
        mallory = harness.member(ROOM)
        with await block(harness, mallory) as held:
            with suppress(OSError):  # the reset may come first
                await asyncio.to_thread(held.sendall, build_overflow(to_self(mallory)))
            await asyncio.to_thread(wait_reset, held)
            await harness.log.wait_for(CLOSED)


def create_multipath_socket() -> socket.socket:
    """Return a Multipath TCP socket, or a plain one if the kernel lacks Multipath TCP or has it turned off."""
    try:
        return socket.socket(proto=IPPROTO_MPTCP)
    except OSError as error:
        if error.errno not in {errno.EPROTONOSUPPORT, errno.ENOPROTOOPT}:
            raise
        return socket.socket()


async def test_client_cannot_add_paths_with_multipath_tcp(harness: BrokerHarness) -> None:
    # Without Multipath TCP in the kernel, only this first assertion can fail.
    (pid,) = nats_server_pids(harness.broker.supervisor.running().context.options.data_dir)
    environment = await asyncio.to_thread(Path(f"/proc/{pid}/environ").read_bytes)
    assert b"GODEBUG=multipathtcp=0" in environment.split(b"\0")

    with create_multipath_socket() as connection:
        connection.connect(("127.0.0.1", harness.broker.client_port))
        await asyncio.to_thread(log_in, connection, harness.member(ROOM).login)
        with pytest.raises(OSError, match="not supported"):  # the connection has fallen back to plain TCP
            connection.getsockopt(SOL_MPTCP, MPTCP_INFO, 8)


async def test_listing_misses_no_connection_while_others_close(
    harness: BrokerHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connz, "PAGE_SIZE", 2)
    conns = harness.broker.supervisor.running().conns
    with ExitStack() as stack:
        clients = []
        for _ in range(12):
            connection = stack.enter_context(socket.create_connection(("127.0.0.1", harness.broker.client_port)))
            clients.append(await asyncio.to_thread(log_in, connection, harness.member(ROOM).login))
        leaving, staying = clients[:4], clients[4:]
        query = SystemConnections.query

        async def close_one_and_query(self: SystemConnections, model: Any, target: str, body: Any = None) -> Any:
            if leaving and body and body.get("auth") and body["offset"] >= 8:  # behind those that leave
                leaving.pop().close()
                await eventually(lambda: harness.broker.status().connections == len(leaving) + len(staying))
            return await query(self, model, target, body)

        monkeypatch.setattr(SystemConnections, "query", close_one_and_query)
        listed = {entry.port for entry in await connz.fetch_all_connections(conns)}
        assert not leaving
        assert listed >= {client.getsockname()[1] for client in staying}
