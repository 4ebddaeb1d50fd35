"""Decides which node to start or restart next. Does no I/O.

Stopped nodes are started first, each as soon as the previous one responds: starting a node is always safe, and a new
cluster is not healthy until all its nodes run. Running nodes are then restarted one at a time, each once all are
healthy. A node is never stopped while the others lack quorum, except to roll out a new secret (see `next_action`).
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace

from unibus.deploy.health import NodeHealth, can_lose, damage_refusal
from unibus.deploy.hosts import HostFacts
from unibus.deploy.nodes import Cluster


@dataclass(frozen=True, slots=True)
class Start:
    """Start the node's service, and enable it at boot."""

    node: str


@dataclass(frozen=True, slots=True)
class Restart:
    """Restart the node's service."""

    node: str


@dataclass(frozen=True, slots=True)
class Wait:
    """Check again in a moment."""

    reason: str


@dataclass(frozen=True, slots=True)
class Refuse:
    """Abort the rollout."""

    reason: str


@dataclass(frozen=True, slots=True)
class Finished:
    """All nodes are running the installed release."""


Action = Start | Restart | Wait | Refuse | Finished


def next_action(
    cluster: Cluster,
    facts: Mapping[str, HostFacts],
    health: Mapping[str, NodeHealth],
    done: Sequence[str],
    *,
    restart_all: bool = False,
    new_secret: bool = False,
) -> Action:
    """Choose the next step of a rollout.

    Args:
        cluster: The parsed `nodes.env`.
        facts: Host facts by node name.
        health: Health by node name.
        done: The nodes started or restarted so far, in order.
        restart_all: Also restart nodes that are up to date.
        new_secret: The cluster secret changed, so restarted nodes cannot talk to the rest. Once they form a majority,
            writes pause until they have elected a leader.

    Returns:
        The action to take.
    """
    if lost := [node.name for node in cluster.nodes if not facts[node.name].installed_at]:
        return Refuse(f"nothing is installed on {', '.join(lost)}: deploy first")
    if done and not health.get(done[-1], NodeHealth()).reachable:
        return Wait(f"{done[-1]} is not responding yet")
    if down := [node.name for node in cluster.nodes if not facts[node.name].started_at]:
        # A node that this rollout started and that is down again has crashed.
        ended = [name for name in down if name in done]
        return Refuse(f"{ended[0]} has exited: check its log with journalctl") if ended else Start(down[0])
    if done and (reason := _unwell(cluster, health, done, new_secret=new_secret)):
        return Wait(reason)
    wanted = [node.name for node in cluster.nodes if restart_all or new_secret or _old(facts[node.name])]
    left = [name for name in wanted if name not in done]
    return _restart(cluster, left, health, done, new_secret=new_secret) if left else Finished()


def outline(
    cluster: Cluster, facts: Mapping[str, HostFacts], *, restart_all: bool = False, new_secret: bool = False
) -> list[Start | Restart]:
    """Return the actions of a whole rollout, assuming that every node becomes healthy."""
    facts = dict(facts)
    well = {node.name: NodeHealth(reachable=True, ok=True, quorum=True) for node in cluster.nodes}
    steps: list[Start | Restart] = []
    while True:
        done = [step.node for step in steps]
        match next_action(cluster, facts, well, done, restart_all=restart_all, new_secret=new_secret):
            case (Start() | Restart()) as step:
                steps.append(step)
                facts[step.node] = replace(facts[step.node], started_at=facts[step.node].installed_at + 1)
            case _:
                return steps


def _restart(
    cluster: Cluster, left: list[str], health: Mapping[str, NodeHealth], done: Sequence[str], *, new_secret: bool
) -> Action:
    if refusal := damage_refusal(health):
        return Refuse(refusal)
    # Restart unhealthy nodes first: one may have stopped an earlier rollout, and a restart may fix it.
    ill = [] if done or new_secret else [node.name for node in cluster.nodes if not _well(node.name, health)]
    first = min(left, key=lambda name: name not in ill)
    if not can_lose(cluster, [first], health) and not (new_secret and done):
        return Refuse(f"the cluster lacks quorum without {first}: bring the other nodes up first")
    others = [name for name in ill if name != first]
    return Wait(_why(others[0], health)) if others else Restart(first)


def _old(facts: HostFacts) -> bool:
    return facts.started_at <= facts.installed_at


def _unwell(cluster: Cluster, health: Mapping[str, NodeHealth], done: Collection[str], *, new_secret: bool) -> str:
    """Return why no running node may be stopped yet, or "" if it is safe."""
    if new_secret and len(done) < cluster.majority:
        return ""  # the restarted nodes cannot be healthy while they are a minority
    apart = new_secret and len(done) < len(cluster.nodes)  # restarted nodes are degraded until all have the secret
    for name in done if apart else (node.name for node in cluster.nodes):
        found = health.get(name, NodeHealth())
        if not found.quorum or not (found.ok or apart):
            return _why(name, health)
    return ""


def _well(name: str, health: Mapping[str, NodeHealth]) -> bool:
    return health.get(name, NodeHealth()).ok


def _why(name: str, health: Mapping[str, NodeHealth]) -> str:
    return f"{name} is not healthy yet: {'; '.join(health.get(name, NodeHealth()).reasons) or 'no reason given'}"
