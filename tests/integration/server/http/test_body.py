"""Streaming large request bodies."""

import asyncio
import gc
import tracemalloc
from collections.abc import Awaitable, Callable

import pytest
from aiohttp import web

from tests.integration.server.http.raw_server import raw_request, serve
from unibus.server.http.body import read_body, stream_body

CHUNKS = 100_000
MIB = 2**20


async def test_tiny_chunks_are_coalesced() -> None:
    """Per-chunk overhead would let one client stall the node with millions of one-byte chunks."""
    chunks: list[bytes] = []

    async def handler(request: web.Request) -> web.StreamResponse:
        async for chunk in stream_body(request, CHUNKS):
            chunks.append(chunk)
        return web.Response()

    async with serve([web.put("/", handler)]) as server:
        chunked = raw_request("PUT", "/", [("Host", server.host), ("Transfer-Encoding", "chunked")])
        response = await server.send(chunked + b"1\r\nx\r\n" * CHUNKS + b"0\r\n\r\n")
    assert response is not None
    assert response.status == 200
    assert b"".join(chunks) == b"x" * CHUNKS
    assert len(chunks) < CHUNKS // 100


async def drain(request: web.Request) -> None:
    async for _ in stream_body(request, 4 * MIB):
        pass


@pytest.mark.parametrize("read", [drain, lambda request: read_body(request, 4 * MIB)])
async def test_aborted_body_is_freed(read: Callable[[web.Request], Awaitable[object]]) -> None:
    """The body must be freed without waiting for the garbage collector."""
    finished = asyncio.Event()

    async def handler(request: web.Request) -> web.StreamResponse:
        try:
            await read(request)
        finally:
            finished.set()
        return web.Response()

    async with serve([web.put("/", handler)]) as server, asyncio.timeout(20):
        gc.disable()
        tracemalloc.start()
        try:
            for _ in range(10):
                finished.clear()
                _, writer = await asyncio.open_connection("127.0.0.1", server.port)
                headers = [("Host", server.host), ("Content-Length", str(4 * MIB))]
                writer.write(raw_request("PUT", "/", headers, bytes(3 * MIB)))
                await writer.drain()
                writer.transport.abort()
                await finished.wait()
            await asyncio.sleep(0.1)
            assert tracemalloc.get_traced_memory()[0] < MIB // 4
        finally:
            tracemalloc.stop()
            gc.enable()
