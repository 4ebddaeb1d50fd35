"""`unibus verify`: check a running node or a backup file for damage."""

from pathlib import Path

import click

from unibus._util.platforms import SERVER_SUPPORTED
from unibus.cli.context import CliContext, nats_server_option, pass_cli, run_with_cleanup
from unibus.cli.output import examples, format_table, print_note
from unibus.cli.progress import progress_bar
from unibus.errors import DataDamagedError


def note_partial_check() -> None:
    """Tell the user if this system cannot test-restore a backup's messages."""
    if not SERVER_SUPPORTED:
        print_note("messages were checked by hash only: to test restoring them, run unibus verify FILE on 64-bit Linux")


@click.command(
    "verify",
    epilog=examples("unibus verify", "unibus --json verify bus.backup"),
)
@click.argument("backup", required=False, type=click.Path(path_type=Path, dir_okay=False, exists=True))
@nats_server_option
@pass_cli
def command(cli: CliContext, backup: Path | None, nats_server: Path | None) -> None:
    """Check all records, sealed keys, blobs and messages. List what is damaged and exit with status 1 if anything is.

    Without BACKUP, check the node at --url (admins only) and update its health. Checking a BACKUP needs no identity
    and no running node; temporary copies go to $TMPDIR.
    """
    with progress_bar() as progress:
        if backup is None:
            damage = cli.run_with_client(lambda client: client.verify_storage(progress=progress))
        else:
            from unibus.server.backup.verify_file import verify_backup

            damage = run_with_cleanup(verify_backup(backup, progress=progress, nats_server=nats_server))
            note_partial_check()
    rows = [(item.kind, item.name or "-", item.detail) for item in damage]
    lines = format_table(("kind", "name", "problem"), rows) if damage else ["no damage found"]
    cli.print_result({"ok": not damage, "damage": [item.model_dump() for item in damage]}, *lines)
    if damage:
        advice = "use another backup" if backup else "keep your backups, and see docs/how-to/backup-and-restore.md"
        raise DataDamagedError(f"found {len(damage)} damaged item{'s' if len(damage) > 1 else ''}: {advice}")
