"""A TCP proxy that stalls at a chosen request, so that a test can kill either side at that point."""

import asyncio

from tests.support.proxies import Proxy, StreamPair


class StallingProxy(Proxy):
    """Stalls at the request that starts with `request_line`, and sets `reached`.

    It forwards `max_bytes` of that request (all of it if None) and none of the response. If it forwards all,
    `reached` waits for the result of the progress stream.
    """

    def __init__(self, target: int, request_line: str, max_bytes: int | None) -> None:
        super().__init__(target)
        self._request_line = request_line.encode()
        self._max_bytes = max_bytes
        self.reached = asyncio.Event()

    async def relay(self, client: StreamPair, node: StreamPair) -> None:
        stalled = asyncio.Event()
        await asyncio.gather(
            self._forward_requests(client[0], node[1], stalled), self._forward_responses(node[0], client[1], stalled)
        )

    async def _forward_requests(
        self, reader: asyncio.StreamReader, upstream: asyncio.StreamWriter, stalled: asyncio.Event
    ) -> None:
        while data := await reader.read(1 << 16):
            if data.startswith(self._request_line):
                stalled.set()
                if self._max_bytes is not None:
                    upstream.write(data[: self._max_bytes])
                    await upstream.drain()
                    self.reached.set()
                    await reader.read()  # until the client disconnects
                    break
            upstream.write(data)
            await upstream.drain()
        upstream.transport.abort()

    async def _forward_responses(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, stalled: asyncio.Event
    ) -> None:
        while data := await reader.read(1 << 16):
            if stalled.is_set():
                if b"result_bytes" in data:
                    self.reached.set()
                continue
            writer.write(data)
            await writer.drain()
        writer.transport.abort()
