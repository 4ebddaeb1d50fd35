"""`unibus migrate-to-kv`: migrate a stopped node to the KV store, in place or into a cluster."""

import time
from collections.abc import Callable
from dataclasses import asdict
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

import click
from click.core import ParameterSource

from unibus._util.files import shell_quote
from unibus._util.platforms import require_server_support
from unibus.cli.context import REQUEST_TIMEOUT, CliContext, nats_server_option, pass_cli, run
from unibus.cli.output import examples, sanitize
from unibus.cli.progress import progress_bar
from unibus.cli.users.init import read_bootstrap_token
from unibus.errors import BrokerUnavailableError, StorageUnavailableError, UnibusError
from unibus.model.sizes import format_size

if TYPE_CHECKING:
    from ssl import SSLContext

    from yarl import URL

    from unibus.client._admin.migration import MigratableBus, MigrationResult

_IN_PLACE_SPACE_HINT = "free up disk space; a tenth of the disk must stay free, and more is reserved for records"
_EXTERNAL_SPACE_HINT = "free up disk space there, or raise its max_file_store"
_CLUSTER_SPACE_HINT = "free up disk space on the target nodes, or raise their --nats-max-store"


@click.command(
    "migrate-to-kv",
    epilog=examples(
        "unibus migrate-to-kv",
        "unibus migrate-to-kv --nats-url tls://nats.example:4222 --ca ca.pem",
        "unibus migrate-to-kv https://n1.example:8470 --ca ca.pem \\",
        "    --from /var/lib/unibus --token-file n1-token --dry-run",
    ),
)
@click.argument("node_url", metavar="[URL]", required=False)
@click.option(
    "--from",
    "--data-dir",
    "data_dir",
    envvar="UNIBUS_DATA_DIR",
    show_envvar=True,
    type=click.Path(path_type=Path, file_okay=False),
    default=Path("local_files"),
    show_default=True,
    help="Data directory of the source node. Its daemon must be stopped.",
)
@click.option("--nats-url", metavar="URL", help="Store the bus in this external nats-server. A remote one needs --ca.")
@click.option(
    "--token-file",
    type=click.Path(path_type=Path, dir_okay=False, allow_dash=True),
    help="Bootstrap token file of the cluster node at URL, or - for standard input.",
)
@click.option("--dry-run", is_flag=True, help="Verify the source and check the target without migrating anything.")
@nats_server_option
@pass_cli
def command(
    cli: CliContext,
    node_url: str | None,
    data_dir: Path,
    nats_url: str | None,
    token_file: Path | None,
    dry_run: bool,
    nats_server: Path | None,
) -> None:
    """Migrate a stopped node to the KV store.

    Without URL, convert its data directory in place; then start the daemon with --store kv. With URL and --token-file,
    move the bus into that node's empty cluster.

    Records, keys, messages and blobs are verified and keep their positions. The SQLite file is kept, but no daemon will
    use it again. If interrupted, run the command again.
    """
    require_server_support()
    has_url_option = click.get_current_context().find_root().get_parameter_source("url") is ParameterSource.COMMANDLINE
    if node_url is None and token_file is None and not has_url_option:
        _convert_in_place(cli, data_dir, nats_url, nats_server, dry_run=dry_run)
    elif nats_url is not None:
        raise click.UsageError("--nats-url cannot be combined with a cluster node's URL or --token-file")
    elif token_file is None:
        raise click.UsageError("migrating into a cluster needs --token-file, the bootstrap token of the node at URL")
    else:
        _migrate_to_cluster(cli, data_dir, node_url or cli.url, token_file, nats_server, dry_run=dry_run)


