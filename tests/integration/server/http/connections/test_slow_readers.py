"""A slow reader gets its whole response, despite eviction pressure or shutdown."""

import asyncio
import socket
import ssl
from collections.abc import Callable, Coroutine
from contextlib import suppress
from pathlib import Path

import pytest
import uvloop
from aiohttp import web

from tests.integration.server.http.serving import raw, serving
from tests.support.pki import Authority
from unibus.client._http.tls import make_context
from unibus.server.http.limits import Limits


async def zeros(request: web.Request) -> web.StreamResponse:
    """Respond with `size` zero bytes through a small send buffer."""
    assert request.transport is not None
    request.transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 16_384)
    return web.Response(body=bytes(int(request.query["size"])))


def asked(port: int, size: int, trust: ssl.SSLContext | None = None) -> socket.socket:
    """Request `size` bytes through a small receive buffer and read the first."""
    connection = socket.socket()
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 8192)
    connection.settimeout(10)
    connection.connect(("127.0.0.1", port))
    if trust is not None:
        connection = trust.wrap_socket(connection, server_hostname="127.0.0.1")
    connection.sendall(raw("GET", f"/?size={size}", [("Host", "h")]))
    assert connection.recv(1)
    return connection


def rest(connection: socket.socket, size: int) -> int:
    """Read until `size` bytes or EOF, and return the count."""
    taken = 0
    with suppress(ConnectionError), connection:
        while taken < size and (block := connection.recv(2**16)):
            taken += len(block)
    return taken


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_a_newcomer_does_not_cut_what_waits_below_tls(
    run: Callable[[Coroutine[None, None, None]], None], tmp_path: Path
) -> None:
    """asyncio and uvloop transports report buffered data differently."""
    run(newcomer(tmp_path))


async def newcomer(tmp_path: Path) -> None:
    """Connect to a full listener whose only connection still has unsent data."""
    authority = Authority(tmp_path / "pki")
    trust = make_context(authority.ca)
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(*authority.server())
    size = 60_000
    async with serving([web.get("/", zeros)], tls=tls, limits=Limits(connections=1)) as server:
        connection = await asyncio.to_thread(asked, server.port, size, trust)
        await asyncio.sleep(0.1)
        _, newcomer = await asyncio.open_connection("127.0.0.1", server.port, ssl=trust)
        assert await asyncio.to_thread(rest, connection, size) >= size
        newcomer.close()


async def test_a_node_that_stops_does_not_cut_it_either() -> None:
    size = 4_000_000
    async with serving([web.get("/", zeros)]) as server:
        connection = await asyncio.to_thread(asked, server.port, size)
        await asyncio.sleep(0.1)
    assert await asyncio.to_thread(rest, connection, size) >= size
