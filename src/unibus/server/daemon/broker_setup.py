"""Wires the broker into the daemon: its options, its advertised address and its audit events.

Only an authenticated identity is ever recorded as an actor.
"""

import os

from unibus.errors import UnibusError
from unibus.server.broker.broker import Broker
from unibus.server.broker.cluster_settings import Cluster
from unibus.server.broker.key_file import bus_keys
from unibus.server.broker.options import BrokerOptions, BusAuth, External
from unibus.server.broker.tls import BusTls
from unibus.server.daemon.config.options import Options
from unibus.server.daemon.tls.certificates import NodeCertificates
from unibus.server.http.metrics import Metrics
from unibus.server.http.routes.records import NatsPlace
from unibus.server.services.audit import ACTOR, NOBODY, ORIGIN, Audit
from unibus.server.services.state_cache import StateCache


def bus_options(options: Options, certificates: NodeCertificates) -> BrokerOptions:
    """Derive the broker's options from the daemon's."""
    tls = certificates.served.bus if certificates.served else None
    routes = certificates.routes.bus if certificates.routes else None
    ws_host, ws_port = options.ws_bind or (None, 0)
    return BrokerOptions(
        data_dir=options.data_dir,
        host=options.nats_host,
        port=options.nats_port,
        mode=BusAuth(options.bus_auth),
        binary=options.nats_server,
        node=options.node_name,
        tls=tls,
        ws_host=ws_host,
        ws_port=ws_port,
        cluster=_cluster(options, routes),
        external=_external(options),
        connections=options.nats_limits.connections,
        max_store=options.nats_limits.store,
        operators=options.nats_operators,
        scrub_interval=options.scrub_interval,
        records=options.store == "kv" and options.nats_url is None,
    )


def _cluster(options: Options, routes: BusTls | None) -> Cluster | None:
    found = options.cluster
    if found is None:
        return None
    host, port = found.bind
    return Cluster(found.name, host, port, found.peers, found.secret, options.replicas, routes)


def _external(options: Options) -> External | None:
    url = options.nats_url
    if url is None:
        return None
    return External(url.host, url.port, bus_keys(options.data_dir, os.urandom), url.secure, url.ca)


def nats_place(options: Options, bus: Broker) -> NatsPlace:
    """Return the NATS endpoint to advertise to clients."""
    if (url := options.nats_url) is not None:
        # A loopback server is on this node's host, so clients use the host name of their HTTP request.
        return NatsPlace(None if url.local else url.host, url.port, url.secure)
    return NatsPlace(None, bus.client_port, options.tls is not None, bus.websocket_port, bus.private)


class BusTrail:
    """Records broker events in the audit log and the metrics. `mode` is the value of `--bus-auth`."""

    def __init__(self, audit: Audit, metrics: Metrics, books: StateCache, mode: str) -> None:
        self._audit = audit
        self._metrics = metrics
        self._books = books
        self._mode = mode

    def decided(self, user: str, host: str, error: UnibusError | None) -> None:
        """Count a login attempt, and record it if it was rejected."""
        self._metrics.broker_auth.labels(error.code if error else "ok").inc()
        if error is None:
            return
        ORIGIN.set(host)
        proven = ACTOR.get()
        self._refused("bus.connect", error, proven, None, (user[:64] or None) if proven == NOBODY else None)

    def undelivered(self, user: str, room: str | None, error: UnibusError) -> None:
        """Record a rejected delivery request."""
        if error.status >= 500:
            return  # a server failure, not a rejection
        if self._mode == "enforce":
            self._refused("bus.deliver", error, user, room, None)
        else:  # without enforcement, anyone can claim any identity
            self._refused("bus.deliver", error, NOBODY, room, user[:64])

    async def scaled(self, operator: str, host: str, stream: str, replicas: int) -> None:
        """Record an operator's change of a stream's replica count."""
        ORIGIN.set(host)
        await self._audit.done("bus.scale", actor=operator, target=stream, replicas=replicas)

    def cut_off(self, user: str, error: UnibusError) -> None:
        """Record that `user` was disconnected for exceeding a limit."""
        self._metrics.forced_disconnects.inc()
        self._refused("bus.send", error, user, None, None)

    def _refused(self, action: str, error: UnibusError, actor: str, room: str | None, claimed: str | None) -> None:
        stranger = not self._books.directory.active(actor)
        self._audit.refused(action, error, actor=actor, target=room, stranger=stranger, claimed=claimed)
