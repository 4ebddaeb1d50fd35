"""`unibus cluster local`: run a trial cluster on this machine, in the foreground."""

import asyncio
import signal
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

import click

from unibus.cli.context import Shared, pass_shared, run
from unibus.cli.output import examples, note, printable, say
from unibus.cli.progress import stages
from unibus.errors import StartupError
from unibus.files import shell_quote
from unibus.tasks import end_tasks

if TYPE_CHECKING:
    from unibus.cli.cluster.local_nodes import LocalNodes
    from unibus.deploy.local import LocalNode

BASE_PORT = 8470


@click.command(
    "local",
    epilog=examples("unibus cluster local --base-port 9470"),
)
@click.option("--nodes", "count", type=click.IntRange(3, 9), default=3, show_default=True, help="Number of nodes.")
@click.option(
    "--dir",
    "directory",
    type=click.Path(path_type=Path, file_okay=False),
    help="Keep the cluster's data here between runs. The default is a temporary directory.",
)
@click.option(
    "--base-port",
    type=int,
    default=BASE_PORT,
    show_default=True,
    help="First of the three ports of node n1. Each further node starts 10 higher.",
)
@pass_shared
def local(cli: Shared, count: int, directory: Path | None, base_port: int) -> None:
    """Run a trial cluster on this machine.

    Runs in the foreground until Ctrl-C. The nodes are real daemons and use TLS everywhere, with generated certificate
    authorities. A node that exits is not restarted.
    """
    from unibus.deploy.local import lay_out

    nodes = lay_out(count, base_port)
    if directory is not None:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        run(_run(cli, directory.absolute(), nodes))
        return
    with tempfile.TemporaryDirectory(prefix="unibus-cluster-") as name:
        run(_run(cli, Path(name), nodes))


async def _run(cli: Shared, base: Path, nodes: "tuple[LocalNode, ...]") -> None:
    from unibus.cli.cluster.local_nodes import local_nodes

    loop = asyncio.get_running_loop()
    asked = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        loop.add_signal_handler(number, asked.set)
    async with local_nodes(base, nodes) as made:
        serving = asyncio.create_task(_serve(cli, made), name="local cluster")
        ending = asyncio.create_task(asked.wait(), name="wait for stop signal")
        try:
            await asyncio.wait({serving, ending}, return_when=asyncio.FIRST_COMPLETED)
            if serving.done():
                await serving
        finally:
            await end_tasks(serving, ending)


async def _serve(cli: Shared, made: "LocalNodes") -> None:
    """Start the nodes, print their addresses and wait until all have exited."""
    note(f"starting {len(made.nodes)} nodes (about ten seconds)")
    for node in made.nodes:
        await made.start(node)
    try:
        with stages() as progress:
            progress("waiting for the cluster to form", 0, None)
            await made.well()
    except StartupError as error:
        if "cannot listen on --" in error.message:  # the daemon's bind flags are not available here
            raise StartupError(f"{error.message} (set the ports with --base-port)") from error
        raise
    _tell(cli, made)
    ends = {asyncio.create_task(process.wait()): name for name, process in made.running.items()}
    left = set(ends)
    while left:
        done, left = await asyncio.wait(left, return_when=asyncio.FIRST_COMPLETED)
        for end in done:
            name = ends[end]
            again = f"(. {shell_quote(str(made.base / 'cluster' / 'out' / name / 'cluster.env'))}; unibus-membershipd)"
            note(f"{name} exited with status {end.result()}; to start it again: {again}")


def _tell(cli: Shared, made: "LocalNodes") -> None:
    from unibus.cli.cluster.local_nodes import token_of
    from unibus.deploy.local import authority, data_dir

    ca, token = authority(made.base), token_of(made)
    if cli.json:
        told = [{"name": node.name, "url": node.url, "data": str(data_dir(made.base, node))} for node in made.nodes]
        cli.tell({"nodes": told, "url": made.url, "ca": str(ca), "token": str(token) if token else None})
        return
    for node in made.nodes:
        say(f"  {node.name}  {node.url}  {printable(str(data_dir(made.base, node)))}")
    say(f"  ca  {printable(str(ca))}")
    say("")
    say("in another terminal:")
    # Suggest a separate identity, because one that belongs to another bus would be rejected.
    identity = shell_quote(str(made.base / "you.nk"))
    say(f"  export UNIBUS_URL={made.url} UNIBUS_CA={shell_quote(ca)} UNIBUS_IDENTITY={identity}")
    if token is not None:
        say(f"  unibus init YOUR-HANDLE --token-file {shell_quote(token)}")
