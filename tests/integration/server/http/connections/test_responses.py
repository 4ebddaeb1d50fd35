"""Sending responses: common headers, back pressure and memory use."""

import asyncio
import gc
import socket
import tracemalloc
import weakref
from collections.abc import Sequence

import pytest
from aiohttp import hdrs, web

from tests.integration.server.http.raw_server import raw_request, serve
from tests.support.polling import eventually
from unibus.server.http.body import send_block

BODY = b'{"a":1}'
HOST = ("Host", "h")
CLOSE = [("Connection", "close")]


async def whole(_request: web.Request) -> web.Response:
    return web.Response(body=BODY, status=201)


async def smuggling(_request: web.Request) -> web.Response:
    response = web.Response(body=BODY)
    response.headers[hdrs.ETAG] = '"a"\r\nSet-Cookie: b'
    return response


ROUTES = (web.get("/whole", whole), web.get("/smuggling", smuggling))


def build_request(
    target: str, headers: Sequence[tuple[str, str]] = (), method: str = "GET", version: str = "1.1"
) -> bytes:
    return raw_request(method, target, [HOST, *headers], version=version)


async def response_lines(port: int, data: bytes) -> list[bytes]:
    """Send `data` and return all lines until EOF, with variable header values removed."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        writer.write(data)
        lines = (await reader.read()).split(b"\r\n")
    finally:
        writer.close()
    return [line.partition(b": ")[0] if line.startswith((b"Date", b"Unibus-Nonce")) else line for line in lines]


@pytest.mark.parametrize(
    ("method", "headers", "version", "response_count"),
    [
        ("GET", [], "1.1", 2),
        ("HEAD", [], "1.1", 1),
        ("GET", [("Connection", "close")], "1.1", 1),
        ("GET", [], "1.0", 1),
        ("GET", [("Connection", "keep-alive")], "1.0", 1),
        ("GET", [("Connection", "upgrade"), ("Upgrade", "websocket")], "1.1", 1),
    ],
    ids=["simple", "head", "last", "old", "old with keep-alive", "upgrade"],
)
async def test_keep_alive_and_common_headers(
    method: str, headers: list[tuple[str, str]], version: str, response_count: int
) -> None:
    after = build_request("/nowhere", CLOSE) if response_count == 2 else b""
    async with serve(ROUTES) as server, asyncio.timeout(10):
        lines = await response_lines(server.port, build_request("/whole", headers, method, version) + after)
    assert b"".join(lines).count(b"HTTP/1.") == lines.count(b"Date") == lines.count(b"Unibus-Nonce") == response_count
    assert (BODY in b"".join(lines)) == (method != "HEAD")


async def test_draining_sets_connection_close() -> None:
    async with serve(ROUTES, draining=lambda: True) as server, asyncio.timeout(10):
        lines = await response_lines(server.port, build_request("/whole") * 2)
    assert lines.count(b"HTTP/1.1 201 Created") == lines.count(b"Connection: close") == 1


async def test_header_injection_is_blocked() -> None:
    async with serve(ROUTES) as server, asyncio.timeout(10):
        assert await response_lines(server.port, build_request("/smuggling")) == [b""]


async def test_back_pressure() -> None:
    started = 0

    async def large(_request: web.Request) -> web.Response:
        nonlocal started
        started += 1
        return web.Response(body=b"a" * 2**22)

    async with serve([*ROUTES, web.get("/large", large)]) as server, asyncio.timeout(20):
        _, writer = await asyncio.open_connection("127.0.0.1", server.port)
        writer.write(build_request("/large") * 20)
        await response_lines(server.port, build_request("/whole") * 200 + build_request("/nowhere", CLOSE))
        assert started < 10  # the kernel buffers some
        writer.transport.abort()


async def test_idle_connection_retains_no_response() -> None:
    """500 idle connections that each retained a page would use almost a gigabyte."""
    responses: list[web.Response] = []

    async def page(_request: web.Request) -> web.Response:
        responses.append(web.Response(body=BODY))
        return responses[0]

    async with serve([web.get("/page", page)]) as server, asyncio.timeout(10):
        reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
        writer.write(build_request("/page"))
        await reader.readuntil(BODY)
        assert [response.body for response in responses] == [None]
        writer.close()


async def test_aborted_response_is_freed() -> None:
    """The last block must be freed without waiting for the garbage collector."""
    sent: list[weakref.ref[memoryview]] = []

    async def endless(request: web.Request) -> web.StreamResponse:
        response = web.StreamResponse()
        await response.prepare(request)
        block = memoryview(bytes(2**24))  # larger than the socket buffer
        sent.append(weakref.ref(block))
        while True:
            await send_block(response, block)  # type: ignore[arg-type]  # bytes do not support weak references

    gc.disable()
    try:
        async with serve([web.get("/endless", endless)]) as server, asyncio.timeout(10):
            with socket.create_connection(("127.0.0.1", server.port)) as client:
                client.sendall(build_request("/endless"))
                await asyncio.to_thread(client.recv, 1)
            await eventually(lambda: sent[0]() is None)
    finally:
        gc.enable()


async def test_invalid_input_behind_a_slow_request_is_not_queued() -> None:
    started, release = asyncio.Event(), asyncio.Event()

    async def slow(_request: web.Request) -> web.Response:
        started.set()
        await release.wait()
        return web.Response()

    data = b"x" * 2**25
    async with serve([web.get("/slow", slow)]) as server:
        tracemalloc.start()
        try:
            with socket.create_connection(("127.0.0.1", server.port), timeout=30) as client:
                client.sendall(build_request("/slow"))
                await started.wait()
                await asyncio.to_thread(client.sendall, data)
                assert tracemalloc.get_traced_memory()[0] < 4 * 2**20
        finally:
            tracemalloc.stop()
            release.set()
