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

from tests.integration.server.broker.raw_headers import log_in, raw_member
from tests.integration.server.broker.stage import (
    ROOM,
    WAIT,
    Logbook,
    Member,
    Stage,
    TablePolicy,
    answered,
    can_connect,
    login_of,
    shake_hands,
)
from tests.integration.server.broker.watched import kick, watched
from tests.support.pki import Authority
from unibus.client._http.tls import make_context
from unibus.model import subjects
from unibus.server.broker.broker import Broker
from unibus.server.broker.options import BrokerOptions
from unibus.server.broker.process.config import MAX_CONTROL_LINE, MAX_PENDING
from unibus.server.broker.tls import BusTls
from unibus.server.services.log_throttle import STRANGERS_AT_ONCE

MORE = MAX_PENDING + (16 << 20)
"""More than a connection can buffer, including its socket buffers."""
LONGEST = "<" * (MAX_CONTROL_LINE - 500)
"""Nearly fills a CONNECT line, and grows sixteenfold in the callout request."""


def knock(port: int) -> None:
    """Overflow the AUTH connection with oversized logins, and wait until all are rejected.

    This blocks the event loop, so that the daemon reads nothing meanwhile.
    """
    login = b"CONNECT " + json.dumps({"protocol": 1, "name": LONGEST}).encode() + b"\r\n"
    with ExitStack() as stack:
        strangers = []
        for _ in range(MORE // (15 * MAX_CONTROL_LINE)):
            stranger = stack.enter_context(socket.create_connection(("127.0.0.1", port)))
            stranger.sendall(login)
            strangers.append(stranger)
        for stranger in strangers:
            with contextlib.suppress(OSError):
                while stranger.recv(65_536):
                    pass


def ask_much(askers: Iterable[tuple[Member, socket.socket]], times: int) -> None:
    """Send 1 MB delivery requests from each sender, blocking the event loop."""
    for member, connection in askers:
        connection.setblocking(True)
        subject = subjects.control(member.user, subjects.DELIVER).encode()
        with contextlib.suppress(ConnectionError):
            connection.sendall(b"PUB %s %d\r\n%s\r\n" % (subject, 1_000_000, bytes(1_000_000)) * times)
        connection.setblocking(False)


async def let_in(stage: Stage, member: Member) -> None:
    """Retry until the member can log in."""
    async with asyncio.timeout(2 * WAIT):
        while True:
            with contextlib.suppress(TimeoutError, nats.errors.Error):
                if await can_connect(stage, member):
                    return


async def test_strangers_cannot_end_anybodys_connection(stage: Stage) -> None:
    alice = stage.member(ROOM)
    async with stage.connect(alice) as a:
        knock(stage.plane.client_port)
        await let_in(stage, alice)
        assert (await a.publish())["seq"] == 1
    assert stage.plane.status().restarts == 0


async def test_members_cannot_either(stage: Stage) -> None:
    alice, mallory = stage.member(ROOM), stage.member(ROOM)
    async with stage.connect(alice) as a, AsyncExitStack() as stack:
        connections = []
        for _ in range(4):
            _, writer = await log_in(stage.plane.client_port, mallory)
            stack.push_async_callback(writer.wait_closed)
            stack.callback(writer.close)
            connections.append((mallory, stack.enter_context(writer.get_extra_info("socket").dup())))
        ask_much(connections, MORE // 4_000_000)
        assert "error" not in await answered(a)
        assert (await a.publish())["seq"] == 1
    assert stage.plane.status().restarts == 0


async def test_a_broken_link_to_who_asks_for_strangers_is_made_again(tmp_path: Path) -> None:
    authority, pair = Authority(tmp_path / "pki"), tmp_path / "pair"

    def issue() -> None:
        pair.write_bytes(b"".join(path.read_bytes() for path in authority.server()))

    issue()
    with pair.open() as file:
        tls = BusTls(pair, None, None, (file.fileno(),))
        async with watched(tmp_path, tls, make_context(authority.ca)) as bus:
            plane, alice = bus.stage.plane, bus.stage.member(ROOM)
            async with bus.stage.connect(alice) as a, bus.inside(bus.keys.system) as system:
                issue()
                await plane.renew_certificate()
                for _ in range(3):
                    await kick(system, "AUTH")
                    await let_in(bus.stage, alice)
                await (await plane.core_dial()).close()  # as the blob store does
                assert (await a.publish())["seq"] == 1
            assert plane.status().restarts == 0


@pytest.mark.parametrize("said", [b"", b"GET / HTTP/1.1\r\nHost: h\r\nX: "], ids=["nothing", "half a request"])
async def test_who_never_asks_for_a_websocket_does_not_keep_a_connection(tmp_path: Path, said: bytes) -> None:
    """Such sockets do not count towards the connection limit."""
    plane = Broker(BrokerOptions(tmp_path, port=0, ws_host="127.0.0.1"), TablePolicy(), Logbook().logger)
    await plane.start()
    try:
        port = int(str(plane.status().websocket).rpartition(":")[2])
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(said)
        async with asyncio.timeout(WAIT):
            await reader.read()
        writer.close()
    finally:
        await plane.stop()


async def test_nobody_is_let_in_under_a_name_that_fills_the_daemons_lists(stage: Stage) -> None:
    alice = stage.member(ROOM)
    assert "Authorization" in await shake_hands(stage.plane.client_port, login_of(alice, name=LONGEST))
    await stage.log.heard("callout request too large")
    assert await shake_hands(stage.plane.client_port, login_of(alice, name="a" * 1000)) == "PONG"


async def test_who_is_refused_does_not_fill_the_log(stage: Stage) -> None:
    port, claim = stage.plane.client_port, {"nkey": "A" * 10_000, "sig": "x"}
    for _ in range(4):
        await asyncio.gather(*(shake_hands(port, lambda _: claim) for _ in range(50)))
    lines = [entry for entry in stage.log.entries if entry["level"] != "debug"]
    assert max(len(str(entry)) for entry in lines) < 1000
    refused = [entry for entry in lines if entry["event"] == "login rejected"]
    assert STRANGERS_AT_ONCE <= len(refused) < 150
    assert len(lines) < 400


async def test_nor_does_what_members_send_that_cannot_be_read(stage: Stage) -> None:
    mallory, block = stage.member(ROOM), b"NATS/1.0 100 " + b"\xff" * 10_000 + b"\r\n\r\n"
    control = subjects.control(mallory.user, subjects.DELIVER)
    async with raw_member(stage.plane.client_port, mallory) as raw, stage.connect(mallory) as m:
        for _ in range(100):
            await raw.publish(block, subject=control)
        await m.ask({})  # handled after all of the above
    told = [entry for entry in stage.log.entries if entry["event"] == "nats-server connection error"]
    assert 0 < len(told) < 100
    assert max(len(str(entry)) for entry in told) < 1000
