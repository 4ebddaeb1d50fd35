"""`unibus backup`: back up a running bus to a file."""

from pathlib import Path

import click

from unibus.cli.context import CliContext, OutputPath, pass_cli, run_with_cleanup
from unibus.cli.output import examples, sanitize
from unibus.cli.progress import progress_bar
from unibus.cli.text_arguments import SECRET
from unibus.model.sizes import format_size
lazy from unibus.ops.backups.bus import BusBackup


@click.command(
    "backup",
    epilog=examples(
        'unibus backup "bus-$(date +%F).backup"', "unibus backup bus.backup.age --encrypt-to recipients.txt"
    ),
)
@click.argument("file", type=OutputPath())
@click.option(
    "--encrypt-to",
    "recipients",
    type=SECRET,
    multiple=True,
    metavar="RECIPIENT",
    help="Encrypt FILE with the age program. RECIPIENT is an age or SSH public key, or a file that lists such "
    "keys. Repeatable.",
)
@click.option("--allow-message-loss", is_flag=True, help="Create the backup even if the node has lost messages.")
@pass_cli
def command(cli: CliContext, file: Path, recipients: tuple[str, ...], *, allow_message_loss: bool) -> None:
    """Back up the running bus to a new FILE, signed by your identity.

    Requires the admin role or the `backup` role.

    FILE is created only if it passes verification, so exit status 0 means that the backup can be restored. The backup
    contains no identity files: users back up their own. With --encrypt-to, the plaintext is verified in $TMPDIR and
    then removed.

    This command saves only the bus. `unibus service nightly` also saves a server's keys, tokens and phones.
    """
    with progress_bar() as progress:
        backup = BusBackup(cli.connect, progress, allow_message_loss=allow_message_loss)
        saving = backup.save_encrypted(file, recipients) if recipients else backup.save(file)
        bus_id, size, _ = run_with_cleanup(saving)
    cli.print_result(
        {"bus": bus_id, "path": str(file), "bytes": size}, f"wrote {sanitize(str(file))}, {format_size(size)}"
    )
