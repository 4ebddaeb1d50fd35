"""The `unibus cluster` command group."""

from pathlib import Path

import click

from unibus._util.platforms import WINDOWS, require_server_support
from unibus.cli.cluster.admin import remove, scale
from unibus.cli.cluster.demo import demo
from unibus.cli.cluster.generate import certs, env, nodes
from unibus.cli.cluster.hosts import bundle, deploy, roll
from unibus.cli.cluster.local import local
from unibus.cli.cluster.posture import posture
from unibus.cli.cluster.up import up
from unibus.cli.output import repeat_in_advice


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


for subcommand in (up, nodes, certs, env, bundle, deploy, roll, posture, scale, remove, local, demo):
    command.add_command(subcommand)
