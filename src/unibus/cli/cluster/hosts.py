"""`unibus cluster bundle|deploy|roll`: install and restart remote nodes.

Hosts are changed only with --yes. Every command that changes a host is printed first, labelled HUMAN because it needs
the operator's approval.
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
    "--ssh-config", type=click.Path(path_type=Path, dir_okay=False, exists=True), help="Alternative ssh config file."
)
_yes = click.option("--yes", is_flag=True, help="Apply the changes. The default is a dry run.")


@click.command("bundle")
@click.option("--checkout", type=click.Path(path_type=Path, file_okay=False), help="Path of the unibus source tree.")
@pass_base
@pass_shared
def bundle(cli: Shared, base: Path, checkout: Path | None) -> None:
    """Build the installation bundle.

    The bundle contains wheels of unibus and its dependencies, at the versions pinned in requirements.lock.
    """
    name = _build(base, checkout)
    cli.tell({"bundle": name}, f"bundle {name} in {printable(str(base / 'cluster' / 'build' / 'bundle'))}")


@click.command(
    "deploy",
    epilog=examples("unibus cluster deploy", "unibus cluster deploy --yes"),
)
@click.option("--node", "only", multiple=True, metavar="NAME", help="Deploy only to this node. Can be repeated.")
@click.option("--cluster-is-stopped", "stopped", is_flag=True, help="Confirm that all nodes were stopped on purpose.")
@click.option("--checkout", type=click.Path(path_type=Path, file_okay=False), help="Path of the unibus source tree.")
@_ssh_config
@_yes
@pass_base
@pass_shared
def deploy(
    cli: Shared,
    base: Path,
    *,
    only: tuple[str, ...],
    stopped: bool,
    checkout: Path | None,
    ssh_config: Path | None,
    yes: bool,
) -> None:
    """Install the bundle and configuration on the nodes.

    Without --yes, only shows what would change. Does not start or restart anything: use `unibus cluster roll` for that.
    """
    from unibus.deploy import layout, remote
    from unibus.deploy.deployment import plan
    from unibus.deploy.material import check_made, read_cluster
    from unibus.deploy.staging import holding

    cluster, ssh = read_cluster(base), remote.Ssh(ssh_config)
    _check_names(only, cluster)
    warn(cluster.warnings)
    for node in cluster.nodes:
        remote.files(base, node)  # report missing files before the slow bundle build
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
                _tell(cli, step.node, f"{step.what} {', '.join(step.names)}".strip(), command)
                if yes:
                    remote.run(command, "")
    if not steps:
        note("all nodes are up to date; nothing to do")
    elif yes:
        note("installed, but nothing was started: run unibus cluster roll to start the nodes one at a time")
    else:
        note("dry run, nothing was changed: pass --yes to apply")


@click.command("roll")
@click.option("--all", "restart_all", is_flag=True, help="Also restart nodes that are up to date.")
@click.option("--new-secret", is_flag=True, help="Roll out a new cluster secret. Writes pause until a majority has it.")
@click.option(
    "--patience",
    "timeout",
    default=120,
    show_default=True,
    type=click.IntRange(min=1),
    help="Seconds to wait for each node.",
)
@_ssh_config
@_yes
@pass_base
@pass_shared
def roll(
    cli: Shared,
    base: Path,
    *,
    restart_all: bool,
    new_secret: bool,
    timeout: int,
    ssh_config: Path | None,
    yes: bool,
) -> None:
    """Start or restart the nodes, one at a time.

    Starts stopped nodes, then restarts those that were deployed to after they started. Each restart waits until the
    previous node is healthy and the cluster has quorum.
    """
    from unibus.deploy import remote, rollout
    from unibus.deploy.material import read_cluster

    cluster, ssh = read_cluster(base), remote.Ssh(ssh_config)
    done: list[str] = []
    told = ""
    until = time.monotonic() + timeout
    while True:
        facts, silent = remote.look(cluster, ssh, remote.run)
        if silent:
            raise UnreachableError("; ".join(f"{name}: {why}" for name, why in silent.items()))
        health = _health(base, cluster)
        match rollout.next_action(cluster, facts, health, done, restart_all=restart_all, new_secret=new_secret):
            case rollout.Refuse(reason):
                raise ForbiddenError(reason)
            case rollout.Finished():
                note("all nodes are running the installed release")
                return
            case rollout.Wait(reason):
                if time.monotonic() > until:
                    raise UnreachableError(f"{reason}; rollout stopped after waiting {timeout} s")
                if (what := reason.partition(":")[0]) != told:  # the details may change with every poll
                    told = what
                    note(f"waiting: {printable(reason)}")
                time.sleep(_LOOK_EVERY)
            case (rollout.Start() | rollout.Restart()) as action if yes:
                remote.run(_show(cli, cluster, action, ssh), "")
                done.append(action.node)
                until = time.monotonic() + timeout
            case _:
                for action in rollout.outline(cluster, facts, restart_all=restart_all, new_secret=new_secret):
                    _show(cli, cluster, action, ssh)
                note("dry run, nothing was changed: pass --yes to apply, one node at a time")
                return


def _show(cli: Shared, cluster: "Cluster", action: "Start | Restart", ssh: "Ssh") -> list[str]:
    """Print and return the command that performs `action`."""
    from unibus.deploy.remote import service

    (node,) = (node for node in cluster.nodes if node.name == action.node)
    command = service(action, node, ssh)
    _tell(cli, node, type(action).__name__.lower(), command)
    return command


def _tell(cli: Shared, node: "ClusterNode", what: str, command: list[str]) -> None:
    value = {"node": node.name, "step": what, "command": command}
    cli.tell(value, f"HUMAN  {node.name}: {printable(what)}", f"       {' '.join(map(shell_quote, command))}")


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
