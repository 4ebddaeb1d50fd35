"""Request smuggling, against a real node.

If a proxy and the node framed a request differently, one client's bytes could become another's request. Ambiguous
framing is therefore rejected, and only the plainest requests leave the connection open.
"""

import asyncio
import re
from collections.abc import AsyncIterator

import pytest
import pytest_asyncio

from tests.support.node_options import node_options
from tests.support.smuggling import AMBIGUOUS, BAD_LINE_ENDINGS, CHUNKED, NEXT, POST, to_wire
from unibus.server.daemon.node import open_node

pytestmark = pytest.mark.asyncio(loop_scope="module")

_STATUS = re.compile(rb"HTTP/1\.[01] ([0-9]{3}) ")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def port(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[int]:
    async with open_node(node_options(tmp_path_factory.mktemp("framing") / "data")) as node:
        yield node.http_port


async def statuses(port: int, data: bytes) -> list[int]:
    """Return the status of each response until the node closes the connection."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        writer.write(data)
        async with asyncio.timeout(20):
            return [int(status) for status in _STATUS.findall(await reader.read())]
    finally:
        writer.close()


@pytest.mark.parametrize(
    "data",
    [*map(to_wire, AMBIGUOUS.values()), *BAD_LINE_ENDINGS.values()],
    ids=[*AMBIGUOUS, *BAD_LINE_ENDINGS],
)
async def test_ambiguous_framing_is_rejected(port: int, data: bytes) -> None:
    assert (await statuses(port, data + to_wire(NEXT)))[-1:] == [400]
    assert await statuses(port, to_wire(NEXT)) == [200]


UNAMBIGUOUS = {
    "a request in a body": (f"{POST}Content-Length: {len(to_wire(NEXT))}\n\n{NEXT}", 403),
    "another method in a header": ("GET /v1/bus HTTP/1.1\nHost: h\nX-HTTP-Method-Override: POST\n\n", 200),
    "another address in a header": ("GET /livez HTTP/1.1\nHost: h\nX-Original-URL: /nowhere\n\n", 200),
    "hop-by-hop headers": ("GET /livez HTTP/1.1\nHost: h\nConnection: Host, Signature\n\n", 200),
    "dot segments": ("GET /v1/../livez HTTP/1.1\nHost: h\n\n", 404),
    "encoded dot segments": ("GET /v1/%2e%2e/livez HTTP/1.1\nHost: h\n\n", 404),
    "an encoded slash": ("GET /v1%2fbus HTTP/1.1\nHost: h\n\n", 404),
    "a path that looks like a host": ("GET //h/livez HTTP/1.1\nHost: h\n\n", 404),
    "an encoding cut short": ("GET /livez%2 HTTP/1.1\nHost: h\n\n", 404),
    "bytes that are no text": ("GET /v1/rooms/%ff/records HTTP/1.1\nHost: h\n\n", 401),
    "half a character": ("GET /v1/rooms/%ed%a0%80/records HTTP/1.1\nHost: h\n\n", 401),
    "a parameter of the path": ("GET /livez;x=1 HTTP/1.1\nHost: h\n\n", 404),
}


@pytest.mark.parametrize(("text", "status"), UNAMBIGUOUS.values(), ids=UNAMBIGUOUS)
async def test_pipelined_request_is_framed_correctly(port: int, text: str, status: int) -> None:
    assert await statuses(port, to_wire(text + NEXT)) == [status, 200]


UNUSUAL = {
    "chunks": (f"{CHUNKED}3\nabc\n0\n\n", 403),
    "chunks with a header after them": (f"{CHUNKED}0\nX: y\n\n", 403),
    "a body that nobody asked for": ("GET /livez HTTP/1.1\nHost: h\nContent-Length: 3\n\nabc", 200),
    "HEAD, whose response has no body": ("HEAD /v1/bus HTTP/1.1\nHost: h\n\n", 200),
    "HEAD of what needs a signature": ("HEAD /v1/directory/records HTTP/1.1\nHost: h\n\n", 405),
    "HEAD with a body": ("HEAD /livez HTTP/1.1\nHost: h\nContent-Length: 3\n\nabc", 200),
    "OPTIONS": ("OPTIONS /v1/bus HTTP/1.1\nHost: h\n\n", 405),
    "OPTIONS of everything": ("OPTIONS * HTTP/1.1\nHost: h\n\n", 404),
    "TRACE, which would show headers": ("TRACE /livez HTTP/1.1\nHost: h\n\n", 405),
    "an upgrade that is not taken": ("GET /livez HTTP/1.1\nHost: h\nConnection: upgrade\nUpgrade: websocket\n\n", 200),
    "a tunnel that is not made": ("CONNECT h:80 HTTP/1.1\nHost: h\n\n", 404),
    "a tunnel with a body": (f"CONNECT h:80 HTTP/1.1\nHost: h\nContent-Length: {len(to_wire(NEXT))}\n\n", 404),
    "an upgrade with an unknown coding": (
        "GET /livez HTTP/1.1\nHost: h\nConnection: upgrade\nUpgrade: websocket\nTransfer-Encoding: xchunked\n\n",
        200,
    ),
    "an expectation": (f"{POST}Expect: nothing\nContent-Length: 3\n\nabc", 417),
    "HTTP/1.0": ("GET /livez HTTP/1.0\nConnection: keep-alive\n\n", 200),
}


@pytest.mark.parametrize(("text", "status"), UNUSUAL.values(), ids=UNUSUAL)
async def test_unusual_request_is_the_last_of_its_connection(port: int, text: str, status: int) -> None:
    assert await statuses(port, to_wire(text + NEXT)) == [status]


HOSTS = ["", 'a"<script>', "[::1", "h:99999999", "a b", "h\u00e9", "evil.example", "h, i"]


@pytest.mark.parametrize("host", HOSTS)
async def test_host_header_is_never_reflected(port: int, host: str) -> None:
    """Reflecting it would allow script injection or cache poisoning."""
    for target in ("/", "/openapi.json", "/v1/bus", "/healthz", "/nowhere", "/v1/"):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(
            to_wire(f"GET {target} HTTP/1.1\nHost: {host}\nX-Forwarded-Host: seen.example\nConnection: close\n\n")
        )
        async with asyncio.timeout(20):
            response = await reader.read()
        writer.close()
        assert response.startswith(b"HTTP/1.")
        assert b"location:" not in response.partition(b"\r\n\r\n")[0].lower()
        for marker in ("seen.example", "evil.example", "<script>", "99999999"):
            assert marker.encode() not in response
