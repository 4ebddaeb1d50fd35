"""`unibus signal`: send an ephemeral message."""

import os

import click

from unibus.cli.context import Shared, pass_shared
from unibus.cli.dashes import TakesText
from unibus.cli.output import examples


@click.command(
    "signal",
    cls=TakesText,
    epilog=examples('unibus signal ops "bob is typing"'),
)
@click.argument("room")
@click.argument("text", nargs=-1, required=True)
@pass_shared
def command(cli: Shared, room: str, text: tuple[str, ...]) -> None:
    """Send TEXT to the members of ROOM who are currently listening.

    Signals are not stored. Receive them with `unibus tail --signals`.
    """
    cli.in_room(room, lambda found: found.signal(os.fsencode(" ".join(text))))
    cli.tell({"room": room}, "signal sent")
