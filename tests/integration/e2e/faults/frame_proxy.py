"""A NATS proxy that drops or rejects selected frames, or drops their acknowledgements."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Literal

from tests.support.proxies import Proxy, Side

Fate = Literal["pass", "drop", "reject", "drop-ack"] | bytes
"""Bytes are sent to the client as the reply, and the frame is dropped."""


class Meddler(Proxy):
    """Calls `action` with the index of each published frame to decide what happens to it.

    "pass" forwards the frame and "drop" drops it. "reject" responds with "no responders", as nats-server would.
    "drop-ack" forwards the frame but drops its acknowledgement.
    """

    def __init__(self, target: int, fate: Callable[[int], Fate]) -> None:
        super().__init__(target)
        self._fate = fate
        self.frames = 0

    async def carry(self, client: Side, node: Side) -> None:
        await asyncio.gather(self._meddle(client[0], node[1], client[1]), self._pass(node[0], client[1], back=True))

    async def _meddle(
        self, reader: asyncio.StreamReader, to: asyncio.StreamWriter, client: asyncio.StreamWriter
    ) -> None:
        inboxes: list[tuple[str, str]] = []
        while True:
            line = await reader.readuntil(b"\r\n")
            words = line.decode().split()
            body = b""
            if words[0] in {"PUB", "HPUB"}:
                body = await reader.readexactly(int(words[-1]) + 2)
            elif words[0] == "SUB":
                inboxes.append((words[1], words[-1]))
            if words[0] in {"PUB", "HPUB"} and ".msg." in words[1]:
                fate = self._fate(self.frames)
                self.frames += 1
                if fate == "reject" or isinstance(fate, bytes):
                    await asyncio.sleep(0)
                    client.write(_reply(words[2], inboxes, fate))
                if fate == "drop-ack":
                    line = line.replace(words[2].encode(), words[2].encode() + b".lost")
                elif fate != "pass":
                    continue
            to.write(line + body)
            await to.drain()


def _reply(reply: str, inboxes: list[tuple[str, str]], fate: Fate) -> bytes:
    (sid,) = [sid for subject, sid in inboxes if reply.startswith(subject.partition("*")[0]) and "*" in subject]
    if isinstance(fate, bytes):
        return f"MSG {reply} {sid} {len(fate)}\r\n".encode() + fate + b"\r\n"
    return f"HMSG {reply} {sid} 16 16\r\nNATS/1.0 503\r\n\r\n\r\n".encode()


@asynccontextmanager
async def meddled(http_port: int, nats_port: int, fate: Callable[[int], Fate]) -> AsyncIterator[tuple[str, Meddler]]:
    """Yield a node URL whose NATS traffic goes through a `FrameProxy`, and that proxy."""
    async with Meddler(nats_port, fate) as meddler, Proxy(http_port, b'"nats_port":%d' % meddler.port) as http:
        yield http.url, meddler
