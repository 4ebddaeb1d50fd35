"""`unibus verify`: check a running node or a backup file for damage."""

from pathlib import Path

import click

from unibus.cli.context import Shared, nats_server_option, pass_shared, run
from unibus.cli.output import columns, examples
from unibus.cli.progress import stages
from unibus.errors import DataDamagedError


@click.command(
    "verify",
    epilog=examples("unibus verify", "unibus --json verify bus.backup"),
)
@click.argument("backup", required=False, type=click.Path(path_type=Path, dir_okay=False, exists=True))
@nats_server_option
@pass_shared
def command(cli: Shared, backup: Path | None, nats_server: Path | None) -> None:
    """Check all records, sealed keys, blobs and messages. List what is damaged and exit with status 1 if anything is.

    Without BACKUP, check the node at --url (admins only) and update its health. Checking a BACKUP needs no identity
    and no running node; temporary copies go to $TMPDIR.
    """
    with stages() as progress:
        if backup is None:
            damage = cli.on_bus(lambda bus: bus.verify_storage(progress=progress))
        else:
            from unibus.server.backup.restore import verify_backup

            damage = run(verify_backup(backup, progress=progress, nats_server=nats_server))
    rows = [(item.kind, item.name or "-", item.detail) for item in damage]
    lines = columns(("kind", "name", "problem"), rows) if damage else ["no damage found"]
    cli.tell({"ok": not damage, "damage": [item.model_dump() for item in damage]}, *lines)
    if damage:
        advice = "use another backup" if backup else 'keep your backups, and see "Damaged data" in docs/operations.md'
        raise DataDamagedError(f"found {len(damage)} damaged item{'s' if len(damage) > 1 else ''}: {advice}")
