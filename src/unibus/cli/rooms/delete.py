"""`unibus delete`: delete a message."""

import sys
from typing import TYPE_CHECKING

import click

from unibus._util.files import shell_quote
from unibus.cli.context import CliContext, pass_cli
from unibus.cli.output import examples, print_line, with_global_options
from unibus.cli.rooms.tail import print_message
from unibus.errors import InvalidInputError, NotFoundError

if TYPE_CHECKING:
    from unibus import Message

MAX_SHOWN = 10


@click.command(
    "delete",
    epilog=examples("unibus delete ops 17.0", "unibus delete ops 17.0 --whole-frame --yes"),
)
@click.argument("room")
@click.argument("position")
@click.option("--whole-frame", is_flag=True, help="Also delete the messages that were sent in the same frame.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask.")
@pass_cli
def command(cli: CliContext, room: str, position: str, *, whole_frame: bool, yes: bool) -> None:
    """Delete the message at POSITION and its attachment, for everyone. Only its sender or a room owner can.

    `unibus tail ROOM --positions` shows positions.

    Messages that were sent together share a frame: 17.0 and 17.1 are both in frame 17. The server erases a frame once
    all its messages are deleted. Earlier backups and members' own copies remain, so change a secret that has leaked.
    """
    from unibus._facade import parse_position

    wanted = parse_position(position)
    if not yes and (cli.json or not sys.stdin.isatty()):
        raise InvalidInputError("nothing was deleted: pass --yes, or run this in a terminal")
    frame = cli.run_in_room(room, lambda target: target.frame_messages(wanted))
    chosen = [message for message in frame if whole_frame or message.position == wanted]
    if not chosen:
        raise NotFoundError(
            f"{room} has no message at {wanted}: it may be deleted already; `unibus tail --positions` shows positions"
        )
    if not cli.json:
        _show(chosen)
    if not yes:
        if not click.confirm(f"Delete {_count(len(chosen))} for everyone?", err=True):
            raise InvalidInputError("nothing was deleted")
        if others := [message for message in frame if message not in chosen]:
            print_line(f"Its ciphertext stays on the server, because its frame also holds {_count(len(others))}:")
            _show(others)
            if whole_frame := click.confirm("Delete the whole frame, so that the server erases it?", err=True):
                chosen = frame

    remaining = cli.run_in_room(room, lambda target: target.delete_message(chosen[0], whole_frame=whole_frame))
    lines = [f"deleted {_count(len(chosen))}; earlier backups and members' own copies remain"]
    if remaining:
        lines.append(
            with_global_options(
                f"the ciphertext stays on the server, because its frame also holds {_count(remaining)}; "
                f"to erase it, run `unibus delete {shell_quote(room)} {wanted} --whole-frame`"
            )
        )
    cli.print_result({"room": room, "deleted": [message.id for message in chosen], "remaining": remaining}, *lines)


def _count(messages: int) -> str:
    return "1 message" if messages == 1 else f"{messages:,} messages"


def _show(messages: "list[Message]") -> None:
    for message in messages[:MAX_SHOWN]:
        print_message(message, as_json=False, with_position=True)
    if len(messages) > MAX_SHOWN:
        print_line(f"and {len(messages) - MAX_SHOWN:,} more")
