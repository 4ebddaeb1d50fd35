"""The services that members need, for one run of nats-server."""

import asyncio
import contextlib
import os
from dataclasses import dataclass

from unibus._errors import BrokerUnavailableError
from unibus.server.broker.auth.authorizer import LoginAuthorizer
from unibus.server.broker.auth.callout import CalloutCodec, CalloutService
from unibus.server.broker.auth.login_log import LoginLog
from unibus.server.broker.auth.operators import OperatorProxy
from unibus.server.broker.connections.leftovers import LeftoverCloser
from unibus.server.broker.connections.listing import ConnectionLister
from unibus.server.broker.connections.members import MemberConnections
from unibus.server.broker.connections.staleness import watch_staleness
from unibus.server.broker.connections.traffic import watch_traffic
from unibus.server.broker.consumers.manager import ConsumerManager
from unibus.server.broker.context import SessionContext
from unibus.server.broker.filestore.block_files import locate_blocks
from unibus.server.broker.filestore.block_totals import BlockTotals
from unibus.server.broker.indexes.keeper import IndexKeeper
from unibus.server.broker.ingest.connections import IngestConnections
from unibus.server.broker.ingest.flow_control import forward_flow_control
from unibus.server.broker.ingest.quota import MessageQuota
from unibus.server.broker.ingest.service import IngestService
from unibus.server.broker.process.interface import NatsAddress
from unibus.server.broker.retention.enforcer import RetentionEnforcer
from unibus.server.broker.room_meter import RoomMeter
from unibus.server.broker.scrub.history_gate import HistoryGate
from unibus.server.broker.scrub.reports import ReplicaReports
from unibus.server.broker.scrub.scrubber import Scrubber
from unibus.server.broker.session.monitor import NatsMonitor
from unibus.server.broker.session.scope import SessionScope
from unibus.server.broker.settings.options import BusAuth
from unibus.server.broker.stream.latest import LatestFrames
from unibus.server.broker.stream.limits import StreamLimits
from unibus.server.broker.stream.read_gate import ReadGate
from unibus.server.broker.system_connections import SystemConnections

DRAIN_TIMEOUT = 2.0
_NEARLY_FULL_RATIO = 0.8  # below the warning in `/healthz`
_FINAL_CHECKPOINT_TIMEOUT = 1.0
_FINAL_PURGE_TIMEOUT = 15.0  # systemd allows 30 s for the whole shutdown


@dataclass(kw_only=True)
class ModeParts:
    """The parts that differ between a standalone node, a cluster and an external nats-server.

    `index_keeper` exists only for an embedded nats-server, and `history` only in a cluster.
    """

    read_gate: ReadGate
    consumers: ConsumerManager
    retention: RetentionEnforcer
    replica_reports: ReplicaReports
    scrubber: Scrubber
    index_keeper: IndexKeeper | None = None
    history: HistoryGate | None = None


@dataclass(kw_only=True)
class NatsSession(ModeParts):
    """The services attached to one run of nats-server. Create it with `open_session`.

    `limits` exists only if records are stored in JetStream, and `quota` only in enforce mode.
    """

    context: SessionContext
    scope: SessionScope
    endpoint: NatsAddress
    conns: SystemConnections
    monitor: NatsMonitor
    members: MemberConnections
    connection_lister: ConnectionLister
    latest: LatestFrames
    ingest: IngestService
    ingest_connections: IngestConnections
    meter: RoomMeter
    limits: StreamLimits | None
    quota: MessageQuota | None

    @property
    def delays_retention(self) -> bool:
        """Whether retention should wait for the loading, unless the store is running out of space."""
        return self.index_keeper is not None and self.index_keeper.delays_retention

    async def accept_logins(self) -> None:
        """Start the auth callout.

        Set `NatsSupervisor.session` first, or a revocation could miss a connection that this session admits.
        """
        context = self.context
        members = self.members
        options = context.options
        monotonic = context.monotonic
        logins = LoginLog(context.log, context.hooks.on_login, monotonic)
        authorizer = LoginAuthorizer(
            options,
            context.policy,
            members.registry,
            members.traffic,
            logins,
            members.is_locked_out,
            self.ingest.prepare,
            monotonic,
        )
        codec = CalloutCodec(
            context.keys, self.monitor.status.server_id, context.backend.lease, context.clock, os.urandom
        )
        callout = CalloutService(codec, authorizer, logins, monotonic)
        self.scope.on_close(callout.close)
        await callout.start(self.conns.auth, self.conns.server_xkey if options.cluster else None)

    def message_storage(self) -> tuple[int, int | None]:
        """Return the bytes that count towards the limit for messages, and that limit if it is known."""
        if self.limits is None:
            return self.monitor.status.stored_bytes, self.monitor.status.max_bytes
        return self.limits.used.messages, self.limits.current.messages if self.limits.current else None

    def is_short_of_space(self) -> bool:
        """Return whether the disk, the storage limit or a user's quota is nearly used up."""
        stored_bytes, max_bytes = self.message_storage()
        is_nearly_full = bool(max_bytes and stored_bytes > max_bytes * _NEARLY_FULL_RATIO)
        is_disk_low = bool(self.context.reserve.problem() or self.context.backend.storage_problem())
        return is_nearly_full or is_disk_low or bool(self.quota and self.quota.exceeded)

    async def drain(self) -> None:
        """Prepare a planned shutdown: record the stream's position, and let members move to another node."""
        if self.scope.failed.done():
            return
        await self._finish_purge()
        if not self.monitor.unavailable_reason:
            with contextlib.suppress(BrokerUnavailableError, TimeoutError):
                async with asyncio.timeout(_FINAL_CHECKPOINT_TIMEOUT):
                    await self.context.loss_detector.update(self.conns)
        if len(self.members.registry) and await self.context.backend.drain():
            await self.members.wait_disconnected(DRAIN_TIMEOUT)

    async def _finish_purge(self) -> None:
        """Leave no purge unfinished, for `migrate-to-kv`."""
        purger = self.retention.sender_purger
        if purger is None or purger.unfinished is None:
            return
        await self.ingest.close()  # new frames would compete for the disk
        try:
            async with asyncio.timeout(_FINAL_PURGE_TIMEOUT):
                await purger.finish()
        except BrokerUnavailableError, TimeoutError:
            advice = "start the node again to finish the purge"
            self.context.log.warning("stopped during a retention purge", advice=advice)

    async def renew_certificate(self) -> None:
        """Make nats-server reload its certificates, and wait until it has.

        Raises:
            BrokerUnavailableError: The reload failed.
        """
        backend = self.context.backend
        async with self.monitor.poll_lock:  # JetStream does not respond during a reload
            before = await self.monitor.refresh()
            await self.scope.guard(backend.reload_certificates())
            self.endpoint = await backend.wait_ready()
            self.conns.set_tls(self.endpoint.tls)
            self.ingest_connections.set_tls(self.endpoint.tls)
            if self.monitor.cluster is not None:  # only another node could see the new route certificate
                await self.scope.guard(self.monitor.wait_reloaded(before))
            await self.monitor.refresh()


