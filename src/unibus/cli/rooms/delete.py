"""`unibus delete`: delete messages."""

import sys

import click

import unibus
from unibus._util.files import shell_quote
from unibus.cli.context import CliContext, pass_cli
from unibus.cli.output import examples, print_line, print_note, with_global_options
from unibus.cli.rooms.tail.formats import print_message
from unibus.cli.start import exit_on_interrupt
from unibus.errors import ForbiddenError, InvalidInputError, NotFoundError
lazy from unibus import Client, Message, Position, Room
lazy from unibus.client.room import check_deletable

MAX_SHOWN = 10


@click.command(
    "delete",
    epilog=examples("unibus delete ops 17.0 21.0", "unibus delete ops 17.0 --whole-frame --yes"),
)
@click.argument("room")
@click.argument("positions", metavar="POSITION...", nargs=-1, required=True)
@click.option("--whole-frame", is_flag=True, help="Also delete the messages that were sent in the same frame.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask.")
@pass_cli
def command(cli: CliContext, room: str, positions: tuple[str, ...], *, whole_frame: bool, yes: bool) -> None:
    """Delete the message at each POSITION and its attachment, for everyone.

    Only a message's sender or a room owner can delete the message.

    `unibus tail ROOM --positions` shows positions. If any POSITION is wrong, nothing is deleted.

    Messages that were sent together share a frame: 17.0 and 17.1 are both in frame 17. The node erases a frame once
    all its messages are deleted. Earlier backups and members' own copies remain, so change a secret that has leaked.
    """
    wanted = list(dict.fromkeys(map(unibus.Position.parse, positions)))
    if not yes and (cli.json or not sys.stdin.isatty()):
        raise InvalidInputError("nothing was deleted: pass --yes, or run this in a terminal")

    async def delete(client: Client) -> tuple[list[Message], int]:
        target = await client.room(room)
        whole = whole_frame
        frames = await _fetch_frames(target, room, wanted, whole_frame=whole)
        chosen = [message for message in frames if whole or message.position in wanted]
        if not cli.json:
            _show(chosen)
        if not yes:
            with exit_on_interrupt():  # nothing has changed yet
                if _confirm(chosen, [message for message in frames if not whole and message.position not in wanted]):
                    chosen = frames
                    whole = True
        return chosen, await _delete(target, chosen, whole_frame=whole)

    chosen, remaining = cli.run_with_client(delete)
    lines = [f"deleted {_count(len(chosen))}; earlier backups and members' own copies remain"]
    if remaining:
        lines.append(
            with_global_options(
                f"the ciphertext stays on the node, because its frame also holds {_count(remaining)}; "
                f"to erase it, run `unibus delete {shell_quote(room)} {' '.join(map(str, wanted))} --whole-frame`"
            )
        )
    cli.print_result({"room": room, "deleted": [message.id for message in chosen], "remaining": remaining}, *lines)


def _confirm(chosen: list[Message], others: list[Message]) -> bool:
    """Ask before deleting `chosen`, and return whether to also delete `others`, the other messages in their frames."""
    if not click.confirm(f"Delete {_count(len(chosen))} for everyone?", err=True):
        raise InvalidInputError("nothing was deleted")
    if others:
        print_line(f"The ciphertext stays on the node, because its frame also holds {_count(len(others))}:")
        _show(others)
    return bool(others) and click.confirm("Delete the whole frame, so that the node erases the ciphertext?", err=True)


async def _fetch_frames(target: Room, room: str, wanted: list[Position], *, whole_frame: bool) -> list[Message]:
    """Return the messages in the frames at `wanted`, or raise if any position cannot be deleted."""
    frames: dict[int, list[Message]] = {}
    for position in wanted:
        if position.sequence not in frames:
            frames[position.sequence] = await target.frame_messages(position)
        chosen = [message for message in frames[position.sequence] if whole_frame or message.position == position]
        if not chosen:
            raise NotFoundError(
                f"nothing was deleted: {room} has no message at {position}, which may be deleted already; "
                f"`unibus tail {shell_quote(room)} --no-follow --positions` shows positions"
            )
        try:
            check_deletable(target, chosen[0])
        except ForbiddenError as error:
            raise ForbiddenError(f"nothing was deleted: {position} is from {chosen[0].handle}: {error}") from error
    return [message for frame in frames.values() for message in frame]


async def _delete(room: Room, messages: list[Message], *, whole_frame: bool) -> int:
    """Delete messages in order, and return how many other messages remain in their frames."""
    remaining: dict[int, int] = {}
    for index, message in enumerate(messages):
        if whole_frame and message.position.sequence in remaining:
            continue
        try:
            remaining[message.position.sequence] = await room.delete_message(message, whole_frame=whole_frame)
        except BaseException:  # including Ctrl-C
            if index:
                positions = [str(item.position) for item in messages]
                print_note(f"deleted: {' '.join(positions[:index])}; still to delete: {' '.join(positions[index:])}")
            raise
    return sum(remaining.values())


def _count(messages: int) -> str:
    return "1 message" if messages == 1 else f"{messages:,} messages"


def _show(messages: list[Message]) -> None:
    for message in messages[:MAX_SHOWN]:
        print_message(message, sys.stdout, as_json=False, with_position=True)
        sys.stdout.flush()
    if len(messages) > MAX_SHOWN:
        print_line(f"and {len(messages) - MAX_SHOWN:,} more")
