"""A node's health and readiness, as pure functions of the status that its running components report."""

import time
from collections.abc import Callable, Iterator, Sequence
from datetime import UTC, datetime

from unibus._errors import RestoreCooldownError, StorageUnavailableError
from unibus._util.tasks import BackgroundTasks
from unibus._util.version import __version__, build_id
from unibus.model.api.health import (
    BlobStatus,
    BrokerStatus,
    Health,
    HealthReason,
    HeartbeatStatus,
    StoreStatus,
    TlsStatus,
)
from unibus.model.directory.node_ca import CONFIRM_ADVICE
from unibus.model.sizes import format_size
from unibus.server.broker.broker import Broker
from unibus.server.daemon.state import NodeState
from unibus.server.daemon.tls.certificates import CaExpiries, NodeCertificates
from unibus.server.http.auth import check_restore_cooldown

EXPIRY_WARNING_SECONDS = 7 * 86_400
STORAGE_WARNING_RATIO = 0.9
MAX_CLOCK_ROLLBACK_SECONDS = 60.0


class HealthChecker:
    """The health and readiness of one node. `started_at` is on the monotonic clock."""

    def __init__(
        self,
        state: NodeState,
        broker: Broker,
        certificates: NodeCertificates,
        maintenance: BackgroundTasks,
        started_at: float,
    ) -> None:
        self._state = state
        self._broker = broker
        self._certificates = certificates
        self._maintenance = maintenance
        self._started_at = started_at
        self._build = build_id()

    async def report(self) -> Health:
        """Return the report for `/healthz`."""
        state = self._state
        try:
            store = await state.store.status()
        except StorageUnavailableError as error:
            store = StoreStatus(engine=state.options.store, reasons=[HealthReason(error.message)])
        return build_health(
            node=state.options.node_name,
            version=__version__,
            build=self._build,
            uptime=time.monotonic() - self._started_at,
            initialized=state.initialized,
            store=store,
            broker=self._broker.status(),
            blobs=state.blobs.status(),
            tls=self._certificates.status(),
            ca_expiries=self._certificates.ca_expiries(),
            nodes=state.peers.status(),
            closed=_error_message(state.cache.check_open) or _error_message(self._check_cooldown),
            node_reasons=list(self._check_node()),
            loopback_only=state.options.loopback_only,
            tls_optional=state.options.tls_optional,
            now=time.time(),
        )

    def _check_node(self) -> Iterator[HealthReason]:
        """Yield the problems that belong to none of the components' statuses."""
        if route_error := self._certificates.route_error:
            yield HealthReason(route_error, "certificate")
        if damage := self._state.damage.summary:
            yield HealthReason(damage, "data-damaged")
        if low_space := self._state.reserve.problem():
            yield HealthReason(low_space, "disk-low")
        if self._state.unconfirmed_ca:
            yield HealthReason(
                f"other machines cannot verify this node's key: {CONFIRM_ADVICE}", "node-key-unconfirmed"
            )
        for name in self._maintenance.failing:
            text = f"the background task {name!r} has failed, and starts again: report the error in the node's log"
            yield HealthReason(text, "task-failed")

    def readiness_errors(self) -> list[str]:
        """Return the reasons why this node cannot serve clients, for `/readyz`."""
        state = self._state
        return readiness_errors(
            records=_error_message(state.cache.check_current),
            broker=self._broker.status(),
            joined=state.stores.kv is None or state.peers.joined,
            draining=state.peers.draining,
            clock=_error_message(state.peers.check_clock),
            closed=_error_message(self._check_cooldown),
        )

    def _check_cooldown(self) -> None:
        check_restore_cooldown(self._state.cache.restore_cutoff, time.time())


def _error_message(check: Callable[[], None]) -> str | None:
    try:
        check()
    except (StorageUnavailableError, RestoreCooldownError) as error:
        return error.message
    return None


def readiness_errors(
    *,
    records: str | None,
    broker: BrokerStatus,
    joined: bool = True,
    draining: bool = False,
    clock: str | None = None,
    closed: str | None = None,
) -> list[str]:
    """Return the reasons why this node cannot serve clients; empty if it is ready.

    Args:
        records: Why the records may be stale, if so.
        broker: The broker's status.
        joined: Whether the node has joined its cluster. Always True for a standalone node.
        draining: Whether the node is shutting down.
        clock: The clock skew error, if any.
        closed: The restore cooldown error, if any.
    """
    reasons = [
        records,
        None if broker.ready else f"the broker is down: {broker.reason}",
        None if joined else "this node has not joined the cluster yet",
        "this node is shutting down: use another node" if draining else None,
        clock,
        closed,
    ]
    return [reason for reason in reasons if reason]


