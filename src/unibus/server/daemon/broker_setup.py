"""Wires the broker into the daemon: its options, its advertised address and its audit events.

Only an authenticated identity is ever recorded as an actor.
"""

import os

from unibus._errors import http_status
from unibus.errors import UnibusError
from unibus.server.broker.broker import Broker
from unibus.server.broker.external.key_file import load_or_create_keys
from unibus.server.broker.settings.cluster import BrokerClusterOptions
from unibus.server.broker.settings.options import BrokerOptions, BusAuth, ExternalOptions
from unibus.server.broker.settings.tls import BrokerTls
from unibus.server.daemon.config.options import Options
from unibus.server.daemon.tls.certificates import NodeCertificates
from unibus.server.http.metrics import Metrics
from unibus.server.http.routing import NatsEndpoint
from unibus.server.services.audit import ACTOR, ANONYMOUS, ORIGIN, AuditLog
from unibus.server.services.state.state_cache import StateCache


def broker_options(options: Options, certificates: NodeCertificates) -> BrokerOptions:
    """Derive the broker's options from the daemon's."""
    tls = certificates.listeners.broker if certificates.listeners else None
    routes = certificates.routes.broker if certificates.routes else None
    return BrokerOptions(
        data_dir=options.data_dir,
        host=options.nats_host,
        port=options.nats_port,
        mode=BusAuth(options.bus_auth),
        binary=options.nats_server,
        node=options.node_name,
        tls=tls,
        cluster=_cluster_options(options, routes),
        external=_external_options(options),
        connections=options.nats_limits.connections,
        max_store=options.nats_limits.store,
        blob_percent=options.nats_limits.blob_percent,
        operators=options.nats_operators,
        scrub_interval=options.scrub_interval,
        records=options.store == "kv" and options.nats_url is None,
    )


def _cluster_options(options: Options, routes: BrokerTls | None) -> BrokerClusterOptions | None:
    cluster = options.cluster
    if cluster is None:
        return None
    host, port = cluster.bind
    return BrokerClusterOptions(cluster.name, host, port, cluster.peers, cluster.secret, options.replicas, routes)


def _external_options(options: Options) -> ExternalOptions | None:
    url = options.nats_url
    if url is None:
        return None
    keys = load_or_create_keys(options.data_dir, os.urandom)
    return ExternalOptions(url.host, url.port, keys, secure=url.secure, ca=url.ca)


def nats_endpoint(options: Options, broker: Broker) -> NatsEndpoint:
    """Return the NATS endpoint to advertise to clients."""
    if (url := options.nats_url) is not None:
        # A nats-server on loopback is on this node's host, so clients use the host name of their HTTP request.
        host, port = options.nats_advertise or (None if url.is_local else url.host, url.port)
        return NatsEndpoint(host, port, tls=url.secure, relay=options.nats_relay)
    host, port = options.nats_advertise or (None, broker.client_port)
    return NatsEndpoint(host, port, tls=options.tls is not None, private=broker.private, relay=options.nats_relay)


class BrokerAuditor:
    """Records broker events in the audit log and the metrics. `mode` is the value of `--bus-auth`."""

    def __init__(self, audit: AuditLog, metrics: Metrics, cache: StateCache, mode: str) -> None:
        self._audit = audit
        self._metrics = metrics
        self._cache = cache
        self._mode = mode

    def on_login(self, user: str, host: str, error: UnibusError | None) -> None:
        """Count a login attempt, and record it if it was rejected."""
        self._metrics.broker_auth.labels(error.code if error else "ok").inc()
        if error is None:
            return
        ORIGIN.set(host)
        actor = ACTOR.get()
        self._record_rejection("bus.connect", error, actor, None, (user[:64] or None) if actor == ANONYMOUS else None)

    def on_delivery_rejected(self, user: str, room: str | None, error: UnibusError) -> None:
        """Record a rejected delivery request."""
        if http_status(error) >= 500:
            return  # a failure of the node, not a rejection
        if self._mode == "enforce":
            self._record_rejection("bus.deliver", error, user, room, None)
        else:  # without enforcement, anyone can claim any identity
            self._record_rejection("bus.deliver", error, ANONYMOUS, room, user[:64])

    async def on_scaled(self, operator: str, host: str, stream: str, replicas: int) -> None:
        """Record an operator's change of a stream's replica count."""
        ORIGIN.set(host)
        await self._audit.record("bus.scale", actor=operator, target=stream, replicas=replicas)

    def on_disconnect(self, user: str, error: UnibusError) -> None:
        """Record that `user` was disconnected for exceeding a limit."""
        self._metrics.forced_disconnects.inc()
        self._record_rejection("bus.send", error, user, None, None)

    def _record_rejection(
        self, action: str, error: UnibusError, actor: str, room: str | None, claimed: str | None
    ) -> None:
        is_unknown = not self._cache.directory.is_active(actor)
        self._audit.record_rejection(
            action, error, actor=actor, target=room, unknown_client=is_unknown, claimed=claimed
        )
