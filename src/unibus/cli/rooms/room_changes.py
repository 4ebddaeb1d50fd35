"""`unibus room leave|role|rename|rotate|retain|archive|purge`: what changes a room besides who comes and goes."""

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
    "--same-name", is_flag=True, help="also if you are in a room of that name; the name goes on meaning that one"
)


def _change(
    shared: Shared, room: str, change: "Callable[[Room], Coroutine[Any, Any, None]]", text: str, **facts: object
) -> None:
    """Do it, and say so: `text` to people, and with --json what of the room is other than before."""
    shared.in_room(room, change)
    shared.tell({"room": room, **facts}, text)


@click.command("leave", short_help="leave a room", epilog=examples("unibus room leave ops --successor bob"))
@click.argument("room")
@click.option("--successor", metavar="HANDLE", help="who becomes owner, if you are the last one")
@pass_shared
def leave(shared: Shared, room: str, successor: str | None) -> None:
    """Leave a room. Its key changes before the next message."""
    _change(shared, room, lambda found: found.leave(successor), f"you are out of {room}", successor=successor)


@click.command("role", short_help="change a member's role", epilog=examples("unibus room role ops bob owner"))
@click.argument("room")
@click.argument("handle")
@click.argument("role", type=click.Choice(["owner", "member", "reader"]))
@pass_shared
def role(shared: Shared, room: str, handle: str, role: "RoomRole") -> None:
    """Change a member's role: a reader cannot write, an owner decides who is in the room."""
    text = f"{handle} is now {role} in {room}"
    _change(shared, room, lambda found: found.set_role(handle, role), text, handle=handle, role=role)


@click.command("rename", short_help="give a room another name")
@click.argument("room")
@click.argument("name")
@same_name
@pass_shared
def rename(shared: Shared, room: str, name: str, same_name: bool) -> None:
    """Give a room another name. The server sees names."""
    text = f"{room} is now called {name}"
    _change(shared, room, lambda found: found.rename(name, unique=not same_name), text, name=name)


@click.command("rotate", short_help="begin a new key")
@click.argument("room")
@pass_shared
def rotate(shared: Shared, room: str) -> None:
    """Begin a new key. Do so if somebody may have stolen the old one; a removal does it by itself."""
    _change(shared, room, lambda found: found.rotate(), f"{room} has a new key")


@click.command(
    "retain",
    short_help="say how long messages are kept",
    epilog=examples("unibus room retain ops --age 30d --size 2g", "unibus room retain ops"),
)
@click.argument("room")
@click.option("--age", metavar="DURATION", help="drop messages older than this: 12h, 30d …")
@click.option("--size", metavar="SIZE", help="drop the oldest messages above this: 500m, 2g …")
@pass_shared
def retain(shared: Shared, room: str, age: str | None, size: str | None) -> None:
    """Say which of a room's messages the bus keeps. Without options, all of them."""
    seconds, most = parse_duration(age) if age else None, parse_size(size) if size else None
    text = f"{room} keeps {kept(seconds, most)}"
    keeps = {"seconds": seconds, "bytes": most}
    _change(shared, room, lambda found: found.set_retention(max_age=seconds, max_bytes=most), text, keeps=keeps)


def kept(seconds: int | None, size: int | None) -> str:
    """Which messages a room keeps with these limits."""
    age = [f"of the last {span(seconds)}"] if seconds else []
    limits = " and ".join([*age, *([f"up to {show_size(size)}"] if size else [])])
    return f"messages {limits}" if limits else "all messages"


@click.command("archive", short_help="close a room for good")
@click.argument("room")
@pass_shared
def archive(shared: Shared, room: str) -> None:
    """Close a room for good: it stays readable for its members, and nothing is added."""
    _change(shared, room, lambda found: found.archive(), f"{room} is archived", state="archived")


@click.command("purge", short_help="delete what an abandoned room holds")
@click.argument("room", metavar="ROOM-ID")
@pass_shared
def purge(shared: Shared, room: str) -> None:
    """Delete the messages and blobs of a room without members on the bus. For admins; unibus audit shows its id."""
    check_room_id(room)
    shared.on_bus(lambda bus: bus.purge_room(room))
    shared.tell({"purged": room}, "its messages and blobs are gone; its records stay")
