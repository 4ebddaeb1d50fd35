"""Compares the health reports of several nodes. An unreachable node or a missing field counts as a fault."""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from unibus.model.api.health import Health, NodeStatus

HEADER = ("node", "status", "auth", "acl", "tls", "routes", "store", "replicas", "leader", "quorum", "lag", "version")

_MUST_MATCH: dict[str, Callable[[Health], object]] = {
    "auth": lambda health: health.bus_auth,
    "acl": lambda health: health.acl,
    "tls": lambda health: health.tls,
    "route tls": lambda health: health.route_tls,
    "store": lambda health: health.store.engine,
    "durability": lambda health: health.store.durable,
    "replicas": lambda health: health.store.replicas,
    "cluster": lambda health: health.cluster.name if health.cluster else None,
}
"""Settings that must match on all nodes. Versions need not, because they differ during a rolling upgrade."""


@dataclass(frozen=True, slots=True)
class NodeReport:
    """The health of the node at `url`, or the error that occurred while fetching it."""

    url: str
    health: Health | None
    error: str = ""

    @property
    def name(self) -> str:
        """The node's name, or its URL if it is unreachable."""
        return self.health.node if self.health and self.health.node else self.url

    @property
    def is_ok(self) -> bool:
        """Whether the node responded, and is healthy."""
        return self.health is not None and self.health.status == "ok"


def format_row(report: NodeReport) -> tuple[str, ...]:
    """Return a node's table cells, in the order of `HEADER`."""
    health = report.health
    if health is None:
        return (report.name, "unreachable", *["-"] * (len(HEADER) - 2))
    return (
        report.name,
        health.status,
        health.bus_auth,
        _format_value(health.acl),
        _format_tls(health),
        _format_value(health.route_tls),
        _format_value(health.store.engine),
        _format_value(health.store.replicas),
        _format_value(health.store.leader),
        _format_value(health.store.quorum),
        _format_value(health.store.lag),
        health.full_version,
    )


def _format_tls(health: Health) -> str:
    if health.tls_proxy:
        return "proxy"
    return "optional" if health.tls_optional else _format_value(health.tls)


def select_learned(configured: Sequence[NodeReport], learned: Sequence[NodeReport]) -> list[NodeReport]:
    """Return the reports from advertised addresses that add to those from a profile's own addresses.

    A profile may know a node by another name, or through a proxy behind which no node can be reached directly. An
    address that does not respond is a replaced node's, if every member has responded at another address.
    """
    if all(node.is_ok for node in configured) and not any(node.health for node in learned):
        return []
    everyone = [*configured, *learned]
    members = {member.name for member in _list_members(everyone)}
    if members and members <= {node.name for node in everyone}:
        learned = [node for node in learned if node.health]
    names = {node.name for node in configured}
    return [node for node in learned if node.name not in names]


def describe_unchecked(nodes: Sequence[NodeReport]) -> list[str]:
    """Describe each running member of the cluster that has no report. The other nodes report a member that is down."""
    running = {member.name for member in _list_members(nodes) if member.alive}
    return [
        f"{name} is a member of the cluster, but was not checked: "
        "pass nodes.env or all nodes' URLs, on a machine that can reach them"
        for name in sorted(running - {node.name for node in nodes})
    ]


def find_faults(nodes: Sequence[NodeReport]) -> list[str]:
    """List all faults. The list is empty if the nodes are healthy, secure and configured alike."""
    return [*(fault for node in nodes for fault in _node_faults(node)), *_differences(nodes), *_duplicate_names(nodes)]


def find_availability_problem(nodes: Sequence[NodeReport]) -> str | None:
    """Explain why the bus is not highly available, or return None if every node that responds confirms that it is."""
    reports = [node.health for node in nodes if node.health]
    own_states = {
        member.name: member for health in reports for member in _members_of(health) if member.name == health.node
    }
    problems = [_mark_serving(health, own_states).availability_problem for health in reports] or ["no node responds"]
    return next((f"not highly available: {problem}" for problem in problems if problem), None)


