"""The `Store` of a cluster: one JetStream KV bucket, with a SQLite read replica on each node.

A write returns once a quorum has acknowledged it and this node can read it. Reads are served only while the replica is
provably current. A write that may have been applied is never reported as rejected.
"""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence, Set
from pathlib import Path
from typing import Any

import nats.errors
from nats.js.api import ClusterInfo, PeerInfo, StreamInfo
from structlog.typing import FilteringBoundLogger

from unibus._errors import StorageUnavailableError
from unibus._util.tasks import retrieve_exception
from unibus.model.api.health import HealthReason, StoreStatus
from unibus.server.store.interface import Append, Entry, IndexTotal, LogCounts
from unibus.server.store.kv.entry import node_key, removed_key
from unibus.server.store.kv.follower import AppliedEntry
from unibus.server.store.kv.node import REPLICA_DAMAGED, KvNode, StorageNats
from unibus.server.store.kv.replica import open_replica
from unibus.server.store.kv.roster import LatestHeartbeat
from unibus.server.store.kv.writer import OUTCOME_UNKNOWN, KvWriter, check_appends, cluster_request
from unibus.server.store.sqlite.errors import CLOSED

LEASE_SECONDS = 5.0
_STATUS_TIMEOUT = 1.0

EntryCallback = Callable[[str, int, bytes], None]
"""Called with an entry's log, position and value."""
MIN_HA_REPLICAS = 3
"""Replicas needed to survive the loss of one node."""
_MAX_IDLE = 5_000_000_000  # nanoseconds
_MAX_LAG = 100  # operations


def boottime() -> float:
    """Return seconds on a monotonic clock that keeps running during suspend."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class KvStore:
    """A `Store` shared by a cluster. Create it with `open` and release it with `close`."""

    def __init__(self, node: KvNode, clock: Callable[[], float]) -> None:
        self._node = node
        self._node.on_applied = self._on_applied
        self._writer = KvWriter(node)
        self._clock = clock
        self._pending_writes: set[asyncio.Task[Any]] = set()
        self._closing: asyncio.Task[None] | None = None
        self._callbacks: list[EntryCallback] = []

    @classmethod
    async def open(
        cls,
        replica: Path,
        nats_server: StorageNats,
        *,
        node: str,
        replicas: int,
        log: FilteringBoundLogger,
        clock: Callable[[], float],
        heartbeat: Callable[[], bytes],
        lease: float = LEASE_SECONDS,
        bucket: str = "unibus",
        monotonic: Callable[[], float] = boottime,
    ) -> KvStore:
        """Open the store and connect in the background.

        Args:
            replica: Path of the local SQLite replica. A file beside it records that the node has joined.
            nats_server: This node's nats-server.
            node: This node's name.
            replicas: Replica count for a new bucket.
            log: The logger.
            clock: Returns Unix seconds.
            heartbeat: Returns the payload of this node's heartbeat, which is sent every second.
            lease: Seconds for which the replica counts as current after each successful poll or write.
            bucket: The bucket's name.
            monotonic: The clock that measures the lease.

        Returns:
            The store, which can serve once `wait_current` returns.

        Raises:
            StartupError: The replica file is unusable.
            StorageUnavailableError: The disk failed.
        """
        kv_node = KvNode(
            await open_replica(replica, log),
            nats_server,
            bucket=bucket,
            node=node,
            replicas=replicas,
            log=log,
            clock=clock,
            monotonic=monotonic,
            lease=lease,
            heartbeat=heartbeat,
            joined_file=replica.with_name(f"{replica.name}.joined"),
        )
        return cls(kv_node, clock)

    def check_current(self) -> None:
        if (error := self._node.stale_error()) is not None:
            raise error

    def stale_reason(self) -> str | None:
        error = self._node.stale_error()
        return None if error is None else error.message

    async def wait_current(self) -> None:
        """Wait until the local replica is current."""
        while self._node.stale_error() is not None:
            self._require_open()
            await self._node.progress.wait_changed()

    def on_entry(self, callback: EntryCallback) -> None:
        """Call `callback` in order for each entry that becomes readable from now on. It must not raise."""
        self._callbacks.append(callback)

    def nodes(self) -> Mapping[str, LatestHeartbeat]:
        """Return each node's latest heartbeat."""
        return self._node.roster.heartbeats()

    def lease_holders(self) -> list[str]:
        """Return the nodes that may still be serving."""
        return self._node.roster.seen_within(self._node.progress.lease)

    def receiving_from(self) -> tuple[str, ...] | None:
        """Return the nodes whose route to this node works, or None if that is unknown."""
        return self._node.roster.receiving_from()

    def removed_nodes(self) -> Set[str]:
        """Return the names that are marked as removed."""
        return self._node.roster.removed

    @property
    def has_lost_records(self) -> bool:
        """Whether the cluster lacks records that this node has applied."""
        return self._node.has_lost_records

    async def remove_node(self, name: str) -> None:
        """Mark a decommissioned node as removed, and delete its heartbeat, cluster-wide."""
        self.check_current()
        async with cluster_request(OUTCOME_UNKNOWN):
            await self._node.bucket.put(removed_key(name), b"")
        await self.forget_node(name)

    async def forget_node(self, name: str) -> None:
        """Delete a node's heartbeat, cluster-wide. A node that still runs writes a new heartbeat."""
        async with cluster_request(OUTCOME_UNKNOWN):
            await self._node.bucket.delete(node_key(name))

    async def leave(self) -> None:
        """Close the store and remove this node's heartbeat, so that it is not reported as offline."""
        await self.close()
        async with cluster_request(OUTCOME_UNKNOWN):
            await self._node.remove_heartbeat()

    async def append(self, *changes: Append) -> None:
        check_appends(changes)
        await self._run_write(self._writer.append(changes))

    async def last(self, log: str) -> Entry | None:
        return await self._read(lambda: self._node.replica.last(log))

    async def entries(self, log: str, after: int, limit: int) -> list[Entry]:
        return await self._read(lambda: self._node.replica.entries(log, after, limit))

    async def logs(self, prefix: str, after: str, limit: int) -> list[str]:
        return await self._read(lambda: self._node.replica.logs(prefix, after, limit))

    async def attachments(self, log: str, name: str, after: int, limit: int) -> list[Entry]:
        return await self._read(lambda: self._node.replica.attachments(log, name, after, limit))

    async def index_entries(self, prefix: str, after: str, limit: int) -> list[tuple[str, bytes]]:
        return await self._read(lambda: self._node.replica.index_entries(prefix, after, limit))

    async def index_total(self, prefix: str) -> IndexTotal:
        return await self._read(lambda: self._node.replica.index_total(prefix))

    async def snapshot(self, path: Path) -> None:
        await self._read(lambda: self._node.replica.snapshot(path))

    async def counts(self, prefix: str) -> LogCounts:
        return await self._read(lambda: self._node.replica.counts(prefix))

    async def claim(self, name: str, expires_at: int) -> bool:
        return await self._run_write(self._writer.claim(name, expires_at - self._clock()))

    async def prune_claims(self, now: int) -> int:  # noqa: ARG002 - required by `Store`
        """Return 0, because nats-server deletes expired claims."""
        self._require_open()
        return 0

    async def sync(self) -> None:
        """Fails if the cluster does not respond within 2 s."""
        self._require_open()
        await self._writer.sync()

    async def status(self) -> StoreStatus:
        self._require_open()
        info = None
        moving = False
        with contextlib.suppress(StorageUnavailableError, nats.errors.Error, OSError, TimeoutError):
            info, moving = await self._node.bucket.info(_STATUS_TIMEOUT)
        durable = self._node.nats_server.durable
        return build_status(info, self.stale_reason(), self._node.progress.applied, durable=durable, moving=moving)

    async def close(self) -> None:
        if self._closing is None:
            self._closing = asyncio.create_task(self._close())
        await asyncio.shield(self._closing)

    async def _close(self) -> None:
        if self._pending_writes:
            await asyncio.wait(self._pending_writes)
        await self._node.close()

    async def _run_write[T](self, operation: Coroutine[Any, Any, T]) -> T:
        """Run a write to completion, even if the caller is cancelled or the store is closing."""
        try:
            self._require_open()
            self.check_current()
        except StorageUnavailableError:
            operation.close()
            raise
        task = asyncio.create_task(operation)
        self._pending_writes.add(task)
        task.add_done_callback(self._pending_writes.discard)
        task.add_done_callback(retrieve_exception)
        return await asyncio.shield(task)

    async def _read[T](self, query: Callable[[], Awaitable[T]]) -> T:
        self._require_open()
        self.check_current()
        try:
            return await query()
        finally:
            # The lease may have expired during the read, for example if the process was suspended.
            self.check_current()

    def _require_open(self) -> None:
        if self._closing is not None:
            raise StorageUnavailableError(CLOSED)

    def _on_applied(self, entries: Sequence[AppliedEntry]) -> None:
        self._writer.on_applied(entries)
        for append, position, _ in entries:
            for callback in self._callbacks:
                callback(append.log, position, append.value)


