"""`unibus restore`: restore a backup into a data directory, offline."""

import time
from pathlib import Path

import click

from unibus.cli.context import Shared, nats_server_option, pass_shared, run
from unibus.cli.output import examples, moment
from unibus.cli.progress import stages
from unibus.files import shell_quote


@click.command(
    "restore",
    epilog=examples("unibus restore bus.backup --data-dir /var/lib/unibus"),
)
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False, exists=True))
@click.option(
    "--data-dir",
    envvar="UNIBUS_DATA_DIR",
    show_envvar=True,
    type=click.Path(path_type=Path, file_okay=False),
    required=True,
    help="Data directory to restore into. It must not contain a bus.",
)
@nats_server_option
@pass_shared
def command(cli: Shared, file: Path, data_dir: Path, nats_server: Path | None) -> None:
    """Restore the backup FILE into a new data directory on this host.

    The whole backup is verified first. If verification fails, the directory is left unchanged.
    """
    from unibus.server.backup.restore import restore

    with stages() as progress:
        found = run(restore(file, data_dir, nats_server=nats_server, clock=time.time, progress=progress))
    made = moment(found.at)
    cli.tell(
        {
            "bus": found.bus,
            "created_at": made.isoformat(),
            "created_by": found.user,
            "handle": found.handle,
            "rooms": found.rooms,
            "records": found.records,
            "messages": found.messages,
            "blobs": found.blobs,
            "data_dir": str(data_dir),
        },
        f"restored bus {found.bus}",
        f"  backup   {made:%Y-%m-%d %H:%M}, created by {found.handle} ({found.user})",
        f"  rooms    {found.rooms}",
        f"  records  {found.records}",
        f"  frames   {found.messages}",
        f"  blobs    {found.blobs}",
        "check the bus id and the backup's creator, then start the daemon. it accepts requests one minute from now:",
        f"  unibus-membershipd --data-dir {shell_quote(data_dir)}",
    )
