"""`unibus audit`: show a node's audit log."""

from typing import TYPE_CHECKING

import click

from unibus.cli.context import Shared, pass_shared, run, while_read
from unibus.cli.output import examples, moment, note, printable
from unibus.errors import UnreachableError

if TYPE_CHECKING:
    from unibus.model.directory import Directory
    from unibus.model.wire import AuditEntry

WAIT = 3  # seconds


@click.command(
    "audit",
    epilog=examples("unibus audit --follow", "unibus --json audit --since 1000"),
)
@click.option(
    "--since", type=click.IntRange(min=0), default=0, show_default=True, metavar="N", help="Start after entry N."
)
@click.option("--follow", "-f", is_flag=True, help="Keep printing new entries until Ctrl-C.")
@pass_shared
def command(cli: Shared, since: int, follow: bool) -> None:
    """Show the node's audit log (admins only)."""

    async def work() -> None:
        after, away = since, False
        async with cli.bus() as bus:
            while True:
                try:
                    entries = await bus.audit_log(after, wait=WAIT if follow else 0)
                except UnreachableError as error:
                    if not follow:
                        raise
                    if not away:
                        note(f"retrying: {printable(error.message)}")
                    away = True
                    continue
                away = False
                for entry in entries:
                    after = entry.number
                    cli.tell(entry.model_dump(), line(entry, bus.directory))
                if not entries and not follow:
                    return

    run(while_read(work))


def line(entry: "AuditEntry", directory: "Directory") -> str:
    """Format an entry as one line, with handles in place of known user keys."""
    when = moment(entry.at)
    who = directory.handle_of(entry.actor) if entry.actor != "-" else "-"
    target = f" {directory.handle_of(entry.target)}" if entry.target else ""
    facts = ", ".join(f"{name} {value}" for name, value in entry.facts.items())
    text = f"{entry.number:6}  {when:%Y-%m-%d %H:%M:%S}  {entry.outcome:7}  {who:12}  {entry.action}{target}  {facts}"
    return printable(f"{text}  from {entry.origin}")
