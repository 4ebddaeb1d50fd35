"""Reads from the server what it really runs with. Must never repeat what it was configured with instead."""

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
    """The server's place in its cluster. `tls` is whether routes need certificates; `tls_until` is as in `Posture`.

    JetStream counts `size` servers, of which most must agree. `leader` is None while there is none.
    """

    cluster: str
    tls: bool
    tls_until: float | None
    size: int
    leader: str | None


@dataclass(frozen=True, slots=True)
class Posture:
    """A running server. `server` is its id (`N…`), which changes with each run; its process takes `memory` bytes.

    `durable` is whether each write is synced to disk before it is acknowledged. It stores `stored` bytes, and
    `most_stored` at most. `tls` is whether TLS is required, `tls_until` when the certificate expires in Unix seconds,
    None if unknown; `websocket` is a URL or None. `digest` identifies the configuration that it loaded at the time
    `loaded`. `routes` is None outside of a cluster.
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
    """Ask the server called `node` about itself. Raises BrokerUnavailableError."""
    found = await links.described("itself", _Variables, "PING.VARZ", {"server_name": node, "exact_match": True})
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
    """The cluster's leader, as the server called `node` knows it. Raises BrokerUnavailableError, also if there is none."""
    routes = (await read_posture(links, node)).routes
    if routes is None or routes.leader is None:
        raise BrokerUnavailableError("the cluster is choosing a leader")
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
