"""The bodies of `/healthz` and `/v1/health`, shared by the daemon and its clients.

`/healthz` needs no authentication, so nothing in it may contain a secret, a user or a local path. Defaults are
pessimistic: an omitted field never makes a node look healthy or secure. Fields with `exclude=True` are inputs to the
daemon's health evaluation and are not serialized.
"""

from dataclasses import dataclass
from typing import Annotated, Literal

from pydantic import AfterValidator, ConfigDict, Field, RootModel, model_validator
from pydantic.json_schema import SkipJsonSchema

from unibus.model.api.replicas import ReplicaStatus
from unibus.model.api.response import Response, UnknownValue
from unibus.model.sizes import format_size

AuthMode = Literal["off", "enforce", "unknown"]

Reason = Annotated[str, AfterValidator(lambda text: text.encode(errors="backslashreplace").decode())]
"""Text that may name a path. Bytes that are not UTF-8 are escaped, because JSON cannot hold them."""

ReasonCode = Literal[
    "blobs-nearly-full",
    "broker-down",
    "certificate",
    "clock",
    "data-damaged",
    "disk-low",
    "history-unconfirmed",
    "messages-nearly-full",
    "messages-unwritable",
    "node-down",
    "node-key-unconfirmed",
    "node-removed",
    "not-durable",
    "overloaded",
    "peer-data-loss",
    "replica-missing",
    "task-failed",
]
"""The kind of problem that a reason describes. A code is stable, while a reason's text may change in any release."""


@dataclass(frozen=True, slots=True)
class HealthReason:
    """A problem that degrades a node, as one of its components reports it.

    Attributes:
        text: For people: what is wrong, and what to do.
        code: For programs, which never decide from `text`.
    """

    text: str
    code: ReasonCode | None = None


class StoreStatus(Response):
    """The record store. Fields that do not apply to its engine, or are unknown, are null."""

    engine: str = "unknown"
    durable: bool = Field(default=False, description="Writes are synced to disk before they are acknowledged.")
    journal_mode: str | None = None
    synchronous: str | None = None
    replicas: int | None = None
    current_replicas: int | None = Field(default=None, description="Replicas that have every write.")
    behind: list[str] | None = Field(default=None, description="Nodes whose replica is offline or far behind.")
    leader: str | None = None
    quorum: bool | None = None
    lag: int | None = Field(default=None, description="Messages by which this node trails the leader.")
    ha: bool | None = Field(default=None, description="The records survive the loss of one node.")
    claims_pruned_until: SkipJsonSchema[int | None] = Field(default=None, exclude=True, description="Unix seconds.")
    reasons: SkipJsonSchema[list[HealthReason]] = Field(default=[], exclude=True)


class RouteStatus(Response):
    """An open route to another nats-server: its name, server id and round-trip time."""

    name: str
    server: str
    rtt: str


class StreamStatus(Response):
    """Replication of one JetStream stream."""

    replicas: int
    leader: str | None
    behind: tuple[str, ...] = Field(description="Servers whose replica is not current.")
    lag: int = Field(description="Writes that the slowest replica lacks.")
    quorum: bool


class NodeStatus(Response):
    """A daemon in the cluster, according to its last heartbeat."""

    name: str
    alive: bool
    last_seen_seconds: float
    version: str | None
    draining: bool | None
    advertised: bool | None = Field(
        default=None, description="The node has a public URL, so clients can learn of it. Null if unknown."
    )
    serving: bool | None = Field(
        default=None, description="The node is ready for clients, as its `/readyz` says. Null if unknown."
    )
    history_served: bool | None = Field(default=None, description="The node serves old messages. Null if unknown.")
    voter: bool | None = Field(
        default=None, description="The node is one of nats-server's voters, and was not removed. Null if unknown."
    )
    silent_peers: list[str] = Field(default=[], description="The running nodes from which the node receives nothing.")


class ClusterStatus(Response):
    """The cluster as this node sees it."""

    name: str
    size: int = 0
    voter_ids: SkipJsonSchema[frozenset[str] | None] = Field(default=None, exclude=True, description="Their Raft ids.")
    leader: str | None = None
    quorum: bool = False
    ha: bool = Field(default=False, description="Every stream has at least three replicas.")
    route_tls: bool = False
    route_tls_not_after: SkipJsonSchema[float | None] = Field(default=None, exclude=True, description="Unix seconds.")
    peers: list[RouteStatus] = Field(default=[])
    streams: dict[str, StreamStatus] = Field(default={})
    nodes: list[NodeStatus] = Field(default=[])


class IndexStatus(Response):
    """How much of the stored messages nats-server can search without reading them from disk."""

    loading: bool = Field(default=False, description="Retention waits, and in a large store so do readers of history.")
    loaded_bytes: int = 0
    total_bytes: int = 0
    problem: Reason | None = Field(default=None, description="Why the indexes are not kept, so that reads can stall.")


