"""`unibus cluster`: a cluster's material, made on the operator's machine, and what is done with it on other hosts."""

from pathlib import Path

import click

from unibus.cli.cluster.admin import remove, scale
from unibus.cli.cluster.demo import demo
from unibus.cli.cluster.generate import certs, env, nodes
from unibus.cli.cluster.hosts import bundle, deploy, roll
from unibus.cli.cluster.local import local


@click.group("cluster", short_help="make, deploy and roll a cluster of nodes")
@click.option(
    "--dir",
    "base",
    type=click.Path(path_type=Path, file_okay=False),
    default=Path("deploy"),
    show_default=True,
    help="the directory that holds cluster/nodes.env, and tls/",
)
@click.pass_context
def command(context: click.Context, base: Path) -> None:
    """Make, deploy and roll a cluster of nodes, as cluster/nodes.env names them, or try one on this machine."""
    context.meta["unibus.deploy"] = base


for part in (nodes, certs, env, bundle, deploy, roll, scale, remove, local, demo):
    command.add_command(part)
