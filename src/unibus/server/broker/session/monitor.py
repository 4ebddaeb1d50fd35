"""Polls a running nats-server for its status and its cluster's state."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from unibus._errors import BrokerUnavailableError
from unibus._util.tasks import wait_for_tick
from unibus.server.broker.cluster.monitor import ClusterMonitor
from unibus.server.broker.consumers.registry import IDLE_HEARTBEAT_INTERVAL
from unibus.server.broker.context import SessionContext
from unibus.server.broker.process.status import NatsStatus, count_received_bytes, fetch_status
from unibus.server.broker.session.stall import MIN_READ_BYTES, STALLED, StallTracker
from unibus.server.broker.stream import rooms_stream
from unibus.server.broker.system_connections import SystemConnections

POLL_INTERVAL = 5.0
_RELOAD_POLL_INTERVAL = 0.05


@dataclass
class NatsMonitor:
    """The latest known state of the nats-server called `name`.

    Attributes:
        expected_digest: The digest of the configuration that the daemon wrote; None for an external nats-server.
        poll_lock: Hold it to pause polling, during work that polling would mistake for a fault.
    """

    context: SessionContext
    conns: SystemConnections
    name: str
    status: NatsStatus
    expected_digest: str | None
    cluster: ClusterMonitor | None = None
    poll_lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    stall: StallTracker = field(default_factory=StallTracker)

    @property
    def config_matches(self) -> bool:
        """Whether nats-server runs with the configuration that the daemon wrote."""
        return self.expected_digest in {None, self.status.digest}

    @property
    def unavailable_reason(self) -> str:
        """Why messages cannot be stored although nats-server runs; empty if they can."""
        return self.cluster.reason if self.cluster is not None else ""

    def peers(self) -> tuple[str, ...]:
        """Return the names of the other nodes that are up."""
        return tuple(self.cluster.peers) if self.cluster is not None else ()

    def server_ids(self) -> dict[str, str]:
        """Return the `server_id` of each node that is up, by node name."""
        return {self.name: self.status.server_id, **(self.cluster.peers if self.cluster is not None else {})}

    def stored_bytes(self) -> int:
        """Return the size of nats-server's store."""
        return self.status.stored_bytes

    def memory_bytes(self) -> int:
        """Return nats-server's memory use; 0 for an external nats-server, whose memory other applications share."""
        return self.status.memory if self.context.options.external is None else 0

    async def refresh(self) -> NatsStatus:
        """Fetch the status again."""
        self.status = await fetch_status(self.conns, self.name, self.status.server_id)
        return self.status

    async def wait_active(self, timeout: float) -> None:
        """Wait while the cluster is idle, for at most `timeout` seconds.

        Periodic tasks call this between polls, so that an idle cluster has little traffic between its nodes.
        """
        if self.cluster is not None:
            await self.cluster.wait_active(timeout)

    async def wait_reloaded(self, before: NatsStatus) -> None:
        """Wait until nats-server has reloaded its configuration since `before`."""
        while (await self.refresh()).loaded_at == before.loaded_at:  # noqa: ASYNC110 - there is no reload event
            await asyncio.sleep(_RELOAD_POLL_INTERVAL)

    async def run(self, on_consumer_deleted: Callable[[str], None]) -> None:
        """Poll until cancelled.

        Raises:
            BrokerUnavailableError: nats-server needs a restart.
        """
        while True:
            if self.cluster is None:
                await wait_for_tick(POLL_INTERVAL)
            try:
                async with self.poll_lock:
                    await self._poll(on_consumer_deleted)
            except BrokerUnavailableError as error:
                if not isinstance(error.__cause__, TimeoutError) or await self._record_timeout():
                    raise
            else:
                self._record_answer()
            if self.context.backend.needs_restart():
                raise BrokerUnavailableError("a restart is needed to recover from a failed write")
            if self.cluster is not None:
                await asyncio.sleep(self.cluster.interval)

    async def watch_reads(self, on_reading: Callable[[], Awaitable[None]]) -> None:
        """Call `on_reading` in place of each idle heartbeat that a long read may have held up, until cancelled.

        Readers would otherwise open new deliveries, and each new delivery could start another long read. Heavy traffic
        also counts as reading, which is harmless on a single node.
        """
        while True:
            before = self.context.backend.count_bytes_read()
            await wait_for_tick(IDLE_HEARTBEAT_INTERVAL)
            if self.context.backend.count_bytes_read() - before >= MIN_READ_BYTES:
                await on_reading()

    async def _record_timeout(self) -> bool:
        """Return whether nats-server must be restarted."""
        was_reading = self.stall.is_reading
        bytes_read = await self.count_store_reads()
        must_restart = self.stall.record_timeout(self.context.monotonic(), bytes_read)
        if self.stall.is_reading and not was_reading:
            self.context.log.warning("nats-server is stalled", reason=STALLED)
        return must_restart

    async def count_store_reads(self) -> int | None:
        """Return the bytes that nats-server has read from its store, or None if it does not answer at all."""
        total = self.context.backend.count_bytes_read()
        try:
            # The kernel also counts reads from sockets, which must not keep a hung JetStream alive.
            return total - await count_received_bytes(self.conns)
        except BrokerUnavailableError:
            return None

    def _record_answer(self) -> None:
        if self.stall.is_reading:
            self.context.log.info("nats-server responds again")
        self.stall.record_answer()

    async def _poll(self, on_consumer_deleted: Callable[[str], None]) -> None:
        await self.refresh()
        if self.cluster is not None:
            await self.cluster.poll(self.status, on_consumer_deleted)
        elif self.context.loss_detector.is_locked:  # an update could wait for a whole purge, and never time out
            await rooms_stream.fetch_state(self.conns)
        else:
            await self.context.loss_detector.update(self.conns)
