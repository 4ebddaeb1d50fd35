"""Reads nats-server's effective settings from VARZ, never from the configuration that it was given."""

from dataclasses import dataclass
from datetime import datetime

from pydantic import BaseModel

from unibus._errors import BrokerUnavailableError
from unibus._util.addresses import host_port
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


class _Varz(BaseModel):
    server_id: str
    version: str
    mem: int = 0
    host: str
    port: int
    remotes: int = 0
    config_digest: str = ""
    config_load_time: str = ""
    cluster: _Cluster = _Cluster()
    jetstream: _JetStream = _JetStream()
    tls_required: bool = False
    tls_cert_not_after: datetime | None = None


@dataclass(frozen=True, slots=True)
class NatsClusterStatus:
    """nats-server's view of its cluster.

    Attributes:
        cluster: The cluster's name.
        tls: Whether routes require mutual TLS.
        tls_not_after: The route certificate's expiry in Unix seconds, if known.
        size: The number of nodes in JetStream's meta group.
        leader: The meta leader, if there is one.
    """

    cluster: str
    tls: bool
    tls_not_after: float | None
    size: int
    leader: str | None


@dataclass(frozen=True, slots=True)
class NatsStatus:
    """The effective settings and resource use of a running nats-server.

    Attributes:
        server_id: Its id (`N…`), which changes at each restart.
        memory: Its memory use, in bytes.
        durable: Whether each write is synced to disk before it is acknowledged.
        tls: Whether clients must use TLS.
        tls_not_after: The certificate's expiry in Unix seconds, if known.
        digest: The digest of the configuration that it loaded at `loaded_at`.
        remotes: The number of other nodes that it has routes to.
        routes: None outside a cluster.
    """

    server_id: str
    version: str
    memory: int
    listen: str
    jetstream: bool
    durable: bool
    sync_interval: str | None
    stored_bytes: int
    max_bytes: int
    tls: bool
    tls_not_after: float | None
    digest: str
    loaded_at: str
    remotes: int
    routes: NatsClusterStatus | None


async def fetch_status(conns: SystemConnections, node: str, server_id: str = "PING") -> NatsStatus:
    """Fetch the status of the nats-server of `node`. Without `server_id`, the request is broadcast to the cluster."""
    varz = await conns.query(_Varz, f"{server_id}.VARZ", {"server_name": node, "exact_match": True})
    settings = varz.jetstream.config
    return NatsStatus(
        server_id=varz.server_id,
        version=varz.version,
        memory=varz.mem,
        listen=host_port(varz.host, varz.port),
        jetstream=settings is not None,
        durable=settings is not None and settings.sync_always,
        sync_interval=_sync_interval(settings) if settings is not None else None,
        stored_bytes=varz.jetstream.stats.storage,
        max_bytes=settings.max_storage if settings is not None else 0,
        tls=varz.tls_required,
        tls_not_after=_timestamp(varz.tls_cert_not_after),
        digest=varz.config_digest,
        loaded_at=varz.config_load_time,
        remotes=varz.remotes,
        routes=_cluster_status(varz.cluster, varz.jetstream.meta) if varz.cluster.name else None,
    )


async def fetch_leader(conns: SystemConnections, node: str) -> str:
    """Return the cluster's meta leader, as the nats-server of `node` sees it.

    Raises:
        BrokerUnavailableError: There is no leader, or the request failed.
    """
    routes = (await fetch_status(conns, node)).routes
    if routes is None or routes.leader is None:
        raise BrokerUnavailableError("the cluster is electing a leader")
    return routes.leader


async def count_received_bytes(conns: SystemConnections) -> int:
    """Return the total size of the messages that nats-server has received.

    STATSZ has its own queue in nats-server. VARZ could wait behind a request that needs the store.

    Raises:
        BrokerUnavailableError: The request failed or the response is malformed.
    """
    match await conns.request_system(f"{conns.server_id}.STATSZ"):
        case {"statsz": {"received": {"bytes": int(size)}}}:
            return size
        case _:
            raise BrokerUnavailableError("invalid STATSZ response from nats-server")


async def knows_leader(conns: SystemConnections, server_id: str) -> bool:
    """Return whether a cluster's nats-server runs JetStream and has a meta leader. A stalled nats-server answers too.

    Raises:
        BrokerUnavailableError: The request failed.
    """
    match await conns.request_system(f"{server_id}.STATSZ"):
        case {"statsz": {"jetstream": {"meta": {"leader": leader}}}}:
            return bool(leader)
        case _:
            return False


def _cluster_status(cluster: _Cluster, meta: _Meta) -> NatsClusterStatus:
    return NatsClusterStatus(
        cluster=cluster.name,
        tls=cluster.tls_required and cluster.tls_verify,
        tls_not_after=_timestamp(cluster.tls_cert_not_after),
        size=meta.cluster_size,
        leader=meta.leader or None,
    )


def _timestamp(moment: datetime | None) -> float | None:
    return moment.timestamp() if moment else None


def _sync_interval(settings: _JetStreamConfig) -> str:
    return "always" if settings.sync_always else f"{settings.sync_interval / 1e9:g}s"
