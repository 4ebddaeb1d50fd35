"""`unibus migrate-to-kv`: the bus in a data directory moved into a cluster, on the host of its stopped node."""

import time
from dataclasses import asdict
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

import click

from unibus.cli.context import DEADLINE, Shared, nats_server_option, pass_shared, run
from unibus.cli.output import examples, printable
from unibus.cli.progress import stages
from unibus.cli.users.init import read_token
from unibus.errors import BrokerUnavailableError, StorageUnavailableError, UnibusError
from unibus.model.sizes import show_size

if TYPE_CHECKING:
    from ssl import SSLContext

    from yarl import URL

    from unibus.client._admin.migration import Outcome


@click.command(
    "migrate-to-kv",
    short_help="move a bus from one node into a cluster",
    epilog=examples(
        "unibus --ca authority.pem migrate-to-kv https://n1.example:8470 \\",
        "    --from /var/lib/unibus --token-file n1-token --dry-run",
    ),
)
@click.argument("url", required=False)
@click.option(
    "--from",
    "data_dir",
    type=click.Path(path_type=Path, file_okay=False, exists=True),
    required=True,
    help="the data directory of the node that the bus is moved from; its daemon must be stopped",
)
@click.option(
    "--token-file",
    type=click.Path(path_type=Path, dir_okay=False, allow_dash=True),
    default=lambda: Path("local_files") / "bootstrap-token",
    show_default="local_files/bootstrap-token",
    help="the new node's one-time token, in its data directory; - reads it from standard input",
)
@click.option("--dry-run", is_flag=True, help="verify everything and look at the new node, but change nothing")
@nats_server_option
@pass_shared
def command(
    shared: Shared, url: str | None, data_dir: Path, token_file: Path, dry_run: bool, nats_server: Path | None
) -> None:
    """Move the bus of a node that is alone to the cluster of the node at URL, which must not have a bus.

    Records, keys, messages and blobs are verified one by one on both ends, and keep their numbers: members go on where
    they are, at the new address. Whatever breaks this off, repeat it. The old data directory stays as it is, but no
    daemon starts on it any more.
    """
    from unibus.client._admin.migration import move
    from unibus.client._admin.migration_api import reach_target, target_url
    from unibus.server.backup.migration_source import open_source

    token = cache(lambda: read_token(token_file))  # standard input can be read once
    node = target_url(url or shared.url, shared.ca)

    async def work() -> "tuple[str, Outcome | None]":
        async with (
            open_source(data_dir, nats_server=nats_server, clock=time.time) as source,
            reach_target(node, token, shared.tls) as target,
        ):
            try:
                with stages() as progress:
                    return source.bus, await move(source, target, progress, dry_run=dry_run)
            except (StorageUnavailableError, BrokerUnavailableError) as error:
                raise type(error)(f"{error.message}{await _amiss(node, shared.tls)}") from error

    bus, outcome = run(work())
    to = str(node).rstrip("/")
    if outcome is None:
        shared.tell({"bus": bus, "to": to, "already": True}, f"bus {bus} is at {to} already: nothing is left to do")
        return
    found = outcome.totals
    begun = "half of it is there: repeat without --dry-run" if outcome.resumed else "there is no bus: it can be moved"
    done = f"{printable(str(data_dir))} stays as a copy; no daemon starts on it"
    last = (begun,) if dry_run else (done, "the bus takes requests from a minute after its old node was stopped")
    shared.tell(
        {"bus": bus, "to": to, "already": False, "dry_run": dry_run, "resumed": outcome.resumed, **asdict(found)},
        f"{'would move' if dry_run else 'moved'} bus {bus} to {to}",
        f"  records  {found.records} in {found.logs} logs",
        f"  frames   {found.messages}, {show_size(found.message_bytes)}",
        f"  blobs    {found.blobs}, {show_size(found.blob_bytes)}",
        *(f"  {line}" for line in last),
    )


async def _amiss(node: "URL", tls: "SSLContext | None") -> str:
    """What the new node says of itself after a failure: of a full disk, say, a step shows only a consequence."""
    from unibus.client._http.health import fetch_health
    from unibus.model.migration import BEING_MOVED

    try:
        reasons = (await fetch_health(str(node), DEADLINE, tls)).reasons
    except UnibusError:
        return ""
    said = "; ".join(reason for reason in reasons if reason != BEING_MOVED)
    return f"; the new node says: {said}" if said else ""
