"""`unibus signal`: what is not stored, to whoever is in a room and listens now."""

import os

import click

from unibus.cli.context import Shared, pass_shared
from unibus.cli.dashes import TakesText
from unibus.cli.output import examples


@click.command(
    "signal",
    cls=TakesText,
    short_help="send something that is not stored",
    epilog=examples('unibus signal ops "bob is typing"'),
)
@click.argument("room")
@click.argument("text", nargs=-1, required=True)
@pass_shared
def command(shared: Shared, room: str, text: tuple[str, ...]) -> None:
    """Send TEXT to the members of ROOM who are listening now, with unibus tail --signals, say. It is not stored."""
    shared.in_room(room, lambda found: found.signal(os.fsencode(" ".join(text))))
    shared.tell({"room": room}, "sent to whoever is listening")
