"""`unibus room leave|role|rename|rotate|retain|archive|purge`."""

from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any

import click

from unibus.cli.context import Shared, pass_shared
from unibus.cli.output import examples, span
from unibus.cli.users.invite import parse_duration
from unibus.model.names import check_room_id
from unibus.model.sizes import parse_size, show_size

if TYPE_CHECKING:
    from unibus.client.room import Room
    from unibus.model.bodies import RoomRole

same_name = click.option(
    "--same-name", is_flag=True, help="Allow a name that one of your rooms has. The name still refers to that room."
)


def _change(
    cli: Shared, room: str, change: "Callable[[Room], Coroutine[Any, Any, None]]", text: str, **facts: object
) -> None:
    """Apply a change to a room, then print `text`, or the changed fields with --json."""
    cli.in_room(room, change)
    cli.tell({"room": room, **facts}, text)


@click.command("leave", epilog=examples("unibus room leave ops --successor bob"))
@click.argument("room")
@click.option("--successor", metavar="HANDLE", help="Member to make owner, if you are the last owner.")
@pass_shared
def leave(cli: Shared, room: str, successor: str | None) -> None:
    """Leave a room.

    The room key is rotated before the next message.
    """
    _change(cli, room, lambda found: found.leave(successor), f"you left {room}", successor=successor)


@click.command("role", epilog=examples("unibus room role ops bob owner"))
@click.argument("room")
@click.argument("handle")
@click.argument("role", type=click.Choice(["owner", "member", "reader"]))
@pass_shared
def role(cli: Shared, room: str, handle: str, role: "RoomRole") -> None:
    """Change a member's role.

    Readers cannot send. Owners manage the room's members.
    """
    text = f"{handle} is now {role} in {room}"
    _change(cli, room, lambda found: found.set_role(handle, role), text, handle=handle, role=role)


@click.command("rename")
@click.argument("room")
@click.argument("name")
@same_name
@pass_shared
def rename(cli: Shared, room: str, name: str, same_name: bool) -> None:
    """Rename a room.

    Room names are visible to the server.
    """
    text = f"renamed {room} to {name}"
    _change(cli, room, lambda found: found.rename(name, unique=not same_name), text, name=name)


@click.command("rotate")
@click.argument("room")
@pass_shared
def rotate(cli: Shared, room: str) -> None:
    """Rotate the room key.

    Use this if the key may have leaked. Removing a member rotates it automatically.
    """
    _change(cli, room, lambda found: found.rotate(), f"{room} has a new key")


@click.command(
    "retain",
    epilog=examples("unibus room retain ops --age 30d --size 2g", "unibus room retain ops"),
)
@click.argument("room")
@click.option("--age", metavar="DURATION", help="Delete messages older than this, such as 12h or 30d.")
@click.option("--size", metavar="SIZE", help="Delete the oldest messages above this total, such as 500m or 2g.")
@pass_shared
def retain(cli: Shared, room: str, age: str | None, size: str | None) -> None:
    """Set a room's message retention.

    Without options, all messages are retained.
    """
    seconds, most = parse_duration(age) if age else None, parse_size(size) if size else None
    text = f"{room} retains {kept(seconds, most)}"
    keeps = {"seconds": seconds, "bytes": most}
    _change(cli, room, lambda found: found.set_retention(max_age=seconds, max_bytes=most), text, retention=keeps)


def kept(seconds: int | None, size: int | None) -> str:
    """Describe retention limits in words."""
    age = [f"of the last {span(seconds)}"] if seconds else []
    limits = " and ".join([*age, *([f"up to {show_size(size)}"] if size else [])])
    return f"messages {limits}" if limits else "all messages"


@click.command("archive")
@click.argument("room")
@pass_shared
def archive(cli: Shared, room: str) -> None:
    """Make a room permanently read-only."""
    _change(cli, room, lambda found: found.archive(), f"{room} is archived", state="archived")


@click.command("purge")
@click.argument("room", metavar="ROOM-ID")
@pass_shared
def purge(cli: Shared, room: str) -> None:
    """Delete an abandoned room's data (admins only).

    Deletes the messages and blobs of a room that has no active members. Find its id with `unibus audit`.
    """
    check_room_id(room)
    cli.on_bus(lambda bus: bus.purge_room(room))
    cli.tell({"purged": room}, "deleted the room's messages and blobs; its records are kept")
