"""Opens a session with the parts for a standalone node, a cluster or an external nats-server."""

from dataclasses import replace

from unibus.server.broker.cluster.monitor import ClusterMonitor
from unibus.server.broker.cluster.unique_name import ensure_unique_name
from unibus.server.broker.consumers.manager import ConsumerManager
from unibus.server.broker.context import SessionContext
from unibus.server.broker.indexes.keeper import IndexKeeper
from unibus.server.broker.indexes.loading_gate import LoadingGate
from unibus.server.broker.process.interface import NatsAddress
from unibus.server.broker.process.status import fetch_status
from unibus.server.broker.retention.enforcer import RetentionEnforcer
from unibus.server.broker.retention.floor_purge import FloorPurger
from unibus.server.broker.retention.marker_purge import MarkerPurger
from unibus.server.broker.retention.purge_points import FilePoints, FloorPoints
from unibus.server.broker.scrub.cluster_scrubber import ClusterScrubber
from unibus.server.broker.scrub.history_gate import HistoryGate
from unibus.server.broker.scrub.replica_gate import ReplicaGate
from unibus.server.broker.scrub.reports import ReplicaReports
from unibus.server.broker.scrub.scrubber import Scrubber
from unibus.server.broker.session.cluster_reads import ClusterReads
from unibus.server.broker.session.monitor import NatsMonitor
from unibus.server.broker.session.scope import SessionScope
from unibus.server.broker.session.services import ModeParts, NatsSession, start_services
from unibus.server.broker.session.stall import SCAN_TIMEOUT
from unibus.server.broker.settings.cluster import BrokerClusterOptions, NodeIdentity
from unibus.server.broker.stream import rooms_stream
from unibus.server.broker.stream.read_gate import ReadGate
from unibus.server.broker.system_connections import SystemConnections


async def open_session(context: SessionContext, scope: SessionScope) -> NatsSession:
    """Connect to nats-server and start every service except logins. `scope` cleans up, even after a failure.

    Raises:
        BrokerUnavailableError: nats-server cannot be reached or is unsuitable.
    """
    endpoint = await context.backend.wait_ready()
    conns = await SystemConnections.connect(endpoint.address, context.keys, context.log, endpoint.tls, endpoint.hint)
    if context.options.cluster is not None:
        return await _open_cluster(context, scope, endpoint, conns, context.options.cluster)
    if context.options.external is not None:
        return await _open_external(context, scope, endpoint, conns)
    return await _open_standalone(context, scope, endpoint, replace(conns, min_scan_timeout=SCAN_TIMEOUT))


async def _open_standalone(
    context: SessionContext, scope: SessionScope, endpoint: NatsAddress, conns: SystemConnections
) -> NatsSession:
    options = context.options
    monitor = await _attach(context, scope, endpoint, conns)
    await rooms_stream.ensure(
        conns, options.max_payload, keep_max_bytes=options.records, allow_batches=True, allow_direct=True
    )
    await _watch_for_loss(context, scope, conns)
    keeper = await _start_index_keeper(context, scope, conns)
    reports = ReplicaReports(conns, endpoint.name, context.log)
    points = FilePoints(conns, context.loss_detector.purging, options.store_dir)
    await points.load()
    gate = LoadingGate(conns, context.policy, keeper, points.get_end)
    consumers = await _start_consumers(scope, monitor, gate)
    purger = MarkerPurger(conns, points, options.data_dir, consumers.close_lagging)
    await purger.start()
    parts = ModeParts(
        read_gate=gate,
        consumers=consumers,
        retention=RetentionEnforcer(conns, points, purger),
        replica_reports=reports,
        scrubber=Scrubber(context, conns, reports, gate, monitor.stored_bytes),
        index_keeper=keeper,
    )
    session = await start_services(scope, endpoint, monitor, parts)
    scope.tasks.spawn(session.ingest.run_group_commit(), "group commit")
    scope.tasks.spawn(monitor.watch_reads(consumers.send_busy_notices), "busy notices")
    return session


