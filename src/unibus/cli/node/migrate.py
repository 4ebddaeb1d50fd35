"""`unibus migrate-to-kv`: migrate a stopped node's data directory to a cluster."""

import time
from dataclasses import asdict
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

import click

from unibus.cli.context import REQUEST_TIMEOUT, CliContext, nats_server_option, pass_cli, run
from unibus.cli.output import examples, sanitize
from unibus.cli.progress import progress_bar
from unibus.cli.users.init import read_bootstrap_token
from unibus.errors import BrokerUnavailableError, StorageUnavailableError, UnibusError
from unibus.model.sizes import format_size

if TYPE_CHECKING:
    from ssl import SSLContext

    from yarl import URL

    from unibus.client._admin.migration import MigrationResult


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
@pass_cli
def command(
    cli: CliContext, url: str | None, data_dir: Path, token_file: Path, dry_run: bool, nats_server: Path | None
) -> None:
    """Migrate a single-node bus to the empty cluster at URL.

    Records, keys, messages and blobs are verified on both sides and keep their positions, so clients only need the new
    address. If interrupted, run the command again to resume. The source data is kept, but a daemon will no longer start
    on it.
    """
    from unibus.client._admin.migration import migrate
    from unibus.client._admin.migration_api import open_target, parse_target_url
    from unibus.server.backup.migration_source import open_source

    get_token = cache(lambda: read_bootstrap_token(token_file))  # standard input can be read only once
    node = parse_target_url(url or cli.url, cli.ca)

    async def run_migration() -> "tuple[str, MigrationResult | None]":
        async with (
            open_source(data_dir, nats_server=nats_server, clock=time.time) as source,
            open_target(node, get_token, cli.tls) as target,
        ):
            try:
                with progress_bar() as progress:
                    return source.bus, await migrate(source, target, progress, dry_run=dry_run)
            except (StorageUnavailableError, BrokerUnavailableError) as error:
                raise type(error)(f"{error.message}{await _describe_target_problems(node, cli.tls)}") from error

    bus_id, outcome = run(run_migration())
    address = str(node).rstrip("/")
    if outcome is None:
        cli.print_result(
            {"bus": bus_id, "to": address, "already_migrated": True},
            f"bus {bus_id} was already migrated to {address}; nothing to do",
        )
        return
    totals = outcome.totals
    target_state = "partly migrated: repeat without --dry-run" if outcome.resumed else "the target is empty and ready"
    source_state = f"{sanitize(str(data_dir))} is kept as a copy; a daemon will not start on it"
    footer = (
        (target_state,)
        if dry_run
        else (source_state, "the bus accepts requests one minute after the source node was stopped")
    )
    cli.print_result(
        {
            "bus": bus_id,
            "to": address,
            "already_migrated": False,
            "dry_run": dry_run,
            "resumed": outcome.resumed,
            **asdict(totals),
        },
        f"{'would migrate' if dry_run else 'migrated'} bus {bus_id} to {address}",
        f"  records  {totals.records} in {totals.logs} logs",
        f"  frames   {totals.messages}, {format_size(totals.message_bytes)}",
        f"  blobs    {totals.blobs}, {format_size(totals.blob_bytes)}",
        *(f"  {line}" for line in footer),
    )


async def _describe_target_problems(node: "URL", tls: "SSLContext | None") -> str:
    """Return the target's health problems as an error suffix. They often show the root cause, such as a full disk."""
    from unibus.client._http.health import fetch_health
    from unibus.model.migration import MIGRATION_IN_PROGRESS

    try:
        reasons = (await fetch_health(str(node), REQUEST_TIMEOUT, tls)).reasons
    except UnibusError:
        return ""
    problems = "; ".join(reason for reason in reasons if reason != MIGRATION_IN_PROGRESS)
    return f"; the target node reports: {problems}" if problems else ""