class HistoryStatus(Response):
    """Whether a cluster's node serves old messages from its replica, and what the node is doing so that it can."""

    served: bool = False
    unconfirmed: bool = Field(
        default=False, description="The replica is served, but may lack messages that only a missing node has."
    )
    stage: Literal["copying", "loading", "verifying"] | UnknownValue | None = Field(
        default=None, description="Null while the replica is served, and while the node cannot make progress."
    )
    done: int = Field(default=0, description="In frames for `verifying`, and otherwise in bytes.")
    total: int = 0

    @property
    def progress(self) -> str:
        """The stage and how far it has come, for display."""
        if self.stage == "verifying":
            return f"verifying, {self.done:,} of {self.total:,} frames"
        return f"{self.stage}, {format_size(self.done)} of {format_size(self.total)}" if self.stage else ""


class BrokerStatus(Response):
    """The state and settings that nats-server reports."""

    kind: str = Field(default="unknown", description="`embedded` or `external`.")
    up: bool = False
    ready: bool = False
    reason: Reason | None = Field(default=None, description="Why the broker is not ready.")
    auth: AuthMode | UnknownValue = "unknown"
    operator: bool = Field(default=False, description="An operator key is configured.")
    restarts: int = 0
    version: str | None = None
    version_warnings: list[str] | None = Field(
        default=None, description="Reasons to replace this version. Null while nats-server is down."
    )
    listen: str | None = None
    jetstream: bool = False
    durable: bool = False
    sync_interval: str | None = None
    stored_bytes: int | None = None
    max_bytes: int | None = None
    reserve: bool = Field(default=False, description="Storage is reserved for records.")
    tls: bool = False
    connections: int = 0
    consumers: int = 0
    replicas: list[ReplicaStatus] = Field(default=[], description="Scrub results of every node that responds.")
    indexes: IndexStatus | None = Field(
        default=None, description="Null for a small store, and for an external nats-server."
    )
    history: HistoryStatus | None = Field(default=None, description="Null outside a cluster.")
    data_loss: str | None = Field(default=None, description="Describes lost messages, if a loss was detected.")
    tls_not_after: SkipJsonSchema[float | None] = Field(default=None, exclude=True, description="Unix seconds.")
    write_error: SkipJsonSchema[bool] = Field(default=False, exclude=True)
    cluster: SkipJsonSchema[ClusterStatus | None] = Field(default=None, exclude=True)
    reasons: SkipJsonSchema[list[HealthReason]] = Field(default=[], exclude=True)


class TlsStatus(Response):
    """The result of a TLS handshake with the node's own HTTP port. `not_after` is in Unix seconds."""

    version: str | None
    not_after: float | None
    reasons: list[HealthReason] = Field(default=[])


class HeartbeatStatus(Response):
    """The cluster's nodes, and the problems that the nodes' heartbeats reveal."""

    nodes: list[NodeStatus]
    reasons: list[HealthReason] = Field(default=[])
    connected: bool = Field(default=False, description="This node serves, and all nodes reach each other.")


class BlobStatus(Response):
    """Blob storage as the quotas count it, including uploads in progress."""

    stored_bytes: int = 0
    max_bytes: int = Field(default=0, description="The quota for all users together.")
    largest_user_bytes: int = Field(default=0, description="The most that one active user stores.")
    max_user_bytes: int = Field(default=0, description="The quota per user.")


class HeavyUser(Response):
    """An active user whose records and sealed keys take more than half of their quota."""

    handle: str
    stored_bytes: int
    max_bytes: int


