"""Connects to a started nats-server and runs the services that its members need."""

import asyncio
import contextlib
from dataclasses import dataclass

from unibus.errors import BrokerUnavailableError
from unibus.server.broker.auth.authorizer import LoginAuthorizer
from unibus.server.broker.auth.callout import Callout, CalloutCodec
from unibus.server.broker.auth.login_log import LoginLog
from unibus.server.broker.auth.operators import OperatorTools
from unibus.server.broker.auth.warn_mode import watch_subscriptions
from unibus.server.broker.cluster.monitor import ClusterWatch
from unibus.server.broker.cluster.unique_name import ensure_unique_name
from unibus.server.broker.cluster_settings import Seat
from unibus.server.broker.connections.members import Members
from unibus.server.broker.connections.quota import Quota
from unibus.server.broker.connections.staleness import watch_staleness
from unibus.server.broker.connections.traffic import watch_pace
from unibus.server.broker.consumers.manager import ConsumerManager
from unibus.server.broker.ingest.connections import IngestConnections
from unibus.server.broker.ingest.flow_control import forward_flow_control
from unibus.server.broker.ingest.service import IngestService
from unibus.server.broker.options import BusAuth
from unibus.server.broker.process.interface import Reached
from unibus.server.broker.process.posture import read_posture
from unibus.server.broker.scrub.scrubber import Scrubber
from unibus.server.broker.session.context import SessionContext
from unibus.server.broker.session.monitor import ServerMonitor
from unibus.server.broker.session.scope import SessionScope
from unibus.server.broker.stream import rooms_stream
from unibus.server.broker.stream.reserve import Reserve
from unibus.server.broker.stream.retention import Retention
from unibus.server.broker.system_connections import SystemConnections

DRAIN_WITHIN = 2.0
_FINAL_MARK_TIMEOUT = 1.0


@dataclass
class ServerSession:
    """The services attached to one run of nats-server. Create it with `open_session`.

    `reserve` exists only if records are stored in this server, and `quota` only in enforce mode.
    """

    context: SessionContext
    scope: SessionScope
    endpoint: Reached
    links: SystemConnections
    monitor: ServerMonitor
    members: Members
    deliveries: ConsumerManager
    ingest: IngestService
    ingest_connections: IngestConnections
    retention: Retention
    scrubber: Scrubber
    reserve: Reserve | None
    quota: Quota | None

    async def accept_logins(self) -> None:
        """Start the auth callout. Revocations must be able to reach this session before this is called."""
        context, members = self.context, self.members
        options, monotonic = context.options, context.monotonic
        logins = LoginLog(context.log, context.decided, monotonic)
        authorizer = LoginAuthorizer(
            options,
            context.policy,
            members.registry,
            members.pace,
            logins,
            self.deliveries.lingers,
            self.ingest.prepare,
            monotonic,
        )
        codec = CalloutCodec(
            context.keys, self.monitor.posture.server, context.server.lease, context.clock, context.random
        )
        callout = Callout(codec, authorizer, logins, monotonic)
        self.scope.on_close(callout.close)
        await callout.start(self.links.auth, self.links.curve if options.cluster else None)

    async def drain(self) -> None:
        """Prepare a planned shutdown: record the stream's position, and let members move to another node."""
        if self.scope.failed.done():
            return
        if not self.monitor.unavailable_reason:
            with contextlib.suppress(BrokerUnavailableError, TimeoutError):
                async with asyncio.timeout(_FINAL_MARK_TIMEOUT):
                    await self.context.marker.note(self.links)
        if len(self.members.registry) and await self.context.server.drain():
            await self.members.wait_gone(DRAIN_WITHIN)

    async def renew_certificate(self) -> None:
        """Make the server reload its certificates, and wait until it has.

        Raises:
            BrokerUnavailableError: The reload failed.
        """
        server = self.context.server
        async with self.monitor.paused:  # JetStream does not respond during a reload
            before = await self.monitor.refresh()
            await self.scope.guard(server.renew())
            self.endpoint = await server.reach()
            self.links.expect(self.endpoint.tls)
            self.ingest_connections.set_tls(self.endpoint.tls)
            if self.monitor.cluster is not None:  # only a peer could confirm a route certificate by handshake
                await self.scope.guard(self.monitor.wait_reloaded(before))
            await self.monitor.refresh()


