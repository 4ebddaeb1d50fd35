"""`unibus backup`: back up a running bus to a file."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import click

from unibus._errors import BackupInvalidError
from unibus.cli.context import CliContext, OutputPath, nats_server_option, pass_cli, run_with_cleanup
from unibus.cli.node.verify import note_partial_check
from unibus.cli.output import examples, sanitize
from unibus.cli.progress import progress_bar
from unibus.errors import InvalidInputError
from unibus.model.sizes import format_size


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
    multiple=True,
    metavar="RECIPIENT",
    help="Encrypt FILE with the age program to this age or SSH public key, or to those in this file. Repeatable.",
)
@click.option("--allow-message-loss", is_flag=True, help="Create the backup even if the node has lost messages.")
@nats_server_option
@pass_cli
def command(
    cli: CliContext, file: Path, recipients: tuple[str, ...], allow_message_loss: bool, nats_server: Path | None
) -> None:
    """Back up the running bus to a new FILE, signed by your identity (admins and backup users).

    FILE is created only if it passes verification, so exit status 0 means that it can be restored. It contains no
    identity files: users back up their own. With --encrypt-to, the plaintext is verified in $TMPDIR and then removed.
    """
    from unibus._util.partial_files import create_atomically, plaintext_directory
    from unibus.server.backup import age
    from unibus.server.backup.verify_file import verify_backup

    async def check(download: Path) -> None:
        with _scratch_directory(download) as scratch:
            damage = await verify_backup(download, progress=progress, nats_server=nats_server, scratch=scratch)
        if damage:
            raise BackupInvalidError(f"the downloaded backup cannot be restored and was discarded: {damage[0].detail}")

    async def download_backup(path: Path) -> tuple[str, int]:
        async with cli.connect() as client:
            progress("waiting for the node", 0, None)
            return client.id, await client.admin.backup(
                path, progress=progress, allow_message_loss=allow_message_loss, check=check
            )

    async def download_and_encrypt() -> tuple[str, int]:
        await age.check_recipients(recipients)
        async with create_atomically(file) as (output, partial):
            with plaintext_directory() as directory:
                bus_id, _ = await download_backup(directory / "backup")
                progress("encrypting", 0, None)
                await age.encrypt(directory / "backup", output, recipients)
            return bus_id, partial.stat().st_size

    with progress_bar() as progress:
        bus_id, size = run_with_cleanup(download_and_encrypt() if recipients else download_backup(file))
    note_partial_check()
    cli.print_result(
        {"bus": bus_id, "path": str(file), "bytes": size}, f"wrote {sanitize(str(file))}, {format_size(size)}"
    )


@contextmanager
def _scratch_directory(download: Path) -> Iterator[Path]:
    """Create a directory named after `download`. That file is locked, so an existing one is from a killed backup."""
    directory = download.with_suffix(".verify")
    shutil.rmtree(directory, ignore_errors=True)  # does not follow symbolic links
    try:
        directory.mkdir(mode=0o700)
    except FileExistsError as error:
        raise InvalidInputError(f"{directory} already exists; remove it or choose another path") from error
    try:
        yield directory
    finally:
        shutil.rmtree(directory, ignore_errors=True)
