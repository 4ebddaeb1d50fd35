"""Assembles a node from its state, broker, services and HTTP listener, for the daemon and the end-to-end tests.

Each part starts after the parts that it uses and stops before them, so that no part is used before it is ready.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from functools import partial

import structlog

from unibus._util.tasks import BackgroundTasks, log_errors, resolve_future
from unibus.model.records import DIRECTORY
from unibus.server.broker.broker import Broker
from unibus.server.broker.cluster.peers import PeerConfirmations
from unibus.server.broker.context import BrokerHooks
from unibus.server.broker.session.supervisor import NatsSupervisor
from unibus.server.daemon.broker_setup import BrokerAuditor, broker_options
from unibus.server.daemon.config.options import Options
from unibus.server.daemon.health_report import HealthChecker
from unibus.server.daemon.http_setup import create_api, serve
from unibus.server.daemon.returned_nodes import check_not_removed, remove_returned_nodes, stop_after_leaving
from unibus.server.daemon.startup_import import import_file
from unibus.server.daemon.state import NodeState, open_state
from unibus.server.daemon.stores import check_data_dir
from unibus.server.daemon.tls import auto
from unibus.server.daemon.tls.certificates import NodeCertificates
from unibus.server.data_dir import DataDir, commit_migrations
from unibus.server.http.metrics import Metrics
from unibus.server.services.abandoned_rooms import AbandonedRoomPurger
from unibus.server.services.erasure import ERASURES_FILE, ErasureSweeper
from unibus.server.services.maintenance import (
    DEFAULT_INTERVAL,
    enforce_retention,
    expire_blobs,
    report_loop_lag,
    report_usage,
    run_periodically,
    sweep,
)
from unibus.server.services.records.follower import RecordFollower
from unibus.server.store.kv.engine import KvStore

log = structlog.get_logger("unibus.node")

DRAIN_SECONDS = 1.5
"""How long a cluster node keeps serving after a stop request: enough to announce the stop in one more heartbeat."""


@dataclass(frozen=True, slots=True)
class Node:
    """A running node. Create it with `open_node`.

    Attributes:
        tasks: The tasks without which the node must not serve.
        maintenance: All other tasks. A failure only degrades the node's health.
        failed: Gets the first error of `tasks`. The process then exits.
    """

    state: NodeState
    broker: Broker
    certificates: NodeCertificates
    health: HealthChecker
    metrics: Metrics
    tasks: BackgroundTasks
    maintenance: BackgroundTasks
    failed: asyncio.Future[None]
    http_port: int

    async def renew_certificate(self) -> None:
        """Reload the certificate files without dropping connections or routes. Failures are logged."""
        await self.certificates.renew(self.state.options.http_host, self.http_port, self.broker.renew_certificate)


@asynccontextmanager
async def open_node(options: Options, *, rate_clock: Callable[[], float] = time.monotonic) -> AsyncIterator[Node]:
    """Run a node for the duration of the block. `rate_clock` drives the HTTP rate limits.

    Raises:
        StartupError: The node cannot start. Whatever had started has been stopped again.
    """
    for warning in options.cluster.warnings if options.cluster else ():
        log.warning(warning)
    if options.cluster and options.public_url is None:
        log.warning("clients cannot fail over to this node, unless their own URL leads here: set --public-url")
    async with AsyncExitStack() as stack:
        node = await _start(options, stack, rate_clock)
        try:
            yield node
        finally:
            if options.cluster is not None and not node.failed.done():
                # Keep serving until clients and peers have learned that this node is going away.
                node.state.peers.draining = True
                await asyncio.sleep(DRAIN_SECONDS)


async def _start(options: Options, stack: AsyncExitStack, rate_clock: Callable[[], float]) -> Node:
    started_at = time.monotonic()
    metrics = Metrics()
    if options.tls_auto:
        with DataDir(options.data_dir):
            auto.ensure_certificate(options.data_dir / auto.DIRECTORY, options.named_hosts, time.time())
    certificates = NodeCertificates(options.tls, options.cluster.tls if options.cluster else None, stack, log)
    data_dir = stack.enter_context(DataDir(options.data_dir))
    check_not_removed(options.data_dir)
    check_data_dir(
        options.data_dir, options.store, in_cluster=options.cluster is not None, external=options.nats_url is not None
    )
    supervisor = NatsSupervisor(broker_options(options, certificates), log)
    state = await open_state(options, data_dir, supervisor, stack, log)

    broker = _create_broker(supervisor, state, metrics)
    await broker.start()
    stack.push_async_callback(broker.stop)

    maintenance = BackgroundTasks(log_errors(log.error))
    health = HealthChecker(state, broker, certificates, maintenance, started_at)
    state.peers.is_ready = lambda: not health.readiness_errors()
    state.peers.broker_status = broker.status
    state.peers.get_lost_until = lambda: supervisor.loss_detector.lost_until
    metrics.track(state.cache.directory, state.data_dir, state.damage, health.report)
    api = create_api(state, broker, health, metrics, rate_clock)
    stack.push_async_callback(api.membership.close)
    stack.push_async_callback(api.abandoned.close)
    failed: asyncio.Future[None] = asyncio.Future()
    stack.callback(failed.cancel)
    tasks = BackgroundTasks(lambda _, error: resolve_future(failed, error))
    stack.push_async_callback(maintenance.close)
    stack.push_async_callback(tasks.close)
    tasks.spawn(supervisor.wait_failed(), "broker", endless=True)

    commit_migrations(options.data_dir)
    http_port = await serve(api, state, certificates.listeners, stack, log)
    await certificates.probe(options.http_host, http_port)
    tasks.spawn(state.data_dir.watch(), "data directory watch", endless=True)
    _start_maintenance(maintenance, state, broker, api.abandoned, metrics)
    if state.node_ca is not None:
        maintenance.supervise(state.node_ca.keep_current, "certificate issuing")
        maintenance.supervise(partial(_log_unconfirmed_key, state), "key confirmation check")
    if state.stores.kv is not None:
        _start_replication(tasks, maintenance, state, broker, state.stores.kv)
    return Node(state, broker, certificates, health, metrics, tasks, maintenance, failed, http_port)


async def _log_unconfirmed_key(state: NodeState) -> None:
    """Log the command that confirms the node's key, once for each key. A bus can be loaded or imported at any time."""
    logged = None
    while True:
        if (digest := state.unconfirmed_ca) not in {None, logged}:
            logged = digest
            command = f"unibus node-key confirm {digest}"
            log.warning("other machines cannot verify this node until an admin confirms its key", run=command)
        await asyncio.sleep(auto.CHECK_INTERVAL)


