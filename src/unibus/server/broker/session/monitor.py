"""Polls a running nats-server for its posture and its cluster's state."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field

from unibus.errors import BrokerUnavailableError
from unibus.server.broker.cluster import monitor
from unibus.server.broker.cluster.monitor import ClusterWatch
from unibus.server.broker.process.posture import Posture, read_posture
from unibus.server.broker.session.context import SessionContext
from unibus.server.broker.system_connections import SystemConnections

CHECK_EVERY = 5.0
SILENT_FOR = 60.0
"""Seconds for which VARZ may time out, for example during a login storm. A hung server is detected much sooner,
because its connections to the daemon break.
"""
_RELOAD_POLL_INTERVAL = 0.05


@dataclass
class ServerMonitor:
    """The latest known state of the server called `name`.

    Attributes:
        expected_digest: The digest of the configuration that the daemon wrote; None for an external server.
        paused: Hold this lock during work that polling would mistake for a fault.
    """

    context: SessionContext
    links: SystemConnections
    name: str
    posture: Posture
    expected_digest: str | None
    cluster: ClusterWatch | None
    paused: asyncio.Lock = field(default_factory=asyncio.Lock)

    @property
    def configured(self) -> bool:
        """Whether the server runs with the configuration that the daemon wrote."""
        return self.expected_digest in {None, self.posture.digest}

    @property
    def unavailable_reason(self) -> str:
        """Why messages cannot be stored although the server runs; empty if they can."""
        return self.cluster.reason if self.cluster is not None else ""

    def peers(self) -> tuple[str, ...]:
        """Return the names of the other servers that are up."""
        return self.cluster.peers if self.cluster is not None else ()

    def memory_bytes(self) -> int:
        """Return the server's memory use; 0 for an external server, which may have other work."""
        return self.posture.memory if self.context.options.external is None else 0

    async def refresh(self) -> Posture:
        """Fetch the posture again.

        Raises:
            BrokerUnavailableError: The request to nats-server failed.
        """
        self.posture = await read_posture(self.links, self.name)
        return self.posture

    async def wait_reloaded(self, before: Posture) -> None:
        """Wait until the server has reloaded its configuration since `before`.

        Raises:
            BrokerUnavailableError: The request to nats-server failed.
        """
        while (await self.refresh()).loaded == before.loaded:  # noqa: ASYNC110 - there is no reload event
            await asyncio.sleep(_RELOAD_POLL_INTERVAL)

    async def run(self, on_consumer_deleted: Callable[[str], None]) -> None:
        """Poll until cancelled.

        Raises:
            BrokerUnavailableError: The server needs a restart.
        """
        silent: float | None = None
        while True:
            if self.cluster is None:
                await asyncio.sleep(CHECK_EVERY)
            try:
                async with self.paused:
                    await self._poll(on_consumer_deleted)
            except BrokerUnavailableError as error:
                now = self.context.monotonic()
                # Count from the first failure, not from the last success: an import may have paused polling.
                silent = now if silent is None else silent
                if not isinstance(error.__cause__, TimeoutError) or now - silent > SILENT_FOR:
                    raise
            else:
                silent = None
            if self.context.server.stuck():
                raise BrokerUnavailableError("a restart is needed to recover from a failed write")
            if self.cluster is not None:
                await asyncio.sleep(monitor.EVERY)

    async def _poll(self, on_consumer_deleted: Callable[[str], None]) -> None:
        await self.refresh()
        if self.cluster is None:
            await self.context.marker.note(self.links)
        else:
            await self.cluster.look(self.posture, on_consumer_deleted)
