"""`unibus ask`: send a request to one room member and print the reply."""

import os

import click

from unibus.cli.context import Shared, pass_shared
from unibus.cli.dashes import TakesText
from unibus.cli.output import examples, printable, text_or_base64


@click.command(
    "ask",
    cls=TakesText,
    epilog=examples('unibus ask ops bob "are you there?"'),
)
@click.argument("room")
@click.argument("handle")
@click.argument("text", nargs=-1, required=True)
@click.option(
    "--deadline",
    "timeout",
    type=click.FloatRange(min=0.1, max=3600),
    default=5.0,
    show_default=True,
    help="Seconds to wait for the reply.",
)
@pass_shared
def command(cli: Shared, room: str, handle: str, text: tuple[str, ...], timeout: float) -> None:
    """Send TEXT as a request to the member HANDLE of ROOM, and print the reply.

    The member, usually a bot, must be listening. Other members do not receive the request, and nothing is stored.
    """
    answer = cli.in_room(room, lambda found: found.request(handle, os.fsencode(" ".join(text)), timeout=timeout))
    cli.tell({"handle": handle, **text_or_base64(answer)}, printable(answer.decode(errors="replace")))
