"""Polls the cluster through this node's server, and creates the message stream once there is a quorum.

Losing the quorum is not a failure: the server keeps running, reports why it is unavailable and recovers by itself. The
monitor deletes nothing except consumers whose daemon is gone.
"""

import asyncio
from collections.abc import Callable

from structlog.typing import FilteringBoundLogger

from unibus.errors import BrokerUnavailableError
from unibus.model.health import ClusterStatus
from unibus.model.subjects import STREAM
from unibus.server.broker.cluster import view
from unibus.server.broker.cluster_settings import Cluster
from unibus.server.broker.consumers.listing import end_orphans
from unibus.server.broker.options import BrokerOptions
from unibus.server.broker.process.posture import Posture, leading
from unibus.server.broker.stream import rooms_stream
from unibus.server.broker.stream.loss import Marker
from unibus.server.broker.stream.replicas import Copies, read_copies
from unibus.server.broker.system_connections import SystemConnections
from unibus.tasks import end_tasks

RECORDS = "KV_unibus"
"""Backs the KV bucket of records. The store creates it."""
BLOBS = "OBJ_unibus-blobs"
"""Backs the object store of blobs. The store creates it for the first blob."""
EVERY = 1.0
_ANSWER_WITHIN = 2.0


class ClusterWatch:
    """The latest known state of the cluster.

    Attributes:
        reason: Why the cluster is unavailable; empty if it is available.
        status: The cluster's part of `/healthz`.
        peers: The names of the other servers that are up.
    """

    def __init__(
        self,
        links: SystemConnections,
        options: BrokerOptions,
        cluster: Cluster,
        marker: Marker,
        log: FilteringBoundLogger,
    ) -> None:
        self._links = links
        self._marker = marker
        self._cluster = cluster
        self._options = options
        self._log = log
        self._made = self._marked = False
        self._swept: frozenset[str] = frozenset()
        self._sweeping: asyncio.Task[None] | None = None
        self.reason = "waiting for the cluster"
        self.view: ClusterStatus | None = None
        self.peers: tuple[str, ...] = ()

    async def look(self, posture: Posture, on_deleted: Callable[[str], None]) -> None:
        """Refresh the state, and delete orphaned consumers if the set of servers has changed.

        Args:
            posture: The current posture of this node's server.
            on_deleted: Called with the name of each deleted consumer.

        Raises:
            BrokerUnavailableError: This node's server does not respond.
        """
        routes = posture.routes
        if routes is None:
            raise BrokerUnavailableError("nats-server is configured for a cluster but is running standalone")
        peers = view.read_peers(await self._links.server(f"{posture.server}.ROUTEZ"))
        streams: dict[str, Copies] = {}
        reason = view.hindrance(routes, peers, len(self._cluster.peers) + 1)
        try:
            if not reason:
                streams = await self._streams()
                reason = view.unkept(streams.get(STREAM))
            if not reason:
                await (self._marker.note if self._marked else self._marker.begin)(self._links)
                self._marked = True
        except BrokerUnavailableError as error:
            reason = f"waiting for the cluster: {error.message}"
        self._note(reason)
        self.view = view.shown(routes, peers, streams)
        self.peers = tuple(peer.name for peer in peers)
        alive = frozenset((posture.server, *(peer.server for peer in peers)))
        if not self.reason and alive != self._swept and (self._sweeping is None or self._sweeping.done()):
            self._sweeping = asyncio.create_task(self._sweep(alive, routes.leader, on_deleted), name="orphan cleanup")

    async def close(self) -> None:
        """Cancel the cleanup of orphaned consumers."""
        await end_tasks(self._sweeping)

    async def _streams(self) -> dict[str, Copies]:
        if not self._made:
            options = self._options
            await rooms_stream.ensure(self._links, options.max_payload, self._cluster.replicas, bounded=options.records)
            self._made = True
        found = {}
        for name in (STREAM, RECORDS, BLOBS):
            info = await self._links.js.with_timeout(_ANSWER_WITHIN).stream_info(name)
            if info is not None:
                found[name] = read_copies(info)
        return found

    async def _sweep(self, alive: frozenset[str], leader: str | None, on_deleted: Callable[[str], None]) -> None:
        try:
            ended = await end_orphans(self._links, alive)
            if await leading(self._links, self._options.node) != leader:
                return  # without a leader, a server lists only its own consumers
        except BrokerUnavailableError as error:
            self._log.info("cannot delete orphaned consumers yet", reason=error.message)
            return
        self._swept = alive
        for token in ended:
            on_deleted(token)
        if ended:
            self._log.info("deleted orphaned consumers", count=len(ended))

    def _note(self, reason: str) -> None:
        if reason != self.reason:
            say = self._log.warning if reason else self._log.info
            say("cluster unavailable" if reason else "cluster available", reason=reason or None)
        self.reason = reason