async def open_session(context: SessionContext, scope: SessionScope) -> ServerSession:
    """Connect to the server and start every service except logins. `scope` cleans up, also after a failure.

    Raises:
        BrokerUnavailableError: The server cannot be reached or is unsuitable.
    """
    options, log = context.options, context.log
    endpoint = await context.server.reach()
    monitor = await _connect(context, scope, endpoint)
    links, posture = monitor.links, monitor.posture
    connections = IngestConnections(endpoint, context.keys, log)
    scope.on_close(connections.close)

    scrubber = Scrubber(links, options, endpoint.name, monitor.peers, log)
    scope.spawn(scrubber.run(), "scrubber")
    seat = Seat(options.node, posture.server) if options.cluster is not None else None
    deliveries = ConsumerManager(
        links, context.policy, options.mode, log, seat, context.undelivered, scrubber.check_readable
    )
    scope.on_close(deliveries.close)
    await deliveries.start()

    members = Members(links, posture.server, deliveries, context.monotonic, scope.kill_server, context.cut_off, log)
    await members.watch(context.keys.ingest.public)
    reserve = _start_reserve(context, scope, monitor)
    quota = _start_enforcement(context, scope, monitor, members)
    if options.operators:
        await OperatorTools(links, options.cluster_node, context.scaled, log).open()

    connection = await connections.connect()
    ingest = IngestService(
        connections, connection, links.core, options, context.policy, members, deliveries, quota, context.marker, log
    )
    scope.on_close(ingest.close)
    scope.spawn(forward_flow_control(connection, links.core, options.cluster_node), "flow control")
    await ingest.start()

    if context.peers is not None:
        scope.on_close(await context.peers.listen(links))
    scope.spawn(monitor.run(deliveries.gone), "nats-server check")
    return ServerSession(
        context=context,
        scope=scope,
        endpoint=endpoint,
        links=links,
        monitor=monitor,
        members=members,
        deliveries=deliveries,
        ingest=ingest,
        ingest_connections=connections,
        retention=Retention(links, context.marker.dropping),
        scrubber=scrubber,
        reserve=reserve,
        quota=quota,
    )


async def _connect(context: SessionContext, scope: SessionScope, endpoint: Reached) -> ServerMonitor:
    """Open the system connections, check that the server is suitable, and set up the message stream."""
    options, log = context.options, context.log
    links = await SystemConnections.connect(endpoint.address, context.keys, log, endpoint.tls, endpoint.advice)
    scope.adopt(links)
    posture = await read_posture(links, endpoint.name)
    await context.server.vet(links)
    digest = await context.server.digest()

    cluster = None
    if options.cluster is None:
        await _prepare_stream(context, scope, links)
    else:  # the cluster monitor prepares the stream once there is a quorum
        cluster = ClusterWatch(links, options, options.cluster, context.marker, log)
        scope.on_close(cluster.close)
        scope.spawn(ensure_unique_name(links, posture.server, options.node), "node name check")
    return ServerMonitor(context, links, endpoint.name, posture, digest, cluster)


async def _prepare_stream(context: SessionContext, scope: SessionScope, links: SystemConnections) -> None:
    options = context.options
    await rooms_stream.ensure(links, options.max_payload, bounded=options.records or options.external is not None)
    await context.marker.begin(links)
    scope.spawn(context.marker.follow(links), "high-water mark")


def _start_reserve(context: SessionContext, scope: SessionScope, monitor: ServerMonitor) -> Reserve | None:
    if not context.options.records:
        return None
    reserve = Reserve(monitor.links, monitor.name, monitor.peers, context.log)
    scope.spawn(reserve.run(), "record space reserve")
    return reserve


def _start_enforcement(
    context: SessionContext, scope: SessionScope, monitor: ServerMonitor, members: Members
) -> Quota | None:
    """Start the watchers of the auth mode, and return the storage quota if the mode has one."""
    links, server_id, log = monitor.links, monitor.posture.server, context.log
    if context.options.mode is BusAuth.WARN:
        scope.spawn(watch_subscriptions(links, server_id, members.registry, context.policy, log), "subscriptions watch")
    if context.options.mode is not BusAuth.ENFORCE:
        return None
    rate_watch = watch_pace(
        links, server_id, members.registry, members.pace, members.keep_out, context.monotonic, monitor.memory_bytes
    )
    scope.spawn(rate_watch, "rate limit watch")
    scope.spawn(watch_staleness(members, context.current, context.monotonic, log), "staleness watch")
    quota = Quota(links, monitor.posture.most_stored, context.policy, members, context.cut_off, context.clock, log)
    scope.spawn(quota.run(), "quota")
    return quota
