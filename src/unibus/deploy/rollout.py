"""Decides which node of a cluster to start or restart next, and when. Pure.

First, nodes that are down are started, each once the one before answers. That takes nothing from the others, and a new
cluster is not healthy before its last node runs. Then nodes are restarted one by one, each once all are healthy again.
Must never stop a running node while the others have no quorum, except for a new secret (`next_action`).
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
    """Stop here."""

    reason: str


@dataclass(frozen=True, slots=True)
class Finished:
    """All nodes run what is installed."""


Action = Start | Restart | Wait | Refuse | Finished


def next_action(
    cluster: Cluster,
    facts: Mapping[str, HostFacts],
    health: Mapping[str, NodeHealth],
    done: Sequence[str],
    *,
    everyone: bool = False,
    new_secret: bool = False,
) -> Action:
    """The next action. `done` are the nodes that were started or restarted so far, in order.

    With `everyone`, nodes are restarted even if they run what is installed. With `new_secret`, nodes that have the new
    secret cannot talk to those with the old one. As soon as the restarted ones are a majority, they are the cluster:
    nothing can be written from then on until they have elected a leader.
    """
    if lost := [node.name for node in cluster.nodes if not facts[node.name].installed]:
        return Refuse(f"nothing is installed on {', '.join(lost)}: deploy first")
    if done and not health.get(done[-1], NodeHealth()).answers:
        return Wait(f"{done[-1]} does not answer yet")
    if down := [node.name for node in cluster.nodes if not facts[node.name].started]:
        # What was started and does not run has ended again: its own log says why.
        ended = [name for name in down if name in done]
        return Refuse(f"{ended[0]} has ended: look into its log with journalctl") if ended else Start(down[0])
    if done and (reason := _unwell(cluster, health, done, new_secret=new_secret)):
        return Wait(reason)
    wanted = [node.name for node in cluster.nodes if everyone or new_secret or _old(facts[node.name])]
    left = [name for name in wanted if name not in done]
    return _restart(cluster, left, health, done, new_secret=new_secret) if left else Finished()


def outline(
    cluster: Cluster, facts: Mapping[str, HostFacts], *, everyone: bool = False, new_secret: bool = False
) -> list[Start | Restart]:
    """All actions, if each node becomes healthy again."""
    facts = dict(facts)
    well = {node.name: NodeHealth(answers=True, ok=True, quorum=True) for node in cluster.nodes}
    steps: list[Start | Restart] = []
    while True:
        done = [step.node for step in steps]
        match next_action(cluster, facts, well, done, everyone=everyone, new_secret=new_secret):
            case (Start() | Restart()) as step:
                steps.append(step)
                facts[step.node] = replace(facts[step.node], started=facts[step.node].installed + 1)
            case _:
                return steps


def _restart(
    cluster: Cluster, left: list[str], health: Mapping[str, NodeHealth], done: Sequence[str], *, new_secret: bool
) -> Action:
    if refusal := damage_refusal(health):
        return Refuse(refusal)
    # An earlier roll may have stopped because of a node that is not well. A restart may be what it needs.
    ill = [] if done or new_secret else [node.name for node in cluster.nodes if not _well(node.name, health)]
    first = min(left, key=lambda name: name not in ill)
    if not can_lose(cluster, [first], health) and not (new_secret and done):
        return Refuse(f"the cluster lacks quorum without {first}: bring the other nodes up first")
    others = [name for name in ill if name != first]
    return Wait(_why(others[0], health)) if others else Restart(first)


def _old(facts: HostFacts) -> bool:
    """Whether something was installed after the service was started."""
    return facts.started <= facts.installed


def _unwell(cluster: Cluster, health: Mapping[str, NodeHealth], done: Collection[str], *, new_secret: bool) -> str:
    """Why no running node may be stopped now, or ""."""
    if new_secret and len(done) < cluster.majority:
        return ""  # nobody can be well who speaks to a minority
    apart = new_secret and len(done) < len(cluster.nodes)  # who has the new secret misses the others until the end
    for name in done if apart else (node.name for node in cluster.nodes):
        found = health.get(name, NodeHealth())
        if not found.quorum or not (found.ok or apart):
            return _why(name, health)
    return ""


def _well(name: str, health: Mapping[str, NodeHealth]) -> bool:
    return health.get(name, NodeHealth()).ok


def _why(name: str, health: Mapping[str, NodeHealth]) -> str:
    return f"{name} is not well yet: {'; '.join(health.get(name, NodeHealth()).reasons) or 'no reason given'}"
