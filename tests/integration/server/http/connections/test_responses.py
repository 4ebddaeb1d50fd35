"""Sending responses: common headers, back pressure and memory use."""

import asyncio
import gc
import socket
import tracemalloc
import weakref
from collections.abc import Sequence

import pytest
from aiohttp import hdrs, web

from tests.integration.server.http.serving import raw, serving
from unibus.server.http.body import send_block

BODY = b'{"a":1}'
HOST = ("Host", "h")
LAST = [("Connection", "close")]


async def whole(_request: web.Request) -> web.Response:
    return web.Response(body=BODY, status=201)


async def smuggling(_request: web.Request) -> web.Response:
    answer = web.Response(body=BODY)
    answer.headers[hdrs.ETAG] = '"a"\r\nSet-Cookie: b'
    return answer


ROUTES = (web.get("/whole", whole), web.get("/smuggling", smuggling))


def ask(target: str, headers: Sequence[tuple[str, str]] = (), method: str = "GET", version: str = "1.1") -> bytes:
    return raw(method, target, [HOST, *headers], version=version)


async def answered(port: int, data: bytes) -> list[bytes]:
    """Send `data` and return all lines until EOF, with variable header values removed."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        writer.write(data)
        got = (await reader.read()).split(b"\r\n")
    finally:
        writer.close()
    return [line.partition(b": ")[0] if line.startswith((b"Date", b"Unibus-Nonce")) else line for line in got]


@pytest.mark.parametrize(
    ("method", "headers", "version", "answers"),
    [
        ("GET", [], "1.1", 2),
        ("HEAD", [], "1.1", 2),
        ("GET", [("Connection", "close")], "1.1", 1),
        ("GET", [], "1.0", 1),
        ("GET", [("Connection", "keep-alive")], "1.0", 2),
        ("GET", [("Connection", "upgrade"), ("Upgrade", "websocket")], "1.1", 2),
    ],
    ids=["simple", "head", "last", "old", "old and kept", "upgrade"],
)
async def test_keep_alive_and_common_headers(
    method: str, headers: list[tuple[str, str]], version: str, answers: int
) -> None:
    after = ask("/nowhere", LAST) if answers == 2 else b""
    async with serving(ROUTES) as server, asyncio.timeout(10):
        got = await answered(server.port, ask("/whole", headers, method, version) + after)
    assert b"".join(got).count(b"HTTP/1.") == got.count(b"Date") == got.count(b"Unibus-Nonce") == answers
    assert (BODY in b"".join(got)) == (method != "HEAD")


async def test_a_node_that_ends_says_so_with_the_answer() -> None:
    async with serving(ROUTES, draining=lambda: True) as server, asyncio.timeout(10):
        got = await answered(server.port, ask("/whole") * 2)
    assert got.count(b"HTTP/1.1 201 Created") == got.count(b"Connection: close") == 1


async def test_no_line_break_gets_into_a_header() -> None:
    async with serving(ROUTES) as server, asyncio.timeout(10):
        assert await answered(server.port, ask("/smuggling")) == [b""]


async def test_who_does_not_read_is_waited_for() -> None:
    begun = 0

    async def large(_request: web.Request) -> web.Response:
        nonlocal begun
        begun += 1
        return web.Response(body=b"a" * 2**22)

    async with serving([*ROUTES, web.get("/large", large)]) as server, asyncio.timeout(20):
        _, writer = await asyncio.open_connection("127.0.0.1", server.port)
        writer.write(ask("/large") * 20)
        await answered(server.port, ask("/whole") * 200 + ask("/nowhere", LAST))
        assert begun < 10  # the kernel buffers some
        writer.transport.abort()


async def test_nothing_of_an_answer_is_kept_for_who_rests() -> None:
    """500 idle connections that each retained a page would use almost a gigabyte."""
    answers: list[web.Response] = []

    async def page(_request: web.Request) -> web.Response:
        answers.append(web.Response(body=BODY))
        return answers[0]

    async with serving([web.get("/page", page)]) as server, asyncio.timeout(10):
        reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
        writer.write(ask("/page"))
        await reader.readuntil(BODY)
        assert [answer.body for answer in answers] == [None]
        writer.close()


async def test_nothing_of_an_answer_is_kept_whose_client_leaves() -> None:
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
        async with serving([web.get("/endless", endless)]) as server, asyncio.timeout(10):
            with socket.create_connection(("127.0.0.1", server.port)) as client:
                client.sendall(ask("/endless"))
                await asyncio.to_thread(client.recv, 1)
            while sent[0]() is not None:  # noqa: ASYNC110 - no event to wait for
                await asyncio.sleep(0.01)
    finally:
        gc.enable()


async def test_invalid_input_behind_a_slow_request_is_not_queued() -> None:
    started, release = asyncio.Event(), asyncio.Event()

    async def slow(_request: web.Request) -> web.Response:
        started.set()
        await release.wait()
        return web.Response()

    data = b"x" * 2**25
    async with serving([web.get("/slow", slow)]) as server:
        tracemalloc.start()
        try:
            with socket.create_connection(("127.0.0.1", server.port), timeout=30) as client:
                client.sendall(ask("/slow"))
                await started.wait()
                await asyncio.to_thread(client.sendall, data)
                assert tracemalloc.get_traced_memory()[0] < 4 * 2**20
        finally:
            tracemalloc.stop()
            release.set()
