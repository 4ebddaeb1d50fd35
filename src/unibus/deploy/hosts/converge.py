"""Brings the hosts from any state to the state that the generated files describe.

Every decision is based on the hosts' facts, not on a record of earlier runs, so a run can be repeated after any
failure. Stopped nodes are installed and started first, because a running node can be changed only once the cluster has
quorum without that node.
"""

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from unibus.deploy.cluster import layout
from unibus.deploy.cluster.host_facts import HostFacts
from unibus.deploy.cluster.nodes import ClusterSpec
from unibus.deploy.hosts.deployment import DOWNTIME_ADVICE, DeployStep, DesiredState, only_reloads, plan
from unibus.deploy.hosts.health import HealthCheckResult, can_lose, find_unlisted_nodes
from unibus.deploy.hosts.runner import ClusterRunner
from unibus.errors import ForbiddenError

_HEALTHY = HealthCheckResult(reachable=True, ok=True, quorum=True)


def check_has_secrets(base: Path, facts: Mapping[str, HostFacts]) -> None:
    """Refuse to generate new CAs or a new secret for an existing cluster, which a run from a second checkout would do.

    Raises:
        ForbiddenError: The hosts have data, but `base` lacks the files that they were deployed from.
    """
    names = (layout.CLIENT_CA.certificate, layout.ROUTE_CA.certificate, layout.CLUSTER_SECRET)
    missing = [str(base / name) for name in names if not (base / name).exists()]
    if missing and any(host.has_data for host in facts.values()):
        raise ForbiddenError(
            f"the hosts already have a cluster, but this directory lacks {', '.join(missing)}: copy {base / 'tls'} and "
            f"{base / layout.SECRETS} from where it was deployed. if they are lost, "
            "see 'Replace a CA' in deploy/cluster/README.md"
        )


def converge(runner: ClusterRunner, desired: DesiredState, *, allow_downtime: bool = False) -> None:
    """Install, start and restart as needed, and wait until all nodes are in sync.

    `allow_downtime` stops all nodes first, so that nothing depends on quorum.

    Raises:
        ForbiddenError: A step is unsafe or impossible.
        UnreachableError: A step failed, or a node did not recover in time.
    """
    cluster = runner.cluster
    facts = runner.fetch_facts()
    to_stop = [name for name, host in facts.items() if host.started_at and allow_downtime]
    facts |= {name: replace(facts[name], started_at=0) for name in to_stop}
    stopped = [name for name, host in facts.items() if not host.started_at]
    running = [name for name in facts if name not in stopped]

    # Plan both stages now, so that nothing changes if the second is impossible.
    health = runner.fetch_health()
    if unlisted := find_unlisted_nodes(cluster, health):
        raise ForbiddenError("; ".join(unlisted))
    health = {} if allow_downtime else health
    first = (
        plan(cluster, desired, facts, health, only=stopped, stopped=allow_downtime, will_start=True) if stopped else []
    )
    expected_health = dict.fromkeys(facts, _HEALTHY) if stopped else health
    second = plan(cluster, desired, facts, expected_health, only=running) if running else []
    if stopped and any(name in layout.SHARED_SECRETS for step in second for name in step.names):
        _check_can_rekey(cluster, stopped, running)

    for name in to_stop:
        runner.control("stop", name)
    runner.install(first, desired.bundle)
    for name in stopped:
        runner.control("start", name)
    if runner.apply and stopped and second:
        runner.wait(lambda: _explain_rejection(runner, desired))
    runner.install(second, desired.bundle)
    if runner.apply:
        runner.roll(started=stopped)
        runner.wait(lambda: _explain_lag(runner.fetch_health()))
    else:
        runner.preview({name: _predict(name, facts[name], second) for name in facts})


def _check_can_rekey(cluster: ClusterSpec, stopped: list[str], running: list[str]) -> None:
    """The stopped nodes would start with the new secret, so they could not stand in for a running node."""
    if not can_lose(cluster, running[:1], dict.fromkeys(running, _HEALTHY)):
        raise ForbiddenError(
            f"a new secret or route CA cannot be rolled out while {', '.join(stopped)} is stopped: {DOWNTIME_ADVICE}"
        )


def _explain_rejection(runner: ClusterRunner, desired: DesiredState) -> str:
    try:
        plan(runner.cluster, desired, runner.fetch_facts(), runner.fetch_health())
    except ForbiddenError as error:
        return f"the running nodes cannot be changed yet: {error.message}"
    return ""


def _explain_lag(health: Mapping[str, HealthCheckResult]) -> str:
    lagging = (name for name, state in health.items() if not state.in_sync or state.is_warming_up)
    return next((f"{name} is not healthy yet: {'; '.join(health[name].reasons)}" for name in lagging), "")


def _predict(name: str, facts: HostFacts, steps: list[DeployStep]) -> HostFacts:
    """Return a host's expected facts after a real run, which starts a stopped host and carries out `steps`."""
    if not facts.started_at:
        return HostFacts(installed_at=1, started_at=2)
    if only_reloads([step for step in steps if step.node.name == name]):
        return facts
    return replace(facts, pending=True, python_replaced=False)
