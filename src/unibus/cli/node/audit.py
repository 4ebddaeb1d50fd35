"""`unibus audit`: show a node's audit log."""

from typing import TYPE_CHECKING

import click

from unibus.cli.context import CliContext, pass_cli, run, run_until_stdout_closes
from unibus.cli.output import examples, local_time, print_note, sanitize
from unibus.errors import UnreachableError

if TYPE_CHECKING:
    from unibus import DirectoryState
    from unibus.model.api.schemas import AuditEntry

LONG_POLL_TIMEOUT = 3  # seconds


@click.command(
    "audit",
    epilog=examples("unibus audit --follow", "unibus --json audit --since 1000"),
)
@click.option(
    "--since", type=click.IntRange(min=0), default=0, show_default=True, metavar="N", help="Start after entry N."
)
@click.option("--follow", "-f", is_flag=True, help="Keep printing new entries until Ctrl-C.")
@pass_cli
def command(cli: CliContext, since: int, follow: bool) -> None:
    """Show the node's audit log (admins only)."""

    async def print_entries() -> None:
        after, unreachable = since, False
        async with cli.connect() as client:
            while True:
                try:
                    entries = await client.audit_log(after, wait=LONG_POLL_TIMEOUT if follow else 0)
                except UnreachableError as error:
                    if not follow:
                        raise
                    if not unreachable:
                        print_note(f"retrying: {sanitize(error.message)}")
                    unreachable = True
                    continue
                unreachable = False
                for entry in entries:
                    after = entry.number
                    cli.print_result(entry.model_dump(), format_entry(entry, client.directory))
                if not entries and not follow:
                    return

    run(run_until_stdout_closes(print_entries))


def format_entry(entry: "AuditEntry", directory: "DirectoryState") -> str:
    """Format an entry as one line, with handles in place of known user keys."""
    timestamp = local_time(entry.at)
    actor = directory.handle_of(entry.actor) if entry.actor != "-" else "-"
    target = f" {directory.handle_of(entry.target)}" if entry.target else ""
    details = ", ".join(f"{name} {value}" for name, value in entry.details.items())
    text = f"{entry.number:6}  {timestamp:%Y-%m-%d %H:%M:%S}  {entry.outcome:8}  {actor:12}"
    return sanitize(f"{text}  {entry.action}{target}  {details}  from {entry.origin}")
