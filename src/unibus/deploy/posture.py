"""Compares the health reports of several nodes. An unreachable node or a missing field counts as a fault."""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from unibus.model.health import Health

HEAD = ("node", "status", "auth", "acl", "tls", "routes", "store", "replicas", "leader", "quorum", "lag", "version")

_SAME: dict[str, Callable[[Health], object]] = {
    "version": lambda health: health.version,
    "auth": lambda health: health.bus_auth,
    "acl": lambda health: health.acl,
    "tls": lambda health: health.tls,
    "route tls": lambda health: health.route_tls,
    "store": lambda health: health.store.engine,
    "durability": lambda health: health.store.durable,
    "replicas": lambda health: health.store.replicas,
    "cluster": lambda health: health.cluster.name if health.cluster else None,
    "nats-server": lambda health: health.broker.version,
}
"""Settings that must match on all nodes."""


@dataclass(frozen=True, slots=True)
class Asked:
    """The health of the node at `url`, or the error that occurred while fetching it."""

    url: str
    health: Health | None
    silence: str = ""

    @property
    def name(self) -> str:
        """The node's name, or its URL if it is unreachable."""
        return self.health.node if self.health and self.health.node else self.url


def row(asked: Asked) -> tuple[str, ...]:
    """Return a node's table cells, in the order of `HEADER`."""
    found = asked.health
    if found is None:
        return (asked.name, "unreachable", *["-"] * (len(HEAD) - 2))
    return (
        asked.name,
        found.status,
        found.bus_auth,
        _word(found.acl),
        _word(found.tls),
        _word(found.route_tls),
        _word(found.store.engine),
        _word(found.store.replicas),
        _word(found.store.leader),
        _word(found.store.quorum),
        _word(found.store.lag),
        _word(found.version),
    )


def faults(nodes: Sequence[Asked]) -> list[str]:
    """List all faults. The list is empty if the nodes are healthy, secure and configured alike."""
    return [*(fault for node in nodes for fault in _own_faults(node)), *_differences(nodes), *_namesakes(nodes)]


def _own_faults(asked: Asked) -> Iterator[str]:
    found, name = asked.health, asked.name
    if found is None:
        yield f"{name}: {asked.silence}"
        return
    if _serves(found):
        if found.bus_auth != "enforce":
            yield f"{name}: bus auth is {found.bus_auth}, not enforce"
        if not found.acl:
            yield f"{name}: subjects are not limited to members (acl)"
        if not found.tls:
            yield f"{name}: clients are not served over TLS"
    if found.store.engine == "kv":
        if found.cluster and not found.route_tls:
            yield f"{name}: cluster routes do not use mutual TLS"
        if not found.store.quorum:
            yield f"{name}: no quorum"
    yield from (f"{name}: {reason}" for reason in found.reasons)
    if found.status != "ok" and not found.reasons:
        yield f"{name}: {found.status}, no reason given"


def _differences(nodes: Sequence[Asked]) -> Iterator[str]:
    there = [node for node in nodes if node.health is not None and _serves(node.health)]
    for what, read in _SAME.items():
        values = {node.name: _word(read(node.health)) for node in there if node.health}
        counted = Counter(values.values())
        if len(counted) < 2:
            continue
        usual, times = counted.most_common(1)[0]
        if times * 2 > len(there):
            yield from (
                f"{name}: {what} is {it}, but most nodes have {usual}" for name, it in values.items() if it != usual
            )
        else:
            yield f"the nodes differ in {what}: {', '.join(f'{name} {it}' for name, it in values.items())}"


def _namesakes(nodes: Sequence[Asked]) -> Iterator[str]:
    names = Counter(node.name for node in nodes if node.health is not None)
    yield from (f"{count} addresses report the node name {name}" for name, count in names.items() if count > 1)


def _serves(found: Health) -> bool:
    """Return whether nats-server is up. Otherwise the posture is unknown, and the node reports its own reason."""
    return found.broker.up or found.status == "ok"


def _word(value: object) -> str:
    return {True: "yes", False: "no", None: "-"}[value] if value is None or isinstance(value, bool) else str(value)
