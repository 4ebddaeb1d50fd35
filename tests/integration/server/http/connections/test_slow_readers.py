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

from tests.integration.server.http.raw_server import raw_request, serve
from tests.support.pki import LocalCA
from unibus.client._http.tls import create_tls_context
from unibus.server.http.limits import HttpLimits


async def zeros(request: web.Request) -> web.StreamResponse:
    """Respond with `size` zero bytes through a small send buffer."""
    assert request.transport is not None
    request.transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 16_384)
    return web.Response(body=bytes(int(request.query["size"])))


def start_download(port: int, size: int, client_tls: ssl.SSLContext | None = None) -> socket.socket:
    """Request `size` bytes through a small receive buffer and read the first."""
    connection = socket.socket()
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 8192)
    connection.settimeout(10)
    connection.connect(("127.0.0.1", port))
    if client_tls is not None:
        connection = client_tls.wrap_socket(connection, server_hostname="127.0.0.1")
    connection.sendall(raw_request("GET", f"/?size={size}", [("Host", "h")]))
    assert connection.recv(1)
    return connection


def read_remaining(connection: socket.socket, size: int) -> int:
    """Read until `size` bytes or EOF, and return the count."""
    received = 0
    with suppress(ConnectionError), connection:
        while received < size and (block := connection.recv(2**16)):
            received += len(block)
    return received


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_connection_with_buffered_tls_data_is_not_evicted(
    run: Callable[[Coroutine[None, None, None]], None], tmp_path: Path
) -> None:
    """asyncio and uvloop transports report buffered data differently."""
    run(connect_during_download(tmp_path))


async def connect_during_download(tmp_path: Path) -> None:
    """Connect to a full listener whose only connection still has unsent data."""
    ca = LocalCA(tmp_path / "pki")
    client_tls = create_tls_context(ca.ca)
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(*ca.server())
    size = 60_000
    async with serve([web.get("/", zeros)], tls=tls, limits=HttpLimits(connections=1)) as server:
        connection = await asyncio.to_thread(start_download, server.port, size, client_tls)
        await asyncio.sleep(0.1)
        _, newcomer = await asyncio.open_connection("127.0.0.1", server.port, ssl=client_tls)
        assert await asyncio.to_thread(read_remaining, connection, size) >= size
        newcomer.close()


async def test_shutdown_does_not_truncate_a_response() -> None:
    size = 4_000_000
    async with serve([web.get("/", zeros)]) as server:
        connection = await asyncio.to_thread(start_download, server.port, size)
        await asyncio.sleep(0.1)
    assert await asyncio.to_thread(read_remaining, connection, size) >= size
