"""Tells a cluster's daemons that a node is reading its store, so that they wait instead of starting the read again.

A request without a response is either slow or lost, and a lost request needs a quick retry. Only a failed node, a
broken route or an election loses requests. A node therefore announces its reads only while the cluster is stable, and
all timeouts are short during a failover.

A node that is reading may also be unable to delete a removed member's consumer. That member could subscribe to the
consumer through any node, so every node locks the member out meanwhile.

Both subjects are in the account CORE, which only daemons can use.
"""

import asyncio
import contextlib

import nats.errors
from nats.aio.msg import Msg

from unibus._errors import BrokerUnavailableError
from unibus.server.broker.cluster.monitor import ClusterMonitor
from unibus.server.broker.connections.members import MemberConnections
from unibus.server.broker.consumers.manager import ConsumerManager
from unibus.server.broker.process.status import knows_leader
from unibus.server.broker.session.monitor import NatsMonitor
from unibus.server.broker.session.stall import MIN_READ_BYTES, SCAN_TIMEOUT
from unibus.server.broker.system_connections import JETSTREAM_TIMEOUT

READING_SUBJECT = "unibus.reading"
"""The payload is the name of the node that is reading."""
_LOCKOUT_SUBJECT = "unibus.lockout"
"""The payload is a user whose revoked consumer may still exist."""
_LOCKOUT_SECONDS = 2 * JETSTREAM_TIMEOUT


class ClusterReads:
    """Announces this node's reads, and keeps its requests and readers waiting for any node's reads."""

    def __init__(
        self, monitor: NatsMonitor, cluster: ClusterMonitor, consumers: ConsumerManager, members: MemberConnections
    ) -> None:
        self._monitor = monitor
        self._conns = monitor.conns
        self._cluster = cluster
        self._consumers = consumers
        self._members = members
        self._bytes_read = monitor.context.backend.count_bytes_read()

    async def run(self) -> None:
        """Exchange announcements until cancelled."""
        await self._conns.core.subscribe(READING_SUBJECT, cb=self._on_announcement)
        await self._conns.core.subscribe(_LOCKOUT_SUBJECT, cb=self._on_lockout)
        await self._monitor.watch_reads(self._announce)

    async def _announce(self) -> None:
        if not await self._has_read_store():
            return
        if not await self._are_peers_working():
            self._cluster.record_disruption()
        if self._cluster.is_stable:
            await self._publish(READING_SUBJECT, self._monitor.name)

    async def _has_read_store(self) -> bool:
        """Return whether nats-server has read blocks since the last call, and not just received heavy traffic."""
        previous = self._bytes_read
        self._bytes_read = await self._monitor.count_store_reads() or previous
        return self._bytes_read - previous >= MIN_READ_BYTES

    async def _are_peers_working(self) -> bool:
        """Ask each peer, because a node keeps its routes for a while if it freezes, and for ever if JetStream stops."""
        requests = [knows_leader(self._conns, server_id) for server_id in self._cluster.peers.values()]
        try:
            return all(await asyncio.gather(*requests))
        except BrokerUnavailableError:
            return False

    async def _on_announcement(self, message: Msg) -> None:
        for user in self._consumers.list_pending_revocations():
            await self._publish(_LOCKOUT_SUBJECT, user)
        if self._cluster.is_stable:
            self._conns.scan_deadlines.postpone(JETSTREAM_TIMEOUT, max_age=SCAN_TIMEOUT)
            await self._consumers.send_busy_notices(message.data.decode())

    async def _on_lockout(self, message: Msg) -> None:
        await self._members.lock_out(message.data.decode(), _LOCKOUT_SECONDS)

    async def _publish(self, subject: str, text: str) -> None:
        with contextlib.suppress(nats.errors.Error):  # the supervisor reports a broken connection
            await self._conns.core.publish(subject, text.encode())
