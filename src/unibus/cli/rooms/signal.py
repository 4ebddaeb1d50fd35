"""`unibus signal`: send an ephemeral message."""

import click

from unibus.cli.context import CliContext, pass_cli
from unibus.cli.output import examples
from unibus.cli.text_arguments import CONTENT, TextCommand, encode_arguments


@click.command(
    "signal",
    cls=TextCommand,
    epilog=examples('unibus signal ops "bob is typing"'),
)
@click.argument("room")
@click.argument("text", type=CONTENT, nargs=-1, required=True)
@pass_cli
def command(cli: CliContext, room: str, text: tuple[str, ...]) -> None:
    """Send TEXT to the members of ROOM who are currently listening.

    Signals are not stored. Receive them with `unibus tail --signals`.
    """
    cli.run_in_room(room, lambda target: target.signal(encode_arguments(text)))
    cli.print_result({"room": room}, "signal sent")