def _convert_in_place(
    cli: CliContext, data_dir: Path, nats_url: str | None, nats_server: Path | None, *, dry_run: bool
) -> None:
    import structlog
    from yarl import URL

    from unibus.server.daemon.config.broker import parse_migration_url
    from unibus.server.daemon.conversion import convert
    from unibus.server.data_dir import STORE_FILE

    structlog.configure(processors=[], logger_factory=structlog.ReturnLoggerFactory())  # failures are raised instead
    ca = click.get_current_context().find_root().params["ca"]  # a profile's CA is for the bus, not for this server
    external = None if nats_url is None else parse_migration_url(nats_url, ca)
    destination = str(external or f"the KV store in {data_dir}")
    hint = _IN_PLACE_SPACE_HINT if external is None else _EXTERNAL_SPACE_HINT

    async def transfer(source: "MigratableBus", url: str, token: str) -> "MigrationResult | None":
        return await _transfer(
            source, URL(url), lambda: token, None, destination, hint, mark_source=external is not None, dry_run=dry_run
        )

    bus_id, outcome = run(convert(data_dir, transfer, nats_url=external, nats_server=nats_server, dry_run=dry_run))
    flags = "--store kv"
    if external is not None:
        flags += f" --nats-url {external}" + (f" --nats-ca {shell_quote(external.ca)}" if external.ca else "")
    next_step = f"{data_dir / STORE_FILE} is kept as a copy; start the daemon with {flags}"
    _print_outcome(cli, bus_id, destination, outcome, next_step, dry_run=dry_run)


def _migrate_to_cluster(
    cli: CliContext, data_dir: Path, url: str, token_file: Path, nats_server: Path | None, *, dry_run: bool
) -> None:
    from unibus.client._admin.migration_api import parse_target_url
    from unibus.server.backup.migration_source import open_source

    get_token = cache(lambda: read_bootstrap_token(token_file))  # standard input can be read only once
    node = parse_target_url(url, cli.ca)
    destination = str(node).rstrip("/")

    async def run_migration() -> "tuple[str, MigrationResult | None]":
        async with open_source(data_dir, nats_server=nats_server, clock=time.time) as source:
            result = await _transfer(
                source, node, get_token, cli.tls, destination, _CLUSTER_SPACE_HINT, dry_run=dry_run
            )
            return source.bus, result

    bus_id, outcome = run(run_migration())
    next_step = f"{data_dir} is kept as a copy; a daemon will not start on it"
    _print_outcome(cli, bus_id, destination, outcome, next_step, dry_run=dry_run)


async def _transfer(
    source: "MigratableBus",
    node: "URL",
    get_token: Callable[[], str],
    tls: "SSLContext | None",
    destination: str,
    space_hint: str,
    *,
    mark_source: bool = True,
    dry_run: bool,
) -> "MigrationResult | None":
    from unibus.client._admin.migration import migrate
    from unibus.client._admin.migration_api import open_target

    async with open_target(node, get_token, tls) as target:
        try:
            with progress_bar() as progress:
                return await migrate(
                    source,
                    target,
                    progress,
                    destination=destination,
                    space_hint=space_hint,
                    mark_source=mark_source,
                    dry_run=dry_run,
                )
        except (StorageUnavailableError, BrokerUnavailableError) as error:
            raise type(error)(f"{error.message}{await _describe_target_problems(node, tls)}") from error


def _print_outcome(
    cli: CliContext, bus_id: str, destination: str, outcome: "MigrationResult | None", next_step: str, *, dry_run: bool
) -> None:
    summary = {"bus": bus_id, "to": destination, "already_migrated": outcome is None}
    if outcome is None:
        cli.print_result(summary, sanitize(f"bus {bus_id} was already migrated to {destination}"), sanitize(next_step))
        return
    totals = outcome.totals
    target_state = "partly migrated: repeat without --dry-run" if outcome.resumed else "the target is ready"
    cli.print_result(
        {**summary, "dry_run": dry_run, "resumed": outcome.resumed, **asdict(totals)},
        f"{'would migrate' if dry_run else 'migrated'} bus {bus_id} to {sanitize(destination)}",
        f"  records  {totals.records} in {totals.logs} logs",
        f"  frames   {totals.messages}, {format_size(totals.message_bytes)}",
        f"  blobs    {totals.blobs}, {format_size(totals.blob_bytes)}",
        target_state if dry_run else sanitize(next_step),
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
