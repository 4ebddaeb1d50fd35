"""The questions and messages of `unibus service restore`."""

import sys
from pathlib import Path

import click

from unibus.backups.restore import prepare_restore
from unibus.cli.context import run, run_with_cleanup
from unibus.cli.output import format_time, print_note, sanitize
from unibus.deploy.services.manager import ServiceManager
from unibus.deploy.services.units import Service
from unibus.errors import InvalidInputError


def restore_files(manager: ServiceManager, directory: Path, key_file: Path, *, yes: bool) -> list[Service]:
    """Restore what is missing of the latest night, and return the services that the user has agreed to start."""
    key = key_file.read_bytes() if key_file.is_fifo() else key_file
    restore = run(prepare_restore(manager, directory, key))
    _confirm(restore.describe(), "Are these your services?", yes=yes)
    if restore.needs_bus:
        manager.report(f"restoring {restore.bus_file}")
        bus = run_with_cleanup(restore.restore_bus())
        manager.report(f"restored bus {bus.bus}, backed up {format_time(bus.at)} by {bus.handle} ({bus.user})")
    restore.write_files()
    _confirm(restore.describe_access(), "Start the services? Answer no to revoke some first.", yes=yes)
    return restore.services


def _confirm(lines: list[str], question: str, *, yes: bool) -> None:
    print_note("\n".join(map(sanitize, lines)))
    if not (yes or (sys.stdin.isatty() and click.confirm(question, err=True))):
        raise InvalidInputError("nothing was started: repeat this command and confirm on a terminal, or pass --yes")
