"""`unibus migrate-to-kv`: migrate a stopped node's data directory to a cluster."""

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
    help="Data directory of the source node. Its daemon must be stopped.",
)
@click.option(
    "--token-file",
    type=click.Path(path_type=Path, dir_okay=False, allow_dash=True),
    default=lambda: Path("local_files") / "bootstrap-token",
    show_default="local_files/bootstrap-token",
    help="Bootstrap token file from the target node's data directory, or - for standard input.",
)
@click.option("--dry-run", is_flag=True, help="Verify the source and check the target without changing anything.")
@nats_server_option
@pass_shared
def command(
    cli: Shared, url: str | None, data_dir: Path, token_file: Path, dry_run: bool, nats_server: Path | None
) -> None:
    """Migrate a single-node bus to the empty cluster at URL.

    Records, keys, messages and blobs are verified on both sides and keep their positions, so clients only need the new
    address. If interrupted, run the command again to resume. The source data is kept, but a daemon will no longer start
    on it.
    """
    from unibus.client._admin.migration import move
    from unibus.client._admin.migration_api import reach_target, target_url
    from unibus.server.backup.migration_source import open_source

    token = cache(lambda: read_token(token_file))  # standard input can be read only once
    node = target_url(url or cli.url, cli.ca)

    async def work() -> "tuple[str, Outcome | None]":
        async with (
            open_source(data_dir, nats_server=nats_server, clock=time.time) as source,
            reach_target(node, token, cli.tls) as target,
        ):
            try:
                with stages() as progress:
                    return source.bus, await move(source, target, progress, dry_run=dry_run)
            except (StorageUnavailableError, BrokerUnavailableError) as error:
                raise type(error)(f"{error.message}{await _amiss(node, cli.tls)}") from error

    bus, outcome = run(work())
    to = str(node).rstrip("/")
    if outcome is None:
        cli.tell(
            {"bus": bus, "to": to, "already_migrated": True}, f"bus {bus} was already migrated to {to}; nothing to do"
        )
        return
    found = outcome.totals
    begun = "partly migrated: repeat without --dry-run" if outcome.resumed else "the target is empty and ready"
    done = f"{printable(str(data_dir))} is kept as a copy; a daemon will not start on it"
    last = (begun,) if dry_run else (done, "the bus accepts requests one minute after the source node was stopped")
    cli.tell(
        {
            "bus": bus,
            "to": to,
            "already_migrated": False,
            "dry_run": dry_run,
            "resumed": outcome.resumed,
            **asdict(found),
        },
        f"{'would migrate' if dry_run else 'migrated'} bus {bus} to {to}",
        f"  records  {found.records} in {found.logs} logs",
        f"  frames   {found.messages}, {show_size(found.message_bytes)}",
        f"  blobs    {found.blobs}, {show_size(found.blob_bytes)}",
        *(f"  {line}" for line in last),
    )


async def _amiss(node: "URL", tls: "SSLContext | None") -> str:
    """Return the target's health problems as an error suffix. They often show the root cause, such as a full disk."""
    from unibus.client._http.health import fetch_health
    from unibus.model.migration import BEING_MOVED

    try:
        reasons = (await fetch_health(str(node), DEADLINE, tls)).reasons
    except UnibusError:
        return ""
    said = "; ".join(reason for reason in reasons if reason != BEING_MOVED)
    return f"; the target node reports: {said}" if said else ""
