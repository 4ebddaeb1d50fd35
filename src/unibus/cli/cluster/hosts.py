"""`unibus cluster bundle|deploy|roll`: what touches other hosts, and only with --yes.

Every step that changes a host is shown with the word HUMAN and its command, before it is run or instead.
"""

import time
from contextlib import nullcontext
from pathlib import Path
from typing import TYPE_CHECKING

import click

from unibus.cli.cluster.generate import pass_base, warn
from unibus.cli.context import Shared, pass_shared
from unibus.cli.output import examples, note, printable
from unibus.errors import ForbiddenError, UnreachableError
from unibus.files import shell_quote

if TYPE_CHECKING:
    from unibus.deploy.health import NodeHealth
    from unibus.deploy.nodes import Cluster, ClusterNode
    from unibus.deploy.remote import Ssh
    from unibus.deploy.rollout import Restart, Start

_LOOK_EVERY = 1.0
_ssh_config = click.option(
    "--ssh-config", type=click.Path(path_type=Path, dir_okay=False, exists=True), help="another file than ssh's own"
)
_yes = click.option("--yes", is_flag=True, help="do it; without, what would be done is shown and nothing is changed")


@click.command("bundle", short_help="build what nodes install from")
@click.option("--checkout", type=click.Path(path_type=Path, file_okay=False), help="where unibus's source is")
@pass_base
@pass_shared
def bundle(shared: Shared, base: Path, checkout: Path | None) -> None:
    """Build the bundle: wheels of unibus and of all it needs, fetched from the registry as requirements.lock says."""
    name = _build(base, checkout)
    shared.tell({"bundle": name}, f"bundle {name} in {printable(str(base / 'cluster' / 'build' / 'bundle'))}")


@click.command(
    "deploy",
    short_help="install on the nodes; starts nothing",
    epilog=examples("unibus cluster deploy", "unibus cluster deploy --yes"),
)
@click.option("--node", "only", multiple=True, metavar="NAME", help="this node only; may be given several times")
@click.option("--cluster-is-stopped", "stopped", is_flag=True, help="all nodes are stopped on purpose")
@click.option("--checkout", type=click.Path(path_type=Path, file_okay=False), help="where unibus's source is")
@_ssh_config
@_yes
@pass_base
@pass_shared
def deploy(
    shared: Shared,
    base: Path,
    *,
    only: tuple[str, ...],
    stopped: bool,
    checkout: Path | None,
    ssh_config: Path | None,
    yes: bool,
) -> None:
    """Show what every node lacks of the bundle and of its material; with --yes send and install it. Starts nothing."""
    from unibus.deploy import layout, remote
    from unibus.deploy.deployment import plan
    from unibus.deploy.material import check_made, read_cluster
    from unibus.deploy.staging import holding

    cluster, ssh = read_cluster(base), remote.Ssh(ssh_config)
    _check_names(only, cluster)
    warn(cluster.warnings)
    for node in cluster.nodes:
        remote.files(base, node)  # what was not made yet is told before the bundle takes its time
    check_made(base, cluster, now=time.time())
    _build(base, checkout)
    with holding(base, base / layout.SECRETS):
        here = remote.local(base, cluster)
        facts, silent = remote.look(cluster, ssh, remote.run)
        for name, why in silent.items():
            note(f"{name}: {printable(why)}")
        steps = plan(cluster, here, facts, _health(base, cluster), only=only, stopped=stopped)
        for step in steps:
            with remote.gathered(base, step.node) if yes else nullcontext(base / layout.SECRETS / "…") as files:
                command = remote.commands(step, base, here.bundle, files, ssh)
                _tell(shared, step.node, f"{step.what} {', '.join(step.names)}".strip(), command)
                if yes:
                    remote.run(command, "")
    if not steps:
        note("every node has all of it; nothing to do")
    elif yes:
        note("installed. nothing was started: unibus cluster roll does that, a node at a time")
    else:
        note("nothing was changed: --yes does this")


@click.command("roll", short_help="start or restart the nodes, one at a time")
@click.option("--all", "everyone", is_flag=True, help="restart also who runs what is installed already")
@click.option(
    "--new-secret", is_flag=True, help="the cluster's secret is another: writes pause while a majority takes it"
)
@click.option(
    "--patience", default=120, show_default=True, type=click.IntRange(min=1), help="seconds to wait for a node"
)
@_ssh_config
@_yes
@pass_base
@pass_shared
def roll(
    shared: Shared,
    base: Path,
    *,
    everyone: bool,
    new_secret: bool,
    patience: int,
    ssh_config: Path | None,
    yes: bool,
) -> None:
    """Start nodes that are stopped, then restart nodes that run something older than what is installed.

    One at a time; the next only when the one before is well and the cluster has its quorum.
    """
    from unibus.deploy import remote, rollout
    from unibus.deploy.material import read_cluster

    cluster, ssh = read_cluster(base), remote.Ssh(ssh_config)
    done: list[str] = []
    told = ""
    until = time.monotonic() + patience
    while True:
        facts, silent = remote.look(cluster, ssh, remote.run)
        if silent:
            raise UnreachableError("; ".join(f"{name}: {why}" for name, why in silent.items()))
        health = _health(base, cluster)
        match rollout.next_action(cluster, facts, health, done, everyone=everyone, new_secret=new_secret):
            case rollout.Refuse(reason):
                raise ForbiddenError(reason)
            case rollout.Finished():
                note("every node runs what is installed")
                return
            case rollout.Wait(reason):
                if time.monotonic() > until:
                    raise UnreachableError(f"{reason}; waited {patience} s, and went no further")
                if (what := reason.partition(":")[0]) != told:  # what follows may change with every look
                    told = what
                    note(f"waiting: {printable(reason)}")
                time.sleep(_LOOK_EVERY)
            case (rollout.Start() | rollout.Restart()) as action if yes:
                remote.run(_show(shared, cluster, action, ssh), "")
                done.append(action.node)
                until = time.monotonic() + patience
            case _:
                for action in rollout.outline(cluster, facts, everyone=everyone, new_secret=new_secret):
                    _show(shared, cluster, action, ssh)
                note("nothing was changed: --yes does this, waiting for each node to be well before the next")
                return


def _show(shared: Shared, cluster: "Cluster", action: "Start | Restart", ssh: "Ssh") -> list[str]:
    """Show the command that does `action`, and return it."""
    from unibus.deploy.remote import service

    (node,) = (node for node in cluster.nodes if node.name == action.node)
    command = service(action, node, ssh)
    _tell(shared, node, type(action).__name__.lower(), command)
    return command


def _tell(shared: Shared, node: "ClusterNode", what: str, command: list[str]) -> None:
    value = {"node": node.name, "step": what, "command": command}
    shared.tell(value, f"HUMAN  {node.name}: {printable(what)}", f"       {' '.join(map(shell_quote, command))}")


def _health(base: Path, cluster: "Cluster") -> "dict[str, NodeHealth]":
    from unibus.deploy.health import ask
    from unibus.deploy.layout import CLIENT_AUTHORITY

    return {node.name: ask(cluster, node, base / CLIENT_AUTHORITY.certificate) for node in cluster.nodes}


def _build(base: Path, checkout: Path | None) -> str:
    from unibus.deploy.bundle import build
    from unibus.deploy.layout import BUNDLE

    return build((checkout or base.resolve().parent).resolve(), base / BUNDLE, note)


def _check_names(only: tuple[str, ...], cluster: "Cluster") -> None:
    if unknown := set(only) - {node.name for node in cluster.nodes}:
        raise click.UsageError(f"nodes.env has no node {', '.join(sorted(unknown))}")
