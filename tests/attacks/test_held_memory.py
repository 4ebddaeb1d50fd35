"""One member, or one address, cannot make the daemon hold much memory by leaving things unfinished."""

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator

import pytest
from websockets.asyncio.client import ClientConnection, connect
from websockets.exceptions import WebSocketException
from websockets.protocol import State

from tests.integration.bus.blobs.test_memory import peak_rss
from tests.support.builders import identity, user
from tests.support.bus import RunningBus
from tests.support.daemon import Daemon
from unibus.crypto.encoding import b64u
from unibus.server.http.routes.relay import MAX_MESSAGE_BYTES

pytestmark = pytest.mark.system
MAX_GROWTH = 100 * 2**20
UNFINISHED_MESSAGE = b"\x82\xff" + (MAX_MESSAGE_BYTES - 1).to_bytes(8, "big") + bytes(MAX_MESSAGE_BYTES - 100)


class Victim:
    """A daemon with the users ada and bob, and the sockets that attack it."""

    def __init__(self, daemon: Daemon, bus: str) -> None:
        self.daemon, self.bus = daemon, bus
        self.transports: list[asyncio.WriteTransport] = []
        self._baseline = peak_rss(daemon.process.pid)

    async def growth(self) -> int:
        await asyncio.sleep(0.5)  # for the daemon to read what was sent
        return peak_rss(self.daemon.process.pid) - self._baseline

    async def open_relay(self) -> ClientConnection:
        socket = await connect(f"ws{self.daemon.url[4:]}/v1/nats", proxy=None, ping_interval=None)
        self.transports.append(socket.transport)
        return socket

    async def log_in(self, name: str) -> ClientConnection | None:
        socket, login = await self.open_relay(), identity(name).nats_login(self.bus, user(name))
        nonce = json.loads((await socket.recv(decode=False)).removeprefix(b"INFO "))["nonce"]
        options = {"nkey": login.key.public, "sig": b64u(login.key.sign(nonce.encode())), "auth_token": login.token()}
        await socket.send(f"CONNECT {json.dumps(options | {'verbose': False})}\r\nPING\r\n")
        return socket if b"PONG" in await socket.recv(decode=False) else None


@pytest.fixture
async def victim(node: RunningBus) -> AsyncIterator[Victim]:
    daemon = await node.launch()
    victim = Victim(daemon, await node.bootstrap("bob"))
    yield victim
    for transport in victim.transports:
        transport.abort()
    await asyncio.sleep(0.1)


async def test_unfinished_websocket_messages(victim: Victim) -> None:
    for _ in range(100):
        if socket := await victim.log_in("bob"):
            socket.transport.write(UNFINISHED_MESSAGE)
    assert await victim.growth() < MAX_GROWTH
    assert await victim.log_in("ada")
    for transport in victim.transports:
        transport.abort()
    await asyncio.sleep(0.5)
    assert await victim.log_in("bob")


async def test_unfinished_websocket_messages_before_login(victim: Victim) -> None:
    async def attack() -> None:
        with contextlib.suppress(WebSocketException, OSError):
            if (relay := await victim.open_relay()).state is State.OPEN:  # the node may have closed it already
                relay.transport.write(UNFINISHED_MESSAGE[: 2**20])

    await asyncio.gather(*(attack() for _ in range(250)))
    assert await victim.growth() < MAX_GROWTH