def find_warnings(nodes: Sequence[NodeReport]) -> list[str]:
    """List what is a fault only in some setups. Behind a load balancer, for example, a node needs no URL of its own."""
    problems = (node.health.failover_problem for node in nodes if node.health)
    return list(dict.fromkeys(filter(None, problems)))


def _mark_serving(health: Health, own_states: Mapping[str, NodeStatus]) -> Health:
    """Believe a node that says that it serves. Right after a start, its last heartbeat still says otherwise."""
    if health.cluster is None:
        return health
    members = []
    for member in health.cluster.nodes:
        own = own_states.get(member.name, member)
        update = {
            "serving": own.serving or member.serving,
            "history_served": own.history_served or member.history_served,
        }
        members.append(member.model_copy(update=update))
    return health.model_copy(update={"cluster": health.cluster.model_copy(update={"nodes": members})})


def _members_of(health: Health) -> list[NodeStatus]:
    return health.cluster.nodes if health.cluster else []


def _list_members(nodes: Sequence[NodeReport]) -> list[NodeStatus]:
    """Return the cluster's members as each node sees them, so that a name can appear several times."""
    return [member for node in nodes if node.health for member in _members_of(node.health)]


def _node_faults(report: NodeReport) -> Iterator[str]:
    health = report.health
    name = report.name
    if health is None:
        yield f"{name}: {report.error}"
        return
    if _is_serving(health):
        if health.bus_auth != "enforce":
            yield f"{name}: bus auth is {health.bus_auth}, not enforce: set --bus-auth enforce"
        if not health.acl:
            yield f"{name}: NATS subjects are not limited to room members (acl)"
        if not health.encrypted_on_network:
            yield f"{name}: {_describe_cleartext(health)}"
    if health.store.engine == "kv":
        if health.cluster and not health.route_tls:
            yield f"{name}: cluster routes do not use mutual TLS: set the --route-tls-* flags"
        if not health.store.quorum:
            yield f"{name}: no quorum: check that a majority of nodes is running and connected"
    yield from (f"{name}: {reason}" for reason in health.reasons)
    if health.status != "ok" and not health.reasons:
        yield f"{name}: {health.status}, no reason given"


def _describe_cleartext(health: Health) -> str:
    if health.tls_proxy:
        return "TLS ends at the proxy, and the node accepts cleartext from the network"
    if health.tls_optional:
        return "other machines use TLS, but the node also accepts cleartext, which --tls auto would refuse"
    return "clients are not served over TLS"


def _differences(nodes: Sequence[NodeReport]) -> Iterator[str]:
    serving = [node for node in nodes if node.health is not None and _is_serving(node.health)]
    for setting, getter in _MUST_MATCH.items():
        values = {node.name: _format_value(getter(node.health)) for node in serving if node.health}
        counts = Counter(values.values())
        if len(counts) < 2:
            continue
        most_common, count = counts.most_common(1)[0]
        if count * 2 > len(serving):
            yield from (
                f"{name}: {setting} is {value}, but most nodes have {most_common}"
                for name, value in values.items()
                if value != most_common
            )
        else:
            yield f"the nodes differ in {setting}: {', '.join(f'{name} {value}' for name, value in values.items())}"


def _duplicate_names(nodes: Sequence[NodeReport]) -> Iterator[str]:
    names = Counter(node.name for node in nodes if node.health is not None)
    yield from (
        f"{count} addresses report the node name {name}: list each node once, and give each its own --node-name"
        for name, count in names.items()
        if count > 1
    )


def _is_serving(health: Health) -> bool:
    """Return whether nats-server is up. Otherwise the posture is unknown, and the node reports its own reason."""
    return health.broker.up or health.status == "ok"


def _format_value(value: object) -> str:
    return {True: "yes", False: "no", None: "-"}[value] if value is None or isinstance(value, bool) else str(value)
