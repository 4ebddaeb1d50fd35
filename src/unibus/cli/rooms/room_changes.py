"""`unibus room leave|role|topic|rotate|retain|archive|purge`."""

from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from unibus._facade import check_room_id, format_size, parse_size
from unibus.cli.context import CliContext, pass_cli
from unibus.cli.output import examples, format_duration
from unibus.cli.text_arguments import TextCommand
from unibus.cli.users.invite import parse_duration
from unibus.cli.users.recovery_code import recovery_file_option, run_with_code

if TYPE_CHECKING:
    from unibus import Room, RoomRole


def _apply_change(
    cli: CliContext, room: str, change: "Callable[[Room], Coroutine[Any, Any, None]]", text: str, **fields: object
) -> None:
    """Apply a change to a room, then print `text`, or the changed fields with --json."""
    cli.run_in_room(room, change)
    cli.print_result({"room": room, **fields}, text)


@click.command("leave", epilog=examples("unibus room leave ops --successor bob"))
@click.argument("room")
@click.option("--successor", metavar="HANDLE", help="Member to make owner, if you are the last owner.")
@pass_cli
def leave(cli: CliContext, room: str, successor: str | None) -> None:
    """Leave a room.

    The room key is rotated before the next message.
    """
    _apply_change(cli, room, lambda target: target.leave(successor), f"you left {room}", successor=successor)


@click.command("role", epilog=examples("unibus room role ops bob owner"))
@click.argument("room")
@click.argument("handle")
@click.argument("role", type=click.Choice(["owner", "member", "reader"]))
@pass_cli
def role(cli: CliContext, room: str, handle: str, role: "RoomRole") -> None:
    """Change a member's role.

    Readers cannot send. Owners manage the room's members.
    """
    text = f"{handle} is now {role} in {room}"
    _apply_change(cli, room, lambda target: target.set_role(handle, role), text, handle=handle, role=role)


@click.command("topic", cls=TextCommand, epilog=examples("unibus room topic ops 'On call: bob'"))
@click.argument("room")
@click.argument("text", required=False)
@pass_cli
def topic(cli: CliContext, room: str, text: str | None) -> None:
    """Show or set a room's topic.

    The topic is encrypted, and only owners can set it. An empty TEXT clears it.
    """
    if text is None:
        current = cli.run_in_room(room, lambda target: target.topic())
        cli.print_result({"room": room, "topic": current}, *([current] if current else []))
    else:
        done = f"{'set' if text else 'cleared'} the topic of {room}"
        _apply_change(cli, room, lambda target: target.set_topic(text), done, topic=text)


@click.command("rotate")
@click.argument("room")
@pass_cli
def rotate(cli: CliContext, room: str) -> None:
    """Rotate the room key.

    Use this if the key may have leaked. Removing a member rotates it automatically.
    """
    _apply_change(cli, room, lambda target: target.rotate(), f"{room} has a new key")


@click.command(
    "retention",
    epilog=examples("unibus room retention ops --age 30d --size 2g", "unibus room retention ops"),
)
@click.argument("room")
@click.option("--age", metavar="DURATION", help="Delete messages and files older than this, such as 12h or 30d.")
@click.option("--size", metavar="SIZE", help="Delete the oldest messages above this total, such as 500m or 2g.")
@pass_cli
def retain(cli: CliContext, room: str, age: str | None, size: str | None) -> None:
    """Set how long a room keeps messages and files.

    Each call replaces both limits, so an omitted one is removed. Without options, everything is retained. Files do not
    count towards --size.

    With an age limit, an honest server stops serving older messages and files within about a minute, and leaves them
    out of later backups. Someone who steals a device after that cannot fetch them. This is not forward secrecy: no key
    is destroyed. Ciphertext can remain on the server's disk, in earlier backups, or with anyone who recorded it, and
    any member's identity decrypts it.
    """
    seconds = None if age is None else parse_duration(age)
    max_bytes = None if size is None else parse_size(size)
    text = f"{room} retains {describe_retention(seconds, max_bytes)}"
    retention = {"seconds": seconds, "bytes": max_bytes}
    _apply_change(
        cli, room, lambda target: target.set_retention(max_age=seconds, max_bytes=max_bytes), text, retention=retention
    )


def describe_retention(seconds: int | None, size: int | None) -> str:
    """Describe retention limits in words."""
    age = [f"messages and files of the last {format_duration(seconds)}"] if seconds else []
    limits = ", ".join([*age, *([f"messages up to {format_size(size)}"] if size else [])])
    return limits or "all messages"


@click.command("archive")
@click.argument("room")
@pass_cli
def archive(cli: CliContext, room: str) -> None:
    """Make a room permanently read-only."""
    _apply_change(cli, room, lambda target: target.archive(), f"{room} is archived", state="archived")


@click.command("purge")
@click.argument("room", metavar="ROOM-ID")
@recovery_file_option
@pass_cli
def purge(cli: CliContext, room: str, recovery_file: Path | None) -> None:
    """Delete an abandoned room's data (admins only).

    Deletes the messages and blobs of a room that has no active members. Find its id with `unibus audit`.
    """
    check_room_id(room)
    run_with_code(cli, recovery_file, lambda client, code: client.admin.purge_room(room, recovery_code=code))
    cli.print_result({"purged": room}, "deleted the room's messages and blobs; its records are kept")
