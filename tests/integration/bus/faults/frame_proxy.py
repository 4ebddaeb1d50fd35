"""A NATS proxy that drops or rejects selected frames, or drops their acknowledgements."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Literal

from tests.support.proxies import Proxy, StreamPair

FrameAction = Literal["pass", "drop", "reject", "drop-ack"] | bytes
"""Bytes are sent to the client as the reply, and the frame is dropped."""


class FrameProxy(Proxy):
    """Calls `action` with the index of each published frame to decide what happens to it.

    "pass" forwards the frame and "drop" drops it. "reject" responds with "no responders", as nats-server would.
    "drop-ack" forwards the frame but drops its acknowledgement.
    """

    def __init__(self, target: int, action: Callable[[int], FrameAction]) -> None:
        super().__init__(target)
        self._action = action
        self.frames = 0
        self.replies: list[str] = []
        """The reply subject of each frame. A retry over the same connection repeats its frame's subject."""

    async def relay(self, client: StreamPair, node: StreamPair) -> None:
        await asyncio.gather(
            self._filter_frames(client[0], node[1], client[1]), self._forward(node[0], client[1], to_client=True)
        )

    async def _filter_frames(
        self, reader: asyncio.StreamReader, upstream: asyncio.StreamWriter, client: asyncio.StreamWriter
    ) -> None:
        inboxes: list[tuple[str, str]] = []
        while True:
            line = await reader.readuntil(b"\r\n")
            fields = line.decode().split()
            body = b""
            if fields[0] in {"PUB", "HPUB"}:
                body = await reader.readexactly(int(fields[-1]) + 2)
            elif fields[0] == "SUB":
                inboxes.append((fields[1], fields[-1]))
            if fields[0] in {"PUB", "HPUB"} and ".msg." in fields[1]:
                action = self._action(self.frames)
                self.frames += 1
                self.replies.append(fields[2])
                if action == "reject" or isinstance(action, bytes):
                    await asyncio.sleep(0)
                    client.write(_reply(fields[2], inboxes, action))
                if action == "drop-ack":
                    line = line.replace(fields[2].encode(), fields[2].encode() + b".lost")
                elif action != "pass":
                    continue
            upstream.write(line + body)
            await upstream.drain()


def _reply(reply: str, inboxes: list[tuple[str, str]], action: FrameAction) -> bytes:
    (sid,) = [sid for subject, sid in inboxes if reply.startswith(subject.partition("*")[0]) and "*" in subject]
    if isinstance(action, bytes):
        return f"MSG {reply} {sid} {len(action)}\r\n".encode() + action + b"\r\n"
    return f"HMSG {reply} {sid} 16 16\r\nNATS/1.0 503\r\n\r\n\r\n".encode()


@asynccontextmanager
async def intercept_frames(
    http_port: int, nats_port: int, action: Callable[[int], FrameAction]
) -> AsyncIterator[tuple[str, FrameProxy]]:
    """Yield a node URL whose NATS traffic goes through a `FrameProxy`, and that proxy."""
    async with FrameProxy(nats_port, action) as proxy, Proxy(http_port, b'"nats_port":%d' % proxy.port) as http:
        yield http.url, proxy
