"""`unibus cluster scale|remove`: reconfigure a running cluster through any of its nodes."""

import click

from unibus.cli.context import Shared, pass_shared
from unibus.cli.output import examples, printable


@click.command("scale", epilog=examples("unibus cluster scale --replicas 3"))
@click.option("--replicas", type=click.Choice(["1", "3", "5"]), required=True, help="New replica count.")
@pass_shared
def scale(cli: Shared, replicas: str) -> None:
    """Raise the replica count (admins only).

    Applies to records, messages and blobs, without downtime. The count cannot be lowered. Run `unibus posture` to see
    when all replicas have caught up.
    """
    cli.on_bus(lambda bus: bus.set_replicas(int(replicas)))
    cli.tell({"replicas": int(replicas)}, f"replica count set to {replicas}; copying may still be in progress")


@click.command("remove", epilog=examples("unibus cluster remove n3"))
@click.argument("node")
@pass_shared
def remove(cli: Shared, node: str) -> None:
    """Remove a permanently lost node (admins only).

    Until NODE is removed, the cluster waits for it to come back. A running node cannot be removed.
    """
    cli.on_bus(lambda bus: bus.remove_node(node))
    cli.tell({"removed": node}, f"removed {printable(node)} from the cluster")