async def start_services(
    scope: SessionScope, endpoint: NatsAddress, monitor: NatsMonitor, parts: ModeParts
) -> NatsSession:
    """Start the services that every mode has, except logins."""
    context = monitor.context
    options = context.options
    log = context.log
    conns = monitor.conns
    status = monitor.status
    consumers = parts.consumers
    ingest_connections = IngestConnections(endpoint, context.keys, log)
    scope.on_close(ingest_connections.close)
    scope.tasks.spawn(parts.scrubber.run(), "scrubber")

    members = MemberConnections(context, conns, status.server_id, consumers, scope.kill_nats)
    await members.watch(context.keys.ingest.public)
    if endpoint.pid is not None:
        scope.tasks.spawn(LeftoverCloser(context, conns, members, endpoint.pid).run(), "leftover sockets")
    limits = _start_limits(context, scope, monitor)
    quota = _start_enforcement(context, scope, monitor, members)
    if options.operators:
        await OperatorProxy(conns, options.cluster_node, members.registry.relayed, context.hooks.on_scale, log).start()

    block_totals = BlockTotals(locate_blocks(options.store_dir))
    scope.on_close(block_totals.close)
    connection = await ingest_connections.connect()
    ingest = IngestService(
        context, ingest_connections, connection, conns.core, members, consumers, quota, lambda: monitor.status
    )
    scope.on_close(ingest.close)
    scope.tasks.spawn(forward_flow_control(connection, conns.core, options.cluster_node), "flow control")
    await ingest.start()

    if context.peers is not None:
        scope.on_close(await context.peers.listen(conns))
    scope.tasks.spawn(monitor.run(consumers.on_deleted), "nats-server check")
    return NatsSession(
        context=context,
        scope=scope,
        endpoint=endpoint,
        conns=conns,
        monitor=monitor,
        members=members,
        connection_lister=ConnectionLister(options.node, conns, members.registry),
        latest=LatestFrames(conns, parts.read_gate),
        ingest=ingest,
        ingest_connections=ingest_connections,
        meter=RoomMeter(conns, parts.read_gate, block_totals),
        limits=limits,
        quota=quota,
        **vars(parts),
    )


def _start_limits(context: SessionContext, scope: SessionScope, monitor: NatsMonitor) -> StreamLimits | None:
    if not context.options.records:
        return None
    limits = StreamLimits(monitor.conns, monitor.name, monitor.server_ids, context.log)
    scope.tasks.spawn(limits.run(monitor.wait_active), "storage limits")
    return limits


def _start_enforcement(
    context: SessionContext, scope: SessionScope, monitor: NatsMonitor, members: MemberConnections
) -> MessageQuota | None:
    """In enforce mode, start watching traffic, staleness and the storage quota, and return the quota."""
    conns = monitor.conns
    server_id = monitor.status.server_id
    log = context.log
    if context.options.mode is not BusAuth.ENFORCE:
        return None
    rate_watch = watch_traffic(
        conns,
        server_id,
        members.registry,
        members.traffic,
        members.ban,
        context.monotonic,
        monitor.memory_bytes,
        context.backend.count_bytes_read,
    )
    scope.tasks.spawn(rate_watch, "rate limit watch")
    scope.tasks.spawn(watch_staleness(members, context.policy.stale_reason, context.monotonic, log), "staleness watch")
    quota = MessageQuota(context, conns, monitor.status.max_bytes)
    scope.tasks.spawn(quota.run(monitor.wait_active), "quota")
    return quota