class Health(Response):
    """A node's health and security posture."""

    status: Literal["ok", "degraded"] | UnknownValue
    reasons: list[Reason] = Field(default=[], description="Why the node is degraded.")
    reason_codes: dict[Reason, ReasonCode | UnknownValue] = Field(
        default={}, description="Maps entries of `reasons` to stable codes. Not every reason has a code."
    )
    in_sync: bool = Field(
        default=False, description="The node serves, all nodes reach each other and the replicas are current."
    )
    node: str = ""
    version: str = "unknown"
    build: str = Field(default="unknown", description="A digest of the code that the daemon started with.")
    uptime_seconds: float = 0.0
    time: float | None = Field(default=None, description="The node's clock, in Unix seconds.")
    initialized: bool = Field(
        default=False,
        description="The bus has its first admin. With the KV store, false is certain only if `in_sync`.",
    )
    bus_auth: AuthMode | UnknownValue = Field(
        default="unknown", description="`unknown` if nats-server runs another configuration."
    )
    acl: bool = False
    tls: bool = False
    tls_optional: bool = Field(default=False, description="The HTTP port serves TLS beside plain HTTP.")
    tls_proxy: bool = Field(
        default=False, description="This request's TLS ended at a trusted proxy. `tls` describes the node itself."
    )
    loopback_only: bool = Field(default=False, description="The node accepts clients only from its own host.")
    tls_expires: str | None = None
    route_tls: bool | None = None
    route_tls_expires: str | None = None
    store: StoreStatus = Field(default_factory=StoreStatus)
    broker: BrokerStatus = Field(default_factory=BrokerStatus)
    blobs: BlobStatus = Field(default_factory=BlobStatus)
    cluster: ClusterStatus | None = Field(default=None, description="Null on a single node.")
    heavy_users: list[HeavyUser] | None = Field(default=None, description="Null unless an admin signed the request.")
    last_backup: int | None = Field(
        default=None, description="When this node last sent a backup, in Unix seconds, or 0. Null like `heavy_users`."
    )

    @property
    def full_version(self) -> str:
        """The node's version and build id, for display."""
        return f"{self.version} (build {self.build})"

    @property
    def is_loaded(self) -> bool:
        """Whether the node is known to have loaded the bus. Otherwise `initialized` and the stored bytes say nothing.

        A node loads SQLite before it listens, but the KV store only once its cluster has a quorum.
        """
        return self.initialized or self.in_sync or self.store.engine == "sqlite"

    @property
    def availability_problem(self) -> str | None:
        """Why the bus would not survive the loss of one node, or None if it is highly available."""
        cluster = self.cluster
        store = self.store
        if store.engine == "sqlite" or store.replicas == 1:
            return "there is only one replica, so losing its node stops the bus"
        if cluster is None or store.replicas is None or not (store.quorum and cluster.quorum):
            return "there is no quorum"
        if not (store.ha and cluster.ha):
            return "some data has fewer than three replicas"
        voters = min(store.replicas, cluster.size or store.replicas)  # fewer between a removal and its replacement
        tolerated = (voters - 1) // 2
        # A removed node that has rejoined raises the majority, but nobody can rely on its vote.
        voting_nodes = sum(node.voter is not False for node in cluster.nodes)
        unknown_voters = cluster.size - voting_nodes
        if cluster.nodes and unknown_voters > 0 and self.broker.kind != "external":
            tolerated = min(tolerated, (cluster.size - 1) // 2 - unknown_voters)
            if tolerated <= 0:
                return (
                    f"the cluster has {cluster.size} voters but {voting_nodes} nodes: "
                    "unless a node is joining, repeat each earlier `unibus cluster remove`"
                )
        return _find_lost_margin(cluster.nodes, tolerated)

    @property
    def failover_problem(self) -> str | None:
        """Which nodes of the cluster its clients cannot learn of, or None if there is no such node."""
        nodes = self.cluster.nodes if self.cluster else []
        names = [node.name for node in nodes if node.advertised is False]
        if not names:
            return None
        return (
            f"clients cannot fail over to {', '.join(names)}, unless their own URL leads there: "
            "start each node with --public-url"
        )

    @property
    def encrypted_on_network(self) -> bool:
        """Whether clients' TLS ends at the node, or at a proxy on its host."""
        return self.tls or (self.tls_proxy and self.loopback_only)


def _find_lost_margin(nodes: list[NodeStatus], tolerated: int) -> str | None:
    """Describe the faults that have used up the `tolerated` number of lost nodes, if they have."""
    down = [node.name for node in nodes if not node.alive]
    if len(down) >= tolerated:
        return "a node is down, and losing another can stop the bus"
    no_clients = [node.name for node in nodes if not node.alive or node.serving is False]
    no_history = [node.name for node in nodes if node.history_served is False and node.name not in no_clients]
    unavailable = {*no_clients, *no_history}
    links = {tuple(sorted((node.name, peer))) for node in nodes for peer in node.silent_peers}
    broken_links = sorted(link for link in links if unavailable.isdisjoint(link))
    if len(unavailable) + len(broken_links) < tolerated:
        return None
    faults = []
    if no_clients:
        faults.append(f"{', '.join(no_clients)} cannot serve clients")
    if no_history:
        faults.append(f"{', '.join(no_history)} cannot serve history yet")
    faults += [f"the link between {first} and {second} is broken" for first, second in broken_links]
    return f"{', '.join(faults)}, and losing another node can stop the bus"


class BriefHealth(Response):
    """What `/healthz` reports through a proxy."""

    status: Literal["ok", "degraded"] | UnknownValue
    time: float | None = Field(description="The node's clock, in Unix seconds.")

    @model_validator(mode="before")
    @classmethod
    def _reject_full_report(cls, body: object) -> object:
        if isinstance(body, dict) and "node" in body:
            raise ValueError("only the full report names the node")
        return body


class PublicHealth(RootModel[Annotated[BriefHealth | Health, Field(union_mode="left_to_right")]]):
    """The body of `/healthz`: brief through a proxy, otherwise the full report."""

    model_config = ConfigDict(defer_build=True)
