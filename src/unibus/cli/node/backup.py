"""`unibus backup`: back up a running bus to a file."""

from functools import partial
from pathlib import Path

import click

from unibus.cli.context import Shared, nats_server_option, pass_shared, run
from unibus.cli.output import examples, printable
from unibus.cli.progress import stages
from unibus.errors import BackupInvalidError
from unibus.model.sizes import show_size


@click.command(
    "backup",
    epilog=examples('unibus backup "bus-$(date +%F).backup"'),
)
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
@click.option("--allow-message-loss", is_flag=True, help="Create the backup even if the node has lost messages.")
@nats_server_option
@pass_shared
def command(cli: Shared, file: Path, allow_message_loss: bool, nats_server: Path | None) -> None:
    """Back up the running bus to a new FILE, signed by your identity (admins only).

    FILE is created only if it passes verification, so exit status 0 means that it can be restored. It contains no
    identity files: users back up their own.
    """
    from unibus.server.backup.restore import verify_backup

    async def check(download: Path) -> None:
        if damage := await verify_backup(download, progress=progress, nats_server=nats_server, scratch=file.parent):
            raise BackupInvalidError(f"the downloaded backup cannot be restored and was discarded: {damage[0].detail}")

    async def work() -> tuple[str, int]:
        async with cli.bus() as bus:
            progress("waiting for the node", 0, None)
            fetching = partial(progress, "fetching")
            return bus.id, await bus.backup(file, progress=fetching, allow_message_loss=allow_message_loss, check=check)

    with stages() as progress:
        bus, size = run(work())
    cli.tell({"bus": bus, "path": str(file), "bytes": size}, f"wrote {printable(str(file))}, {show_size(size)}")
