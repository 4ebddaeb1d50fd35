"""Plans a deployment from the desired state, the hosts' state and the cluster's health. Does no I/O.

A node is never changed while the others lack quorum. Starting services is left to `rollout`.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from enum import StrEnum

from unibus.deploy.bundle import PYTHONS
from unibus.deploy.health import NodeHealth, can_lose, damage_refusal
from unibus.deploy.hosts import HostFacts
from unibus.deploy.nodes import Cluster, ClusterNode
from unibus.errors import ForbiddenError


class What(StrEnum):
    """The kind of a deployment step."""

    SEND_BUNDLE = "upload bundle"
    SEND_FILES = "upload files"
    INSTALL = "install"


@dataclass(frozen=True, slots=True)
class Step:
    """One step on one node. `names` are the files to send."""

    node: ClusterNode
    what: What
    names: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Local:
    """What should be installed: the bundle's id, and for each node the SHA-256 digests of its files, by name."""

    bundle: str
    sums: Mapping[str, Mapping[str, str]]


def plan(
    cluster: Cluster,
    local: Local,
    remote: Mapping[str, HostFacts],
    health: Mapping[str, NodeHealth],
    *,
    only: Collection[str] = (),
    stopped: bool = False,
) -> list[Step]:
    """Plan the steps that bring the nodes up to date.

    Args:
        cluster: The parsed `nodes.env`.
        desired: What should be installed.
        remote: Facts by node name. Nodes that are unreachable over ssh are absent.
        health: Health by node name.
        only: Limit the plan to these nodes.
        stopped: The operator confirms that the cluster was stopped on purpose.

    Returns:
        The steps in execution order.

    Raises:
        ForbiddenError: Deploying is unsafe or impossible. The message lists every reason.
    """
    steps: list[Step] = []
    reasons: list[str] = []
    guarded = False
    for node in cluster.nodes:
        if only and node.name not in only:
            continue
        if node.name not in remote:
            reasons.append(f"{node.name} is unreachable over ssh: fix it, or select the other nodes with --node")
            continue
        wanted = _steps(node, local, remote[node.name])
        if wanted:
            reasons += _unfit(node, remote[node.name])
            if why := _guard(cluster, node, remote, health, stopped=stopped):
                reasons.append(f"{node.name}: {why}")
                guarded = True
        steps += wanted
    if guarded and not stopped:
        reasons += _without_quorum(cluster, health)
    if reasons:
        raise ForbiddenError("; ".join(reasons))
    return steps


def _steps(node: ClusterNode, local: Local, facts: HostFacts) -> list[Step]:
    steps = []
    if facts.release != local.bundle:
        steps.append(Step(node, What.SEND_BUNDLE))
    changed = tuple(name for name, digest in local.sums[node.name].items() if facts.sums.get(name) != digest)
    if not steps and not changed:
        return []
    return [*steps, Step(node, What.SEND_FILES, changed), Step(node, What.INSTALL)]


def _unfit(node: ClusterNode, facts: HostFacts) -> list[str]:
    found = []
    if facts.machine != "x86_64":
        found.append(f"{node.name} has architecture {facts.machine or 'unknown'}: the bundle is for x86_64")
    if facts.python not in PYTHONS:
        found.append(f"{node.name} has python {facts.python or 'none'}: it needs one of {', '.join(PYTHONS)}")
    if not facts.venv:
        found.append(f"{node.name} cannot create virtual environments: install python3-venv there")
    return found


def _without_quorum(cluster: Cluster, health: Mapping[str, NodeHealth]) -> list[str]:
    """Explain each node's lack of quorum. The cause may be a bad certificate rather than an outage."""
    found = {node.name: health.get(node.name, NodeHealth()) for node in cluster.nodes}
    return [f"{name}: {', '.join(one.reasons)}" for name, one in found.items() if one.reasons and not one.quorum]


def _guard(
    cluster: Cluster,
    node: ClusterNode,
    remote: Mapping[str, HostFacts],
    health: Mapping[str, NodeHealth],
    *,
    stopped: bool,
) -> str:
    """Return why the node must not be changed now, or "" if it is safe."""
    answering = sorted(name for name, one in health.items() if one.reachable)
    if stopped:
        return f"the cluster is not stopped: {', '.join(answering)} still responding" if answering else ""
    if refusal := damage_refusal(health, ignore=node.name):
        return refusal
    never_ran = all(one.name in remote and not remote[one.name].data for one in cluster.nodes)
    if (never_ran and not answering) or can_lose(cluster, [node.name], health):
        return ""
    return (
        "the cluster lacks quorum without it: bring the other nodes up first, "
        "or stop them all and pass --cluster-is-stopped"
    )