def build_health(
    *,
    node: str,
    version: str,
    uptime: float,
    initialized: bool,
    store: StoreStatus,
    broker: BrokerStatus,
    build: str = "unknown",
    blobs: BlobStatus | None = None,
    tls: TlsStatus | None = None,
    ca_expiries: CaExpiries | None = None,
    nodes: HeartbeatStatus | None = None,
    closed: str | None = None,
    node_reasons: Sequence[HealthReason] = (),
    loopback_only: bool = False,
    tls_optional: bool = False,
    now: float = 0.0,
) -> Health:
    """Combine the components' statuses into the `/healthz` report.

    `uptime` is in seconds and `now` in Unix seconds. `tls` is None without TLS, and `nodes` is None with SQLite.
    `closed` explains why signed requests are rejected during a migration or after a restore.
    """
    cluster = broker.cluster
    ca_expiries = ca_expiries or CaExpiries()
    expiries = (tls.not_after if tls else None, broker.tls_not_after)
    expiry = min((expiry for expiry in expiries if expiry is not None), default=None)
    route_expiry = cluster.route_tls_not_after if cluster else None
    reasons = [
        *store.reasons,
        *(tls.reasons if tls else []),
        *(nodes.reasons if nodes else []),
        *([HealthReason(closed)] if closed else []),
        *node_reasons,
        *_check_expiry("certificate", expiry, now),
        *_check_expiry("route certificate", route_expiry, now),
        *_check_expiry("certificate's CA", ca_expiries.listener, now),
        *_check_expiry("route certificate's CA", ca_expiries.route, now),
        *_check_expiry("client CA", ca_expiries.client, now, "replace it, then restart the daemon"),
        *_check_store(store, broker, now),
        *_check_broker(broker),
        *(_check_blob_quotas(blobs) if blobs else []),
        *([HealthReason(broker.data_loss)] if broker.data_loss else []),
        *broker.reasons,
    ]
    impaired = store.reasons or closed or broker.write_error or any(replica.damaged for replica in broker.replicas)
    return Health(
        status="degraded" if reasons else "ok",
        reasons=list(dict.fromkeys(reason.text for reason in reasons)),
        reason_codes={reason.text: reason.code for reason in reasons if reason.code},
        in_sync=broker.ready and not impaired and (nodes is None or nodes.connected),
        node=node,
        version=version,
        build=build,
        uptime_seconds=round(uptime, 1),
        time=round(now, 1),
        loopback_only=loopback_only,
        initialized=initialized,
        bus_auth=broker.auth,
        acl=broker.auth == "enforce",
        tls=tls is not None and tls.version is not None and broker.tls,
        tls_optional=tls_optional,
        tls_expires=_format_time(_chain_expiry(expiry, ca_expiries.listener)),
        route_tls=cluster.route_tls if cluster else None,
        route_tls_expires=_format_time(_chain_expiry(route_expiry, ca_expiries.route)),
        store=store,
        broker=broker,
        blobs=blobs or BlobStatus(),
        cluster=cluster.model_copy(update={"nodes": nodes.nodes}) if nodes and cluster else None,
    )


def _chain_expiry(leaf: float | None, ca: float | None) -> float | None:
    return leaf if leaf is None or ca is None else min(leaf, ca)


def _check_expiry(
    label: str, expiry: float | None, now: float, advice: str = "renew it, then send the daemon SIGHUP"
) -> Iterator[HealthReason]:
    if expiry is not None and expiry - now < EXPIRY_WARNING_SECONDS:
        state = "expires" if expiry > now else "has expired"
        yield HealthReason(f"the {label} {state} on {_format_time(expiry)}: {advice}", "certificate")


def _check_store(store: StoreStatus, broker: BrokerStatus, now: float) -> Iterator[HealthReason]:
    behind = (store.claims_pruned_until or now) - now
    if behind > MAX_CLOCK_ROLLBACK_SECONDS:
        yield HealthReason(f"this node's clock went back by {behind:.0f} s: check time synchronization", "clock")
    # The KV store is as durable as the broker, which is unknown while the broker is down.
    if not store.durable and (broker.ready or store.engine != "kv"):
        yield HealthReason("the store may lose acknowledged writes on power failure", "not-durable")


def _check_broker(broker: BrokerStatus) -> Iterator[HealthReason]:
    if not broker.ready:
        yield HealthReason(f"the broker is down: {broker.reason}", "broker-down")
        return
    if not broker.durable:
        advice = "set sync_interval: always in nats-server's jetstream block"
        yield HealthReason(f"the broker may lose acknowledged writes on power failure: {advice}", "not-durable")
    if broker.max_bytes and broker.stored_bytes and broker.stored_bytes > broker.max_bytes * STORAGE_WARNING_RATIO:
        usage = f"{format_size(broker.stored_bytes)} of {format_size(broker.max_bytes)}"
        advice = "reduce room retention (see `unibus room list --all`)"
        yield HealthReason(f"message storage is nearly full ({usage}): {advice}", "messages-nearly-full")


def _check_blob_quotas(blobs: BlobStatus) -> Iterator[HealthReason]:
    for whose, used, quota, flag in (
        ("the bus's", blobs.stored_bytes, blobs.max_bytes, "--blob-quota-total"),
        ("a user's", blobs.largest_user_bytes, blobs.max_user_bytes, "--blob-quota-per-user"),
    ):
        if used > quota * STORAGE_WARNING_RATIO:
            usage = f"{format_size(used)} of {format_size(quota)}"
            advice = "delete blobs (see `unibus room list --all`), set an age limit with `unibus room retention`"
            text = f"{whose} blob quota is nearly full ({usage}): {advice}, or raise {flag}"
            yield HealthReason(text, "blobs-nearly-full")


def _format_time(timestamp: float | None) -> str | None:
    if timestamp is None:
        return None
    return f"{datetime.fromtimestamp(timestamp, UTC):%Y-%m-%dT%H:%M:%SZ}"
