"""Assembles a node from its state, broker, services and HTTP server. The end-to-end tests run it too.

The inner parts are started first and stopped last, so that no part is used before it is ready.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass

import structlog

from unibus.server.backup.export import Backups
from unibus.server.backup.migration_target import Moving
from unibus.server.broker.broker import Broker
from unibus.server.broker.cluster.peers import Peers
from unibus.server.broker.deferred import DeferredBroker
from unibus.server.daemon.background import BackgroundTasks, start_maintenance, start_replication
from unibus.server.daemon.broker_setup import BusTrail, bus_options, nats_place
from unibus.server.daemon.config.options import Options
from unibus.server.daemon.health import NodeHealth
from unibus.server.daemon.http_setup import Parts, serve
from unibus.server.daemon.state import NodeState, open_state
from unibus.server.daemon.tls.certificates import NodeCertificates
from unibus.server.data_dir import BACKUP, MOVING
from unibus.server.http.metrics import Metrics
from unibus.server.services.abandoned import Abandoned
from unibus.server.services.cluster_admin import Nodes
from unibus.server.services.membership import Membership
from unibus.server.services.queries import Reading

log = structlog.get_logger("unibus.node")

DRAINING = 1.5
"""How long a cluster node keeps serving after a stop request: enough for one more heartbeat."""


@dataclass(frozen=True, slots=True)
class Node:
    """A running node. Create it with `open_node`."""

    state: NodeState
    bus: Broker
    certificates: NodeCertificates
    health: NodeHealth
    metrics: Metrics
    tasks: BackgroundTasks
    http_port: int

    async def renew_certificate(self) -> None:
        """Reload the certificate files without dropping connections or routes. Failures are logged."""
        await self.certificates.renew(self.state.options.http_host, self.http_port, self.bus.renew_certificate)


@asynccontextmanager
async def open_node(options: Options, *, rate_clock: Callable[[], float] = time.monotonic) -> AsyncIterator[Node]:
    """Run a node for the duration of the block. `rate_clock` drives the HTTP rate limits.

    Raises:
        StartupError: The node cannot start. Whatever had started has been stopped again.
    """
    for warning in options.cluster.warnings if options.cluster else ():
        log.warning(warning)
    async with AsyncExitStack() as stack:
        node = await _start(options, stack, rate_clock)
        try:
            yield node
        finally:
            if options.cluster is not None and not node.tasks.failed.done():
                # Keep serving until clients and peers have learned that this node is going away.
                node.state.joining.draining = True
                await asyncio.sleep(DRAINING)


async def _start(options: Options, stack: AsyncExitStack, rate_clock: Callable[[], float]) -> Node:
    started = time.monotonic()
    metrics = Metrics()
    certificates = NodeCertificates(options.tls, options.cluster.tls if options.cluster else None, stack, log)
    broker = DeferredBroker()
    state = await open_state(options, broker, stack, log)

    bus = _create_broker(state, certificates, metrics)
    metrics.track(state.books.directory, bus.status)
    broker.bind(bus)
    await bus.start()
    stack.push_async_callback(bus.stop)

    health = NodeHealth(state, bus, certificates, started)
    services = _create_services(state, bus, certificates, health, metrics)
    stack.push_async_callback(services.membership.close)
    tasks = BackgroundTasks()
    stack.push_async_callback(tasks.close)
    tasks.watch(bus.supervisor.failed, "broker")

    http_port = await serve(services, stack, rate_clock)
    await certificates.look(options.http_host, http_port)
    start_maintenance(tasks, state, bus, services.abandoned, metrics)
    if state.engine.kv is not None:
        start_replication(tasks, state, bus, state.engine.kv)
    return Node(state, bus, certificates, health, metrics, tasks, http_port)


def _create_broker(state: NodeState, certificates: NodeCertificates, metrics: Metrics) -> Broker:
    options = state.options
    trail = BusTrail(state.audit, metrics, state.books, options.bus_auth)
    peers = None
    if state.engine.kv is not None:
        peers = Peers(options.node_name, state.joining.alive, state.followed.until, log)
    return Broker(
        bus_options(options, certificates),
        state.gate,
        log,
        decided=trail.decided,
        undelivered=trail.undelivered,
        scaled=trail.scaled,
        current=state.store.current,
        cut_off=trail.cut_off,
        peers=peers,
    )


def _create_services(
    state: NodeState, bus: Broker, certificates: NodeCertificates, health: NodeHealth, metrics: Metrics
) -> Parts:
    options = state.options
    abandoned = Abandoned(
        state.books,
        state.gate,
        state.store,
        state.blobs,
        bus.messages,
        state.audit,
        time.time,
        grace=options.abandoned_seconds,
    )
    membership = Membership(
        state.books,
        state.store,
        bus,
        time.time,
        audit=state.audit,
        bootstrap=state.bootstrap_token,
        founded=state.data_dir.spend_token,
    )
    backups = Backups(
        damage=state.damage,
        books=state.books,
        gate=state.gate,
        store=state.store,
        blobs=state.engine.blobs,
        messages=bus.messages,
        audit=state.audit,
        clock=time.time,
        node=options.node_name,
        work=options.data_dir / BACKUP,
    )
    moving = Moving(
        books=state.books,
        store=state.store,
        blobs=state.engine.blobs,
        messages=bus.messages,
        audit=state.audit,
        bootstrap=state.bootstrap_token,
        clock=time.time,
        work=options.data_dir / MOVING,
        shared=state.engine.kv is not None,
    )
    return Parts(
        options=options,
        books=state.books,
        claims=state.claims,
        gate=state.gate,
        reading=Reading(state.books, state.store, state.gate),
        membership=membership,
        blobs=state.blobs,
        abandoned=abandoned,
        backups=backups,
        moving=moving,
        cluster=_cluster_admin(state, bus),
        audit=state.audit,
        metrics=metrics,
        look=health.report,
        hindrances=health.readiness_errors,
        nats=lambda: nats_place(options, bus),
        nodes=state.joining.urls,
        draining=lambda: state.joining.draining,
        certificates=certificates.served,
        log=log,
    )


def _cluster_admin(state: NodeState, bus: Broker) -> Nodes:
    kv = state.engine.kv

    def known() -> dict[str, bool]:
        return {heard.name: heard.alive for heard in state.joining.heard()}

    async def forget(name: str) -> None:
        if kv is not None:
            await kv.forget_node(name)

    return Nodes(state.gate, state.audit, bus.cluster if state.options.cluster is not None else None, known, forget)