def _create_broker(supervisor: NatsSupervisor, state: NodeState, metrics: Metrics) -> Broker:
    options = state.options
    auditor = BrokerAuditor(state.audit, metrics, state.cache, options.bus_auth)
    peers = None
    if (kv := state.stores.kv) is not None:
        wait_enforced = state.follower_progress.wait_enforced
        peers = PeerConfirmations(options.node_name, state.peers.live_nodes, wait_enforced, log, kv.nodes)
    hooks = BrokerHooks(
        on_login=auditor.on_login,
        on_delivery_rejected=auditor.on_delivery_rejected,
        on_scale=auditor.on_scaled,
        on_limit_exceeded=auditor.on_disconnect,
        on_frame_stored=metrics.count_stored_frame,
        on_frame_rejected=metrics.count_rejected_frame,
    )
    return Broker(
        supervisor,
        state.authorizer,
        log,
        hooks=hooks,
        peers=peers,
        reserve=state.reserve,
        list_peer_losses=state.peers.list_losses,
    )


def _start_maintenance(
    tasks: BackgroundTasks, state: NodeState, broker: Broker, abandoned: AbandonedRoomPurger, metrics: Metrics
) -> None:
    """Start the periodic jobs that every node runs."""

    async def repair_audit_time() -> None:
        # A single node has no other clock to compare its own with. It also needs no correction, because each backup
        # appends a new entry to its audit log.
        if state.options.cluster is not None and state.peers.is_clock_in_sync():
            await state.audit.record_clock_correction()

    check_current = state.cache.check_current
    erasures = ErasureSweeper(
        state.store, broker, broker.messages.state, check_current, state.data_dir.path / ERASURES_FILE
    )
    jobs: dict[str, Callable[[], Awaitable[None]]] = {
        "event loop monitor": lambda: report_loop_lag(metrics.loop_lag.set),
        "storage metrics": lambda: report_usage(state.store, metrics.set_total),
        "claim pruning": lambda: run_periodically(
            lambda: state.store.prune_claims(int(time.time())), "cannot prune expired nonces"
        ),
        "audit time repair": lambda: run_periodically(
            repair_audit_time, "cannot correct the audit log's future timestamp"
        ),
        "blob sweep": lambda: sweep(state.claims, "blobs", state.blobs.sweep, time.time, check_current),
        "abandoned room sweep": lambda: sweep(state.claims, "abandoned", abandoned.sweep, time.time, check_current),
        "message retention": lambda: enforce_retention(
            state.store, state.claims, broker, time.time, check_current, erasures=erasures
        ),
        "frame erasure": erasures.run,
        "blob retention": lambda: sweep(
            state.claims,
            "blob-retention",
            lambda: expire_blobs(state.store, state.blobs),
            time.time,
            check_current,
            DEFAULT_INTERVAL,
        ),
    }
    for name, run in jobs.items():
        tasks.supervise(run, name)


def _start_replication(
    tasks: BackgroundTasks, maintenance: BackgroundTasks, state: NodeState, broker: Broker, kv: KvStore
) -> None:
    """Join the cluster and keep applying what other nodes write."""

    def discard_bootstrap_token(log_name: str, _position: int, _value: bytes) -> None:
        if log_name == DIRECTORY and not state.cache.migrating:  # another node may have created the bus
            state.data_dir.delete_token()

    async def join() -> None:
        await state.peers.join(kv, state.load)
        if state.options.import_file is not None:
            await import_file(state.options.import_file, state, broker)
        elif not state.initialized:
            log.info("this bus has no users yet", token=str(state.data_dir.token_path))

    follower = RecordFollower(state.cache, broker, state.reload, state.follower_progress)
    kv.on_entry(follower.on_record)
    kv.on_entry(discard_bootstrap_token)
    tasks.spawn(follower.run(), "follower", endless=True)
    # Quotas are cluster-wide, so include what other nodes store and delete.
    maintenance.supervise(partial(run_periodically, state.blobs.recount, "cannot recount blobs"), "blob recount")
    if state.stores.blob_connection is not None:
        maintenance.supervise(state.stores.blob_connection.run, "blob connection")
    if state.options.cluster is not None:
        removal = partial(remove_returned_nodes, state.options.node_name, state.peers, kv, broker)
        has_left = maintenance.supervise(removal, "returned nodes")
        tasks.spawn(stop_after_leaving(has_left, state.data_dir.path), "removal of this node", endless=True)
    tasks.spawn(join(), "cluster join")
