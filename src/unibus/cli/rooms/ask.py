"""`unibus ask`: a question to one member of a room, and the answer of the program that speaks for them."""

import os

import click

from unibus.cli.context import Shared, pass_shared
from unibus.cli.dashes import TakesText
from unibus.cli.output import examples, printable, text_or_base64


@click.command(
    "ask",
    cls=TakesText,
    short_help="ask one member of a room",
    epilog=examples('unibus ask ops bob "are you there?"'),
)
@click.argument("room")
@click.argument("handle")
@click.argument("text", nargs=-1, required=True)
@click.option("--deadline", type=click.FloatRange(min=0.1, max=3600), default=5.0, show_default=True, help="in seconds")
@pass_shared
def command(shared: Shared, room: str, handle: str, text: tuple[str, ...], deadline: float) -> None:
    """Ask TEXT of the member HANDLE of ROOM, usually a bot, and show the answer.

    A program of theirs has to be there to answer. Nobody else hears the question, and nothing is stored.
    """
    answer = shared.in_room(room, lambda found: found.request(handle, os.fsencode(" ".join(text)), timeout=deadline))
    shared.tell({"handle": handle, **text_or_base64(answer)}, printable(answer.decode(errors="replace")))
