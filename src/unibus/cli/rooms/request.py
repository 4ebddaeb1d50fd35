"""`unibus request`: send a request to one room member and print the reply."""

import click

from unibus.cli.context import CliContext, pass_cli
from unibus.cli.output import examples, sanitize, text_or_base64
from unibus.cli.text_arguments import CONTENT, TextCommand, encode_arguments


@click.command(
    "request",
    cls=TextCommand,
    epilog=examples('unibus request ops bob "are you there?"'),
)
@click.argument("room")
@click.argument("handle")
@click.argument("text", type=CONTENT, nargs=-1, required=True)
@click.option(
    "--timeout",
    type=click.FloatRange(min=0.1, max=3600),
    default=5.0,
    show_default=True,
    help="Seconds to wait for the reply.",
)
@pass_cli
def command(cli: CliContext, room: str, handle: str, text: tuple[str, ...], timeout: float) -> None:
    """Send TEXT as a request to the member HANDLE of ROOM, and print the reply.

    The member, usually a bot, must be listening. Other members do not receive the request, and nothing is stored.

    To ask a person, who is notified and can answer later, use `unibus ask`.
    """
    reply = cli.run_in_room(room, lambda target: target.request(handle, encode_arguments(text), timeout=timeout))
    cli.print_result({"handle": handle, **text_or_base64(reply)}, sanitize(reply.decode(errors="replace")))