def build_status(
    info: StreamInfo | None, stale_reason: str | None, applied: int, *, durable: bool, moving: bool = False
) -> StoreStatus:
    """Build the store's status. A lag of a few writes is not reported as a problem.

    Args:
        info: The bucket's stream, or None if the request failed.
        stale_reason: Why this node cannot serve, if it cannot.
        applied: The last sequence in the local replica.
        durable: Whether nats-server syncs before acknowledging.
        moving: Whether replicas are still being added or removed.
    """
    reasons = []
    if stale_reason:
        reasons.append(HealthReason(stale_reason, "data-damaged" if stale_reason == REPLICA_DAMAGED else None))
    if info is None:
        reasons += [] if stale_reason else [HealthReason("the cluster's record bucket is not responding")]
        return StoreStatus(engine="kv", durable=durable, quorum=False, reasons=reasons)
    replicas = info.config.num_replicas or 1
    cluster = info.cluster or ClusterInfo()
    peers = cluster.replicas or []
    current = len([peer for peer in peers if peer.current and not peer.offline]) + 1
    behind = sorted(str(peer.name) for peer in peers if _is_unhealthy(peer))
    if behind:
        reasons.append(HealthReason(f"offline or lagging replicas: {', '.join(behind)}", "replica-missing"))
    node_count = len(peers) + 1
    if node_count < replicas and stale_reason is None:
        text = f"records need {replicas} replicas but only {node_count} nodes store them: add a node"
        reasons.append(HealthReason(text, "replica-missing"))
    return StoreStatus(
        engine="kv",
        durable=durable,
        replicas=replicas,
        current_replicas=current,
        behind=behind,
        leader=cluster.leader or None,
        quorum=stale_reason is None,
        lag=max(0, info.state.last_seq - applied),
        ha=min(replicas, node_count) >= MIN_HA_REPLICAS and not moving,
        reasons=reasons,
    )


def _is_unhealthy(peer: PeerInfo) -> bool:
    # `active` is the time since the last contact. It is 0 for a peer that has not responded since the election.
    is_silent = not peer.active or peer.active > _MAX_IDLE
    lagging = is_silent or (peer.lag or 0) > _MAX_LAG
    return bool(peer.offline) or (lagging and not peer.current)
