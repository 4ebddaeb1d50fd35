"""The WebSocket transport against a hostile server."""

import asyncio
import gc
from collections.abc import AsyncIterator

from websockets.asyncio.server import ServerConnection, serve
from websockets.frames import Frame

from unibus.client._nats.websocket import open_websocket

FRAGMENTS = 5000


async def test_empty_fragments_are_not_kept() -> None:
    kept: list[int] = []

    async def handle(socket: ServerConnection) -> None:
        async def fragments() -> AsyncIterator[bytes]:
            yield b"first "
            for _ in range(FRAGMENTS):
                yield b""
            await (await socket.ping())
            kept.append(sum(type(item) is Frame for item in gc.get_objects()))
            yield b"last"

        await socket.send(fragments())
        await socket.wait_closed()

    async with asyncio.timeout(20), serve(handle, "127.0.0.1", 0) as server:
        transport = await open_websocket(f"ws://127.0.0.1:{next(iter(server.sockets)).getsockname()[1]}", None, None)
        try:
            assert await transport.read() == b"first last"
        finally:
            transport.abort()
    assert kept[0] < FRAGMENTS / 10
