"""Detects broken routes between nodes, in either direction.

A cluster keeps its quorum, and heartbeats keep flowing, as long as the leader reaches both followers. NATS never
forwards a message over a second route, so a broadcast arrives only if the direct route from its sender works.
"""

import asyncio
import contextlib
import time

import nats.errors
from nats.aio.msg import Msg

from unibus.server.broker.system_connections import SystemConnections

_SUBJECT = "unibus.link"
_INTERVAL = 1.0
LINK_TIMEOUT = 5.0
"""Seconds without a broadcast after which a link counts as broken. nats-server takes 20 to close a silent route."""


class LinkMonitor:
    """Broadcasts the name of `node`, and records whose broadcasts arrive."""

    def __init__(self, conns: SystemConnections, node: str) -> None:
        self._conns = conns
        self._node = node
        self._started_at = time.monotonic()
        self._received_at: dict[str, float] = {}

    def receiving_from(self) -> tuple[str, ...] | None:
        """Return the nodes whose broadcasts arrive, or None if it is too early to tell."""
        since = time.monotonic() - LINK_TIMEOUT
        if self._started_at > since:
            return None
        return tuple(sorted(node for node, at in self._received_at.items() if at > since))

    async def run(self) -> None:
        """Exchange broadcasts until cancelled."""
        await self._conns.core.subscribe(_SUBJECT, cb=self._on_broadcast)
        while True:
            with contextlib.suppress(nats.errors.Error):  # the supervisor reports a broken connection
                await self._conns.core.publish(_SUBJECT, self._node.encode())
            await asyncio.sleep(_INTERVAL)

    async def _on_broadcast(self, message: Msg) -> None:
        self._received_at[message.data.decode(errors="replace")] = time.monotonic()
