"""A crowd's TLS handshakes take turns, so that established connections are still served."""

import asyncio
import select
import socket
import ssl
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
from aiohttp import web

from tests.integration.server.http.raw_server import raw_request, read_response, serve
from tests.support.pki import LocalCA
from tests.support.polling import eventually
from unibus._transport.handshake_queue import HandshakeQueue
from unibus.client._http.tls import create_tls_context

CROWD = 60


def create_client_hello(context: ssl.SSLContext) -> bytes:
    outgoing = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname="localhost").do_handshake()
    return outgoing.read()


@pytest.mark.parametrize("tls_optional", [False, True])
async def test_request_is_served_before_a_crowd_that_arrived_first(tmp_path: Path, *, tls_optional: bool) -> None:
    crowd: list[socket.socket] = []

    def count_answered() -> int:
        poll = select.poll()
        for connection in crowd:
            poll.register(connection, select.POLLIN)
        return len(poll.poll(0))

    async def report(_request: web.Request) -> web.Response:
        return web.json_response({"answered": count_answered()})

    ca = LocalCA(tmp_path / "pki")
    client_tls = create_tls_context(ca.ca)
    server_tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    server_tls.load_cert_chain(*ca.server())
    async with serve([web.get("/", report)], tls=server_tls, tls_optional=tls_optional) as server:
        with ExitStack() as stack:
            reader, writer = await asyncio.open_connection("127.0.0.1", server.port, ssl=client_tls)
            stack.callback(writer.transport.abort)
            crowd += [stack.enter_context(socket.create_connection(("127.0.0.1", server.port))) for _ in range(CROWD)]
            await eventually(lambda: server.connections() == CROWD + 1)

            hello = create_client_hello(client_tls)
            for connection in crowd:
                connection.sendall(hello)
            writer.write(raw_request("GET", "/", [("Host", "h")]))
            assert (await read_response(reader)).body["answered"] < CROWD / 4
            await eventually(lambda: count_answered() == CROWD)


async def test_newest_handshake_goes_first_and_a_closed_one_never() -> None:
    queue = HandshakeQueue()
    started: list[str] = []
    starts = {name: lambda name=name: started.append(name) for name in ("old", "closed", "new", "over the limit")}
    for name, start in starts.items():
        queue.add(start, low_priority=name == "over the limit")
    queue.discard(starts["closed"])
    await eventually(lambda: len(started) == 3)
    assert started == ["new", "old", "over the limit"]
