"""The `unibus cluster` command group, with the commands that reconfigure a running cluster through any node."""

from pathlib import Path

import click

from unibus._util.platforms import WINDOWS, require_server_support
from unibus.cli.cluster.demo import demo
from unibus.cli.cluster.generate import certs, env, nodes
from unibus.cli.cluster.hosts import bundle, deploy, roll
from unibus.cli.cluster.local import local
from unibus.cli.cluster.posture import posture
from unibus.cli.cluster.up import up
from unibus.cli.context import CliContext, pass_cli
from unibus.cli.output import examples, repeat_in_advice, sanitize


@click.group("cluster")
@click.option(
    "--dir",
    "deploy_dir",
    type=click.Path(path_type=Path, file_okay=False),
    callback=repeat_in_advice("cluster"),
    help="Directory that contains nodes.env or cluster/nodes.env. Default: . if it has a nodes.env, or else deploy.",
)
@click.pass_context
def command(context: click.Context, deploy_dir: Path | None) -> None:
    """Configure, deploy, check and restart the cluster described by nodes.env, or try one on this machine.

    If cluster/nodes.local.env exists, it is used instead. Git ignores it.
    """
    name = context.invoked_subcommand
    if name in {"local", "demo"} or (WINDOWS and name not in {"posture", "scale", "remove"}):
        require_server_support()
    if deploy_dir is None and Path("nodes.env").exists():
        deploy_dir = Path(".." if Path("deploy-cluster").exists() else ".")  # a checkout's files belong in deploy
    context.meta["unibus.deploy"] = deploy_dir or Path("deploy")


for subcommand in (up, nodes, certs, env, bundle, deploy, roll, posture, local, demo):
    command.add_command(subcommand)


@command.command("scale", epilog=examples("unibus cluster scale --replicas 3"))
@click.option("--replicas", type=click.Choice(["1", "3", "5"]), required=True, help="New replica count.")
@pass_cli
def scale(cli: CliContext, replicas: str) -> None:
    """Raise the replica count (admins only).

    Applies to records, messages and blobs, without downtime. The count cannot be lowered. Run `unibus cluster posture`
    to see when all replicas have caught up.
    """
    cli.run_with_client(lambda client: client.admin.set_replicas(int(replicas)))
    cli.print_result({"replicas": int(replicas)}, f"replica count set to {replicas}; copying may still be in progress")


@command.command("remove", epilog=examples("unibus cluster remove n3"))
@click.argument("node")
@pass_cli
def remove(cli: CliContext, node: str) -> None:
    """Remove a permanently lost node (admins only).

    Until NODE is removed, the cluster waits for it to come back. A running node cannot be removed.
    """
    cli.run_with_client(lambda client: client.admin.remove_node(node))
    cli.print_result({"removed": node}, f"removed {sanitize(node)} from the cluster")
