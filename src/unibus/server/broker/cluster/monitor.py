"""Polls the cluster through this node's nats-server, and creates the message stream once there is a quorum.

Losing the quorum is not a failure: nats-server keeps running, reports why it is unavailable and recovers by itself. The
monitor deletes nothing except consumers whose daemon is gone.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable

from structlog.typing import FilteringBoundLogger

from unibus._errors import BrokerUnavailableError
from unibus._util.tasks import cancel_tasks
from unibus.model.api.health import ClusterStatus
from unibus.model.subjects import STREAM
from unibus.server.broker.cluster import removal, view
from unibus.server.broker.consumers.listing import delete_orphans
from unibus.server.broker.process.status import NatsStatus, fetch_leader
from unibus.server.broker.settings.cluster import BrokerClusterOptions
from unibus.server.broker.settings.options import BrokerOptions
from unibus.server.broker.stream import rooms_stream
from unibus.server.broker.stream.limits import BLOBS_STREAM
from unibus.server.broker.stream.loss import LossDetector
from unibus.server.broker.stream.replicas import ReplicationState, replication_state
from unibus.server.broker.system_connections import SystemConnections

RECORDS_STREAM = "KV_unibus"
"""The stream behind the KV bucket of records, which the KV store creates."""
LEADER_STALLED = "a node is busy reading stored messages: retain less, or use a faster disk"
_STATUS_INTERVAL = 1.0
_IDLE_STATUS_INTERVAL = 2.0
_IDLE_POLL_INTERVAL = 15.0
_IDLE_AFTER = 10.0
"""Seconds for which the cluster must be healthy, and its messages and blobs unchanged, to count as idle."""
_STREAM_INFO_TIMEOUT = 2.0
STABLE_AFTER = 15.0
"""Seconds after a disruption in which elections end, and the requests that they lost time out."""
_STABLE_WITHOUT_A_NODE_AFTER = 250.0
"""Seconds. nats-server keeps assigning consumers to a node that has crashed, for up to four minutes."""


class ClusterMonitor:
    """The latest known state of the cluster.

    Attributes:
        name: The cluster's name.
        reason: Why the cluster is unavailable; empty if it is available.
        status: The cluster's part of `/healthz`.
        peers: The `server_id` of each other node that is up, by node name.
    """

    def __init__(
        self,
        conns: SystemConnections,
        options: BrokerOptions,
        cluster: BrokerClusterOptions,
        loss_detector: LossDetector,
        log: FilteringBoundLogger,
    ) -> None:
        self._conns = conns
        self._loss_detector = loss_detector
        self._cluster = cluster
        self._options = options
        self._log = log
        self._stream_created = False
        self._loss_checked = False
        self._moving = False
        self._ids_at_last_cleanup: frozenset[str] = frozenset()
        self._cleanup_task: asyncio.Task[None] | None = None
        self._sizes: dict[str, tuple[int, int]] = {}
        self._last_nats_state: object = None
        self._last_cluster_state: object = None
        self._polled_at = self._changed_at = time.monotonic()
        self._topology: dict[str, object] = {}
        self._disrupted_at = time.monotonic()
        self._elected_at = time.monotonic()
        self._active = asyncio.Event()
        self._active.set()
        self.name = cluster.name
        self.reason = "waiting for the cluster"
        self.status: ClusterStatus | None = None
        self.peers: dict[str, str] = {}

    @property
    def interval(self) -> float:
        """Seconds until nats-server's status should be fetched for the next `poll`."""
        return _STATUS_INTERVAL if self._active.is_set() else _IDLE_STATUS_INTERVAL

    @property
    def is_stable(self) -> bool:
        """Whether the nodes and leaders have been the same for so long that no request in flight should be lost."""
        if self.status is None or self.status.leader is None:
            return False
        is_complete = len(self.peers) + 1 >= self.status.size
        return time.monotonic() - self._disrupted_at >= (STABLE_AFTER if is_complete else _STABLE_WITHOUT_A_NODE_AFTER)

    def measure_leader_age(self) -> float:
        """Return the seconds for which this node has seen the same leader of the cluster, or 0 without a leader."""
        return time.monotonic() - self._elected_at if self._topology.get("leader") else 0.0

    def record_disruption(self) -> None:
        """Note that requests may have been lost."""
        self._disrupted_at = time.monotonic()

    async def poll(self, nats_status: NatsStatus, on_deleted: Callable[[str], None]) -> None:
        """Refresh the state, and delete orphaned consumers if a nats-server has joined, left or restarted.

        An idle cluster is asked less often, unless `nats_status` shows a change.

        `on_deleted` is called with the name of each deleted consumer.

        Raises:
            BrokerUnavailableError: This node's nats-server does not respond.
        """
        routes = nats_status.routes
        if routes is None:
            raise BrokerUnavailableError(
                "nats-server is configured for a cluster but is running standalone: restart the daemon"
            )
        nats_state = routes, nats_status.remotes, nats_status.stored_bytes
        is_due = self._active.is_set() or time.monotonic() - self._polled_at >= _IDLE_POLL_INTERVAL
        if not is_due and nats_state == self._last_nats_state:
            return
        self._polled_at = time.monotonic()
        self._last_nats_state = nats_state
        peers = view.parse_peers(await self._conns.request_system(f"{nats_status.server_id}.ROUTEZ"))
        self._track_topology(servers=[peer.server for peer in peers], leader=routes.leader)
        streams: dict[str, ReplicationState] = {}
        reason = view.find_quorum_problem(routes, peers, len(self._cluster.peers) + 1)
        try:
            if not reason:
                streams = await self._fetch_streams()
                reason = view.find_stream_problem(streams.get(STREAM))
            if not reason and self._loss_checked:
                await self._loss_detector.update(self._conns)
            elif not reason:
                await self._loss_detector.check_at_start(self._conns, replicated=streams[STREAM].replicas > 1)
                self._loss_checked = True
        except BrokerUnavailableError as error:
            is_stalled = isinstance(error.__cause__, TimeoutError) and self._conns.scan_deadlines.is_postponed
            reason = f"waiting for the cluster: {LEADER_STALLED if is_stalled else error.message}"
        if STREAM in streams:  # a stalled leader does not describe its stream
            self._track_topology(stream_leader=streams[STREAM].leader)
        voter_ids = await removal.fetch_voter_ids(self._conns, self._options.node) if streams else None
        self._set_reason(reason)
        self.status = view.build_status(routes, peers, streams, moving=self._moving, voter_ids=voter_ids)
        self.peers = {peer.name: peer.server for peer in peers}
        live_ids = frozenset((nats_status.server_id, *self.peers.values()))
        if (
            not self.reason
            and live_ids != self._ids_at_last_cleanup
            and (self._cleanup_task is None or self._cleanup_task.done())
        ):
            self._cleanup_task = asyncio.create_task(
                self._delete_orphans(live_ids, routes.leader, on_deleted), name="orphan cleanup"
            )
        # An idle node notices writes through its own nats-server's status, so it must hold every stream to go idle.
        is_settled = all(state.replicas >= routes.size and not state.behind for state in streams.values())
        self._track_activity(
            (live_ids, streams, self._sizes),
            healthy=is_settled and not self._moving and not reason and live_ids == self._ids_at_last_cleanup,
        )

    async def wait_active(self, timeout: float) -> None:
        """Wait while the cluster is idle, for at most `timeout` seconds."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                await self._active.wait()

    async def close(self) -> None:
        """Cancel the cleanup of orphaned consumers."""
        await cancel_tasks(self._cleanup_task)

    def _track_topology(self, **observed: object) -> None:
        topology = self._topology | observed
        if topology.get("leader") != self._topology.get("leader"):
            self._elected_at = time.monotonic()
        if topology != self._topology:
            self._topology = topology
            self.record_disruption()

    def _track_activity(self, state: object, *, healthy: bool) -> None:
        if not healthy or state != self._last_cluster_state:
            self._changed_at = time.monotonic()
            self._last_cluster_state = state
            self._active.set()
        elif time.monotonic() - self._changed_at > _IDLE_AFTER:
            self._active.clear()

    async def _fetch_streams(self) -> dict[str, ReplicationState]:
        if not self._stream_created:
            options = self._options
            await rooms_stream.ensure(
                self._conns,
                options.max_payload,
                self._cluster.replicas,
                keep_max_bytes=options.records,
                allow_direct=True,
            )
            self._stream_created = True
        js = self._conns.js.with_timeout(_STREAM_INFO_TIMEOUT)
        streams = {
            name: stream for name in (STREAM, RECORDS_STREAM, BLOBS_STREAM) if (stream := await js.replication(name))
        }
        self._moving = any(stream.moving for stream in streams.values())
        self._sizes = {
            name: (info.state.last_seq, info.state.bytes)
            for name, (info, _) in streams.items()
            if name != RECORDS_STREAM  # the nodes' heartbeats and claims change this stream every minute
        }
        return {name: replication_state(stream.info) for name, stream in streams.items()}

    async def _delete_orphans(
        self, live_ids: frozenset[str], leader: str | None, on_deleted: Callable[[str], None]
    ) -> None:
        try:
            deleted_names = await delete_orphans(self._conns, live_ids)
            if await fetch_leader(self._conns, self._options.node) != leader:
                return  # without a leader, a nats-server lists only its own consumers
        except BrokerUnavailableError as error:
            self._log.info("cannot delete orphaned consumers yet", reason=error.message)
            return
        self._ids_at_last_cleanup = live_ids
        for token in deleted_names:
            on_deleted(token)
        if deleted_names:
            self._log.info("deleted orphaned consumers", count=len(deleted_names))

    def _set_reason(self, reason: str) -> None:
        if reason != self.reason:
            log = self._log.warning if reason else self._log.info
            log("cluster unavailable" if reason else "cluster available", reason=reason or None)
        self.reason = reason
