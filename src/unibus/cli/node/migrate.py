"""`unibus migrate-to-kv`: convert a stopped node to the KV store, or export it for a cluster."""

import time
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING

import click

from unibus._util.files import shell_quote
from unibus._util.platforms import require_server_support
from unibus.cli.context import CliContext, OutputPath, data_dir_option, nats_server_option, pass_cli, run
from unibus.cli.output import examples, sanitize
from unibus.cli.progress import progress_bar
from unibus.model.sizes import format_size

if TYPE_CHECKING:
    from unibus.server.backup.migration_source import BusTotals


@click.command(
    "migrate-to-kv",
    epilog=examples(
        "unibus migrate-to-kv",
        "unibus migrate-to-kv --nats-url tls://nats.example:4222 --ca ca.pem",
        "unibus migrate-to-kv --from /var/lib/unibus --export bus.export",
    ),
)
@data_dir_option(
    "--from",
    "--data-dir",
    "data_dir",
    default=Path("local_files"),
    show_default=True,
    help="Data directory of the source node. Its daemon must be stopped.",
)
@click.option(
    "--nats-url", metavar="URL", help="Store the bus in this external nats-server. A remote server needs --ca."
)
@click.option(
    "--export",
    type=OutputPath(),
    help="Write the bus to this new file, for a cluster node's --import.",
)
@click.option("--dry-run", is_flag=True, help="Verify the source and check the target without migrating anything.")
@nats_server_option
@pass_cli
def command(
    cli: CliContext,
    data_dir: Path,
    nats_url: str | None,
    export: Path | None,
    *,
    dry_run: bool,
    nats_server: Path | None,
) -> None:
    """Migrate a stopped node to the KV store.

    Converts the node's data directory in place; the daemon then uses the KV store. To move the bus into an empty
    cluster instead, use --export, and start one of the cluster's nodes with --import.

    Records, keys, messages and blobs are verified and keep their positions. The SQLite file is kept, but no daemon will
    use it again. If interrupted, run the command again.
    """
    require_server_support()
    if export is None:
        _convert(cli, data_dir, nats_url, nats_server, dry_run=dry_run)
    elif nats_url is None:
        _export(cli, data_dir, export, nats_server, dry_run=dry_run)
    else:
        raise click.UsageError("--nats-url cannot be combined with --export")


def _convert(cli: CliContext, data_dir: Path, nats_url: str | None, nats_server: Path | None, *, dry_run: bool) -> None:
    import structlog

    from unibus.server.daemon.config.broker import parse_migration_url
    from unibus.server.daemon.conversion import convert
    from unibus.server.data_dir import STORE_FILE

    structlog.configure(processors=[], logger_factory=structlog.ReturnLoggerFactory())  # failures are raised instead
    ca = click.get_current_context().find_root().params["ca"]  # a profile's CA is for the bus, not for nats-server
    external = None if nats_url is None else parse_migration_url(nats_url, ca)
    with progress_bar() as progress:
        result = run(convert(data_dir, nats_url=external, nats_server=nats_server, progress=progress, dry_run=dry_run))
    flags = "as before"
    if external is not None:
        flags = f"with --nats-url {external}" + (f" --nats-ca {shell_quote(external.ca)}" if external.ca else "")
    next_step = sanitize(f"{data_dir / STORE_FILE} is kept as a copy; start the daemon {flags}")
    summary = {"bus": result.bus, "to": result.to, "already_migrated": result.totals is None}
    if result.totals is None:
        cli.print_result(summary, sanitize(f"bus {result.bus} was already migrated to {result.to}"), next_step)
        return
    if dry_run:
        next_step = "partly migrated: repeat without --dry-run" if result.resumed else "the target is ready"
    cli.print_result(
        {**summary, "dry_run": dry_run, "resumed": result.resumed, **asdict(result.totals)},
        f"{'would migrate' if dry_run else 'migrated'} bus {result.bus} to {sanitize(result.to)}",
        *_format_totals(result.totals),
        next_step,
    )


def _export(cli: CliContext, data_dir: Path, path: Path, nats_server: Path | None, *, dry_run: bool) -> None:
    from unibus.server.backup.migration_source import export_bus

    with progress_bar() as progress:
        totals, sha256 = run(
            export_bus(data_dir, path, nats_server=nats_server, clock=time.time, progress=progress, dry_run=dry_run)
        )
    next_steps = [
        sanitize(f"{data_dir} is kept as a copy; a daemon will not start on it"),
        "copy the file to one node of an empty cluster, and start that node with:",
        f"  --import {shell_quote(path.name)} --import-sha256 {sha256}",
    ]
    cli.print_result(
        {**asdict(totals), "to": str(path), "sha256": sha256, "dry_run": dry_run},
        f"{'would export' if dry_run else 'exported'} bus {totals.bus} to {sanitize(str(path))}",
        *_format_totals(totals),
        *([] if dry_run else next_steps),
    )


def _format_totals(totals: "BusTotals") -> list[str]:
    return [
        f"  records  {totals.records} in {totals.logs} logs",
        f"  frames   {totals.messages}, {format_size(totals.message_bytes)}",
        f"  blobs    {totals.blobs}, {format_size(totals.blob_bytes)}",
    ]
