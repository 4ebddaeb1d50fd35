"""Streaming large request bodies."""

import asyncio
import gc
import tracemalloc
from collections.abc import Awaitable, Callable

import pytest
from aiohttp import web

from tests.integration.server.http.serving import raw, serving
from unibus.server.http.body import read_body, read_pieces

CHUNKS = 100_000
MIB = 2**20


async def test_a_body_of_tiny_chunks_does_not_come_in_as_many_pieces() -> None:
    """Per-chunk overhead would let one client stall the node with millions of one-byte chunks."""
    pieces: list[bytes] = []

    async def take(request: web.Request) -> web.StreamResponse:
        async for piece in read_pieces(request, CHUNKS):
            pieces.append(piece)
        return web.Response()

    async with serving([web.put("/", take)]) as server:
        chunked = raw("PUT", "/", [("Host", server.host), ("Transfer-Encoding", "chunked")])
        answer = await server.send(chunked + b"1\r\nx\r\n" * CHUNKS + b"0\r\n\r\n")
    assert answer is not None
    assert answer.status == 200
    assert b"".join(pieces) == b"x" * CHUNKS
    assert len(pieces) < CHUNKS // 100


async def take_pieces(request: web.Request) -> None:
    async for _ in read_pieces(request, 4 * MIB):
        pass


@pytest.mark.parametrize("read", [take_pieces, lambda request: read_body(request, 4 * MIB)])
async def test_nothing_is_kept_of_a_body_that_is_broken_off(read: Callable[[web.Request], Awaitable[object]]) -> None:
    """The body must be freed without waiting for the garbage collector."""
    ended = asyncio.Event()

    async def take(request: web.Request) -> web.StreamResponse:
        try:
            await read(request)
        finally:
            ended.set()
        return web.Response()

    async with serving([web.put("/", take)]) as server, asyncio.timeout(20):
        gc.disable()
        tracemalloc.start()
        try:
            for _ in range(10):
                ended.clear()
                _, writer = await asyncio.open_connection("127.0.0.1", server.port)
                headers = [("Host", server.host), ("Content-Length", str(4 * MIB))]
                writer.write(raw("PUT", "/", headers, bytes(3 * MIB)))
                await writer.drain()
                writer.transport.abort()
                await ended.wait()
            await asyncio.sleep(0.1)
            assert tracemalloc.get_traced_memory()[0] < MIB // 4
        finally:
            tracemalloc.stop()
            gc.enable()
