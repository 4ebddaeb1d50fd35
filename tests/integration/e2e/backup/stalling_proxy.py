"""A TCP proxy that stalls at a chosen request, so that a test can kill either side at that point."""

import asyncio

from tests.support.proxies import Proxy, Side


class Stopping(Proxy):
    """Stalls at the request that starts with `request_line`, and sets `reached`.

    It forwards `max_bytes` of that request (all of it if None) and none of the response.
    """

    def __init__(self, target: int, line: str, some: int | None) -> None:
        super().__init__(target)
        self._line = line.encode()
        self._some = some
        self.reached = asyncio.Event()

    async def carry(self, client: Side, node: Side) -> None:
        held = asyncio.Event()
        await asyncio.gather(self._ask(client[0], node[1], held), self._answer(node[0], client[1], held))

    async def _ask(self, reader: asyncio.StreamReader, to: asyncio.StreamWriter, held: asyncio.Event) -> None:
        while data := await reader.read(1 << 16):
            if data.startswith(self._line):
                held.set()
                if self._some is not None:
                    to.write(data[: self._some])
                    await to.drain()
                    self.reached.set()
                    await reader.read()  # until the client disconnects
                    break
            to.write(data)
            await to.drain()
        to.transport.abort()

    async def _answer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, held: asyncio.Event) -> None:
        while data := await reader.read(1 << 16):
            if held.is_set():
                self.reached.set()
                continue
            writer.write(data)
            await writer.drain()
        writer.transport.abort()
