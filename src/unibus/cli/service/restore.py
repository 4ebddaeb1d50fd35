"""The questions and messages of `unibus service restore`."""

import sys
from collections.abc import Callable
from pathlib import Path

import click

from unibus._machine.omitted_rooms import describe_omission
from unibus.cli.context import run, run_with_cleanup
from unibus.cli.output import format_time, print_note, sanitize
from unibus.cli.progress import progress_bar
from unibus.cli.users.recovery_code import STDIN, read_code
from unibus.errors import InvalidInputError
from unibus.ops.backups.restore import HostRestore, find_backup_directory, prepare_restore
from unibus.ops.systemd.installation import Installation
from unibus.server.backup import age


def prepare(installation: Installation, directory: Path, key_file: Path | None) -> HostRestore:
    """Decrypt and check the latest backup with `key_file`. Without a key file, ask for the recovery code."""
    key: Path | bytes
    if key_file:
        key = key_file.read_bytes() if key_file.is_fifo() else key_file
    elif age.is_bus_directory(find_backup_directory(directory.absolute())):
        key = read_code(STDIN).encode()
    else:
        raise click.UsageError(
            f"{directory} has no directory {age.BUS_DIRECTORY.format('ID')} with a whole server's backups: "
            "copy the backup directory there, or pass --decrypt-with for the backups of separate services"
        )
    return run(prepare_restore(installation, directory, key))


def restore_files(restore: HostRestore, report: Callable[[str], None], *, yes: bool) -> None:
    """Restore the bus and the files that are still missing, once the user has confirmed the backup's services.

    The user must then also confirm who would get access when the services start.
    """
    _confirm(restore.describe(), "Are these your services?", yes=yes)
    bus = None
    if restore.needs_bus:
        report(f"restoring {restore.bus_file}")
        with progress_bar() as progress:
            bus = run_with_cleanup(restore.restore_bus(progress))
        report(f"restored bus {bus.bus}, backed up {format_time(bus.at)} by {bus.handle} ({bus.user})")
        if bus.omitted_rooms:
            print_note(f"warning: this backup {describe_omission(bus.omitted_rooms.values())}")
    restore.write_files()
    if bus:
        restore.announce_restore(bus)
    for name in restore.sign_out_administrators():
        report(f"signed out the administrator's browser {sanitize(name)}")
    _confirm(restore.describe_access(), "Start the services? Answer no to revoke some first.", yes=yes)


def _confirm(lines: list[str], question: str, *, yes: bool) -> None:
    print_note("\n".join(map(sanitize, lines)))
    if not (yes or (sys.stdin.isatty() and click.confirm(question, err=True))):
        raise InvalidInputError("nothing was started: repeat this command and confirm on a terminal, or pass --yes")
