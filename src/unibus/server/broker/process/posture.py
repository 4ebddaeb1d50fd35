"""Reads the server's effective settings from VARZ, never from the configuration that it was given."""

from dataclasses import dataclass
from datetime import datetime

from pydantic import BaseModel

from unibus.errors import BrokerUnavailableError
from unibus.model.addresses import host_port
from unibus.server.broker.stream.disk_limit import meant
from unibus.server.broker.system_connections import SystemConnections


class _JetStreamConfig(BaseModel):
    sync_interval: int = 0
    sync_always: bool = False
    max_storage: int = 0


class _JetStreamStats(BaseModel):
    storage: int = 0


class _Meta(BaseModel):
    leader: str = ""
    cluster_size: int = 0


class _JetStream(BaseModel):
    config: _JetStreamConfig | None = None
    stats: _JetStreamStats = _JetStreamStats()
    meta: _Meta = _Meta()


class _Cluster(BaseModel):
    name: str = ""
    tls_required: bool = False
    tls_verify: bool = False
    tls_cert_not_after: datetime | None = None


class _WebSocket(BaseModel):
    host: str = ""
    port: int = 0
    no_tls: bool = False


class _Variables(BaseModel):
    server_id: str
    version: str
    mem: int = 0
    host: str
    port: int
    config_digest: str = ""
    config_load_time: str = ""
    cluster: _Cluster = _Cluster()
    jetstream: _JetStream = _JetStream()
    tls_required: bool = False
    tls_cert_not_after: datetime | None = None
    websocket: _WebSocket = _WebSocket()


@dataclass(frozen=True, slots=True)
class Routes:
    """The server's view of its cluster.

    Attributes:
        cluster: The cluster's name.
        tls: Whether routes require mutual TLS.
        tls_not_after: The route certificate's expiry in Unix seconds, if known.
        size: The number of servers in JetStream's meta group.
        leader: The meta leader, if there is one.
    """

    cluster: str
    tls: bool
    tls_until: float | None
    size: int
    leader: str | None


@dataclass(frozen=True, slots=True)
class Posture:
    """The effective settings and resource use of a running server.

    Attributes:
        server_id: Its id (`N…`), which changes at each restart.
        memory: Its memory use, in bytes.
        durable: Whether each write is synced to disk before it is acknowledged.
        tls: Whether clients must use TLS.
        tls_not_after: The certificate's expiry in Unix seconds, if known.
        websocket: The URL of the WebSocket listener, if there is one.
        digest: The digest of the configuration that it loaded at `loaded_at`.
        routes: None outside a cluster.
    """

    server: str
    version: str
    memory: int
    listen: str
    jetstream: bool
    durable: bool
    sync_interval: str | None
    stored: int
    most_stored: int
    tls: bool
    tls_until: float | None
    websocket: str | None
    digest: str
    loaded: str
    routes: Routes | None


async def read_posture(links: SystemConnections, node: str) -> Posture:
    """Fetch the posture of the server called `node`.

    Raises:
        BrokerUnavailableError: The request to nats-server failed.
    """
    found = await links.described(_Variables, "PING.VARZ", {"server_name": node, "exact_match": True})
    settings, web = found.jetstream.config, found.websocket
    return Posture(
        server=found.server_id,
        version=found.version,
        memory=found.mem,
        listen=host_port(found.host, found.port),
        jetstream=settings is not None,
        durable=settings is not None and settings.sync_always,
        sync_interval=_sync(settings) if settings is not None else None,
        stored=found.jetstream.stats.storage,
        most_stored=meant(settings.max_storage) if settings is not None else 0,
        tls=found.tls_required,
        tls_until=_end(found.tls_cert_not_after),
        websocket=f"{'ws' if web.no_tls else 'wss'}://{host_port(web.host, web.port)}" if web.port else None,
        digest=found.config_digest,
        loaded=found.config_load_time,
        routes=_routes(found.cluster, found.jetstream.meta) if found.cluster.name else None,
    )


async def leading(links: SystemConnections, node: str) -> str:
    """Return the cluster's meta leader, as the server called `node` sees it.

    Raises:
        BrokerUnavailableError: There is no leader, or the request failed.
    """
    routes = (await read_posture(links, node)).routes
    if routes is None or routes.leader is None:
        raise BrokerUnavailableError("the cluster is electing a leader")
    return routes.leader


def _routes(cluster: _Cluster, meta: _Meta) -> Routes:
    return Routes(
        cluster=cluster.name,
        tls=cluster.tls_required and cluster.tls_verify,
        tls_until=_end(cluster.tls_cert_not_after),
        size=meta.cluster_size,
        leader=meta.leader or None,
    )


def _end(moment: datetime | None) -> float | None:
    return moment.timestamp() if moment else None


def _sync(settings: _JetStreamConfig) -> str:
    return "always" if settings.sync_always else f"{settings.sync_interval / 1e9:g}s"
