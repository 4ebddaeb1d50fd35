"""Floods by unknown clients and by members must not disconnect anybody else or fill the log."""

import asyncio
import contextlib
import json
import socket
from collections.abc import Iterable
from contextlib import AsyncExitStack, ExitStack
from pathlib import Path

import nats.errors
import pytest
from nats.aio.msg import Msg

from tests.support.broker.harness import (
    ROOM,
    TIMEOUT,
    BrokerHarness,
    Member,
    can_connect,
    login_of,
    request_with_retry,
    try_login,
)
from tests.support.broker.privileged import kick_account, privileged_harness
from tests.support.broker.raw_client import log_in, raw_member
from tests.support.pki import LocalCA
from unibus.client._http.tls import create_tls_context
from unibus.model import subjects
from unibus.server.broker.process.config import MAX_CONTROL_LINE, MAX_PENDING
from unibus.server.broker.settings.tls import BrokerTls
from unibus.server.services.limits.log_throttle import UNKNOWN_CLIENTS_BURST

pytestmark = pytest.mark.deadlines("real")

OVERFLOW_BYTES = MAX_PENDING + (16 << 20)
"""More than a connection can buffer, including its socket buffers."""
LONG_NAME = "<" * (MAX_CONTROL_LINE - 500)
"""Nearly fills a CONNECT line, and grows sixteenfold in the callout request."""


def flood_logins(port: int) -> None:
    """Overflow the AUTH connection with oversized logins, and wait until all are rejected.

    This blocks the event loop, so that the daemon reads nothing meanwhile.
    """
    login = b"CONNECT " + json.dumps({"protocol": 1, "name": LONG_NAME}).encode() + b"\r\n"
    with ExitStack() as stack:
        sockets = []
        for _ in range(OVERFLOW_BYTES // (15 * MAX_CONTROL_LINE)):
            sock = stack.enter_context(socket.create_connection(("127.0.0.1", port)))
            sock.sendall(login)
            sockets.append(sock)
        for sock in sockets:
            with contextlib.suppress(OSError):
                while sock.recv(65_536):
                    pass


def flood_requests(senders: Iterable[tuple[Member, socket.socket]], times: int) -> None:
    """Send 1 MB delivery requests from each sender, blocking the event loop."""
    for member, connection in senders:
        connection.setblocking(True)
        subject = subjects.control(member.user, subjects.DELIVER).encode()
        with contextlib.suppress(ConnectionError):
            connection.sendall(b"PUB %s %d\r\n%s\r\n" % (subject, 1_000_000, bytes(1_000_000)) * times)
        connection.setblocking(False)


async def wait_for_login(harness: BrokerHarness, member: Member) -> None:
    """Retry until the member can log in."""
    async with asyncio.timeout(2 * TIMEOUT):
        while True:
            with contextlib.suppress(TimeoutError, nats.errors.Error):
                if await can_connect(harness, member):
                    return


async def test_login_flood_disconnects_nobody(harness: BrokerHarness) -> None:
    alice = harness.member(ROOM)
    async with harness.connect(alice) as alice_conn:
        flood_logins(harness.broker.client_port)
        await wait_for_login(harness, alice)
        assert (await alice_conn.publish())["seq"] == 1
    assert harness.broker.status().restarts == 0


async def test_request_flood_disconnects_nobody_else(harness: BrokerHarness) -> None:
    alice, mallory = harness.member(ROOM), harness.member(ROOM)
    async with harness.connect(alice) as alice_conn, AsyncExitStack() as stack:
        connections = []
        for _ in range(4):
            _, writer = await log_in(harness.broker.client_port, mallory)
            stack.push_async_callback(writer.wait_closed)
            stack.callback(writer.close)
            connections.append((mallory, stack.enter_context(writer.get_extra_info("socket").dup())))
        flood_requests(connections, OVERFLOW_BYTES // 4_000_000)
        assert "error" not in await request_with_retry(alice_conn)
        assert (await alice_conn.publish())["seq"] == 1
    assert harness.broker.status().restarts == 0


async def test_auth_connection_reconnects_after_certificate_renewal(tmp_path: Path) -> None:
    authority, pair = LocalCA(tmp_path / "pki"), tmp_path / "pair"

    def issue() -> None:
        pair.write_bytes(b"".join(path.read_bytes() for path in authority.server()))

    issue()
    with pair.open() as file:
        tls = BrokerTls(pair, None, None, (file.fileno(),))
        async with privileged_harness(tmp_path, tls, create_tls_context(authority.ca)) as bus:
            broker, alice = bus.harness.broker, bus.harness.member(ROOM)
            async with bus.harness.connect(alice) as alice_conn, bus.connect_as(bus.keys.system) as system:
                issue()
                await broker.renew_certificate()
                for _ in range(3):
                    await kick_account(system, "AUTH")
                    await wait_for_login(bus.harness, alice)
                await (await broker.supervisor.connect()).close()  # as the blob store does
                assert (await alice_conn.publish())["seq"] == 1
            assert broker.status().restarts == 0


async def test_oversized_connection_name_is_rejected(harness: BrokerHarness) -> None:
    alice = harness.member(ROOM)
    assert "Authorization" in await try_login(harness.broker.client_port, login_of(alice, name=LONG_NAME))
    await harness.log.wait_for("callout request too large")
    assert await try_login(harness.broker.client_port, login_of(alice, name="a" * 1000)) == "PONG"


async def test_rejected_logins_do_not_flood_log(harness: BrokerHarness) -> None:
    port, claim = harness.broker.client_port, {"nkey": "A" * 10_000, "sig": "x"}
    for _ in range(4):
        await asyncio.gather(*(try_login(port, lambda _: claim) for _ in range(50)))
    lines = [entry for entry in harness.log.entries if entry["level"] != "debug"]
    assert max(len(str(entry)) for entry in lines) < 1000
    rejections = [entry for entry in lines if entry["event"] == "login rejected"]
    assert UNKNOWN_CLIENTS_BURST <= len(rejections) < 150
    assert len(lines) < 400


async def test_malformed_messages_do_not_flood_log(harness: BrokerHarness) -> None:
    mallory, block = harness.member(ROOM), b"NATS/1.0 100 " + b"\xff" * 10_000 + b"\r\n\r\n"
    control = subjects.control(mallory.user, subjects.DELIVER)
    async with raw_member(harness.broker.client_port, mallory) as raw, harness.connect(mallory) as mallory_conn:
        for _ in range(100):
            await raw.publish(block, subject=control)
        await mallory_conn.request_delivery({})  # handled after all of the above
    assert not [entry for entry in harness.log.entries if entry["event"] == "nats-server connection error"]


async def test_connection_errors_do_not_flood_log(harness: BrokerHarness) -> None:
    core, finished = harness.broker.supervisor.running().conns.core, asyncio.Event()

    async def fail(message: Msg) -> None:
        if message.data:
            raise ValueError(message.data)
        finished.set()

    await core.subscribe("failing", cb=fail)
    for data in (*[b"x" * 10_000] * 100, b""):
        await core.publish("failing", data)
    await finished.wait()
    errors = [entry for entry in harness.log.entries if entry["event"] == "nats-server connection error"]
    assert 0 < len(errors) < 100
    assert max(len(str(entry)) for entry in errors) < 1000