async def _open_cluster(
    context: SessionContext,
    scope: SessionScope,
    endpoint: NatsAddress,
    conns: SystemConnections,
    cluster_options: BrokerClusterOptions,
) -> NatsSession:
    """The cluster's monitor prepares the message stream once there is a quorum."""
    options = context.options
    loss_detector = context.loss_detector
    monitor = await _attach(context, scope, endpoint, conns)
    server_id = monitor.status.server_id
    await loss_detector.check_replica(conns, endpoint.name)
    cluster = ClusterMonitor(conns, options, cluster_options, loss_detector, context.log)
    monitor.cluster = cluster
    scope.on_close(cluster.close)
    scope.tasks.spawn(ensure_unique_name(conns, server_id, options.node), "node name check")
    keeper = await _start_index_keeper(context, scope, conns)
    reports = ReplicaReports(conns, endpoint.name, context.log)
    history = HistoryGate(conns, reports, loss_detector, keeper, context.log)
    gate = ReplicaGate(conns, reports, keeper)
    consumers = await _start_consumers(scope, monitor, gate, NodeIdentity(options.node, server_id))
    points = FloorPoints(conns, loss_detector.purging)
    purger = FloorPurger(conns, points, cluster.measure_leader_age)
    parts = ModeParts(
        read_gate=gate,
        consumers=consumers,
        retention=RetentionEnforcer(conns, points, purger),
        replica_reports=reports,
        scrubber=ClusterScrubber(context, conns, reports, gate, monitor.stored_bytes, cluster, history),
        index_keeper=keeper,
        history=history,
    )
    session = await start_services(scope, endpoint, monitor, parts)
    await session.connection_lister.listen()
    scope.tasks.spawn(ClusterReads(monitor, cluster, consumers, session.members).run(), "busy notices")
    return session


async def _open_external(
    context: SessionContext, scope: SessionScope, endpoint: NatsAddress, conns: SystemConnections
) -> NatsSession:
    monitor = await _attach(context, scope, endpoint, conns)
    await rooms_stream.ensure(conns, context.options.max_payload, keep_max_bytes=True)
    await _watch_for_loss(context, scope, conns)
    reports = ReplicaReports(conns, endpoint.name, context.log)
    gate = ReadGate(conns)
    parts = ModeParts(
        read_gate=gate,
        consumers=await _start_consumers(scope, monitor, gate),
        retention=RetentionEnforcer(conns, FloorPoints(conns, context.loss_detector.purging)),
        replica_reports=reports,
        scrubber=Scrubber(context, conns, reports, gate, monitor.stored_bytes),
    )
    return await start_services(scope, endpoint, monitor, parts)


async def _attach(
    context: SessionContext, scope: SessionScope, endpoint: NatsAddress, conns: SystemConnections
) -> NatsMonitor:
    """Hand the connections to `scope`, and check that nats-server is suitable."""
    scope.adopt(conns)
    status = await fetch_status(conns, endpoint.name)
    await context.backend.attach(conns, scope.tasks)
    return NatsMonitor(context, conns, endpoint.name, status, await context.backend.config_digest())


async def _watch_for_loss(context: SessionContext, scope: SessionScope, conns: SystemConnections) -> None:
    await context.loss_detector.check_at_start(conns)
    scope.tasks.spawn(context.loss_detector.follow(conns), "high-water mark")


async def _start_index_keeper(context: SessionContext, scope: SessionScope, conns: SystemConnections) -> IndexKeeper:
    keeper = IndexKeeper(context, conns)
    scope.on_close(keeper.close)
    await keeper.start()
    scope.tasks.spawn(keeper.run(), "index keeper")
    return keeper


async def _start_consumers(
    scope: SessionScope, monitor: NatsMonitor, gate: ReadGate, identity: NodeIdentity | None = None
) -> ConsumerManager:
    context = monitor.context
    consumers = ConsumerManager(
        monitor.conns,
        context.policy,
        context.options.mode,
        context.log,
        identity,
        context.hooks.on_delivery_rejected,
        gate,
        monitor.peers,
        context.find_lost_until,
        allows_slow_heartbeats=identity is None and context.options.external is None,
    )
    scope.on_close(consumers.close)
    await consumers.start()
    return consumers
