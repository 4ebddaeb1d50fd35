"""`unibus cluster scale|remove`: reconfigure a running cluster through any of its nodes."""

import click

from unibus.cli.context import CliContext, pass_cli
from unibus.cli.output import examples, sanitize


@click.command("scale", epilog=examples("unibus cluster scale --replicas 3"))
@click.option("--replicas", type=click.Choice(["1", "3", "5"]), required=True, help="New replica count.")
@pass_cli
def scale(cli: CliContext, replicas: str) -> None:
    """Raise the replica count (admins only).

    Applies to records, messages and blobs, without downtime. The count cannot be lowered. Run `unibus cluster posture`
    to see when all replicas have caught up.
    """
    cli.run_with_client(lambda client: client.admin.set_replicas(int(replicas)))
    cli.print_result({"replicas": int(replicas)}, f"replica count set to {replicas}; copying may still be in progress")


@click.command("remove", epilog=examples("unibus cluster remove n3"))
@click.argument("node")
@pass_cli
def remove(cli: CliContext, node: str) -> None:
    """Remove a permanently lost node (admins only).

    Until NODE is removed, the cluster waits for it to come back. A running node cannot be removed.
    """
    cli.run_with_client(lambda client: client.admin.remove_node(node))
    cli.print_result({"removed": node}, f"removed {sanitize(node)} from the cluster")
