"""`unibus room`: manage rooms and their members."""

from typing import TYPE_CHECKING

import click

from unibus.cli.context import CliContext, pass_cli
from unibus.cli.output import examples, format_table, sanitize
from unibus.cli.rooms.room_changes import (
    archive,
    describe_retention,
    leave,
    purge,
    retain,
    role,
    rotate,
    same_name_option,
)

if TYPE_CHECKING:
    from unibus import Client, History, Room, RoomRole


@click.group("room")
def command() -> None:
    """Manage rooms and their members.

    ROOM is a name or an id. If an open and an archived room share a name, the name refers to the open one.
    """


def _to_json(room: "Room") -> dict[str, object]:
    state = room.state
    return {
        "room": room.id,
        "name": room.name,
        "history": state.history,
        "epoch": state.epoch.number,
        "records": state.head.sequence,
        "state": "archived" if state.archived else "open",
        "retention": {"seconds": state.retention.seconds, "bytes": state.retention.bytes},
        "members": room.members,
    }


@command.command(
    "create",
    epilog=examples("unibus room create ops", "unibus room create board --history since-join"),
)
@click.argument("name")
@click.option(
    "--history",
    type=click.Choice(["shared", "since-join"]),
    default="shared",
    show_default=True,
    help="Whether new members can read earlier messages (shared) or not (since-join).",
)
@same_name_option
@pass_cli
def create(cli: CliContext, name: str, history: "History", same_name: bool) -> None:
    """Create a room and become its owner.

    Names are not unique across the bus: a room that you are not in may have the same name.
    """
    info = _to_json(cli.run_with_client(lambda client: client.create_room(name, history, unique=not same_name)))
    cli.print_result(info, f"created room {name}", f"  id  {info['room']}")


@command.command("list")
@pass_cli
def list_rooms(cli: CliContext) -> None:
    """List your rooms.

    The "named by" column shows what to pass as ROOM: the name, or the id if the name is ambiguous or refers to another
    room.
    """

    async def fetch_rooms(client: "Client") -> list[dict[str, object]]:
        member_rooms = await client.rooms()
        by_name = await client.resolvable_by_name(member_rooms)
        return [{**_to_json(room), "named_by": "name" if room.id in by_name else "id"} for room in member_rooms]

    rooms = cli.run_with_client(fetch_rooms)
    rows = (
        [str(r["name"]), str(len(r["members"])), *(str(r[key]) for key in ("history", "state", "named_by", "room"))]  # type: ignore[arg-type]  # members is sized
        for r in rooms
    )
    cli.print_table(rooms, ["name", "members", "history", "state", "named by", "id"], rows)


@command.command("show")
@click.argument("room")
@pass_cli
def show(cli: CliContext, room: str) -> None:
    """Show a room's settings and members.

    They are verified against the room's signed log.
    """
    target = cli.run_with_client(lambda client: client.room(room))
    info = _to_json(target)
    lines = (f"{key:8} {sanitize(str(info[key]))}" for key in ("name", "room", "state", "history", "epoch", "records"))
    retention = f"retains  {describe_retention(target.state.retention.seconds, target.state.retention.bytes)}"
    cli.print_result(info, *lines, retention, "", *format_table(["member", "role"], sorted(target.members.items())))


@command.command(
    "add",
    epilog=examples("unibus room add ops bob", "unibus room add ops watcher --role reader"),
)
@click.argument("room")
@click.argument("handle")
@click.option(
    "--role",
    type=click.Choice(["member", "reader", "owner"]),
    default="member",
    show_default=True,
    help="Readers cannot send. Owners manage the room's members.",
)
@pass_cli
def add(cli: CliContext, room: str, handle: str, role: "RoomRole") -> None:
    """Add a user to a room."""
    cli.run_in_room(room, lambda target: target.add(handle, role))
    cli.print_result({"room": room, "added": handle, "role": role}, f"added {handle} to {room} as {role}")


@command.command("remove")
@click.argument("room")
@click.argument("handle")
@pass_cli
def remove(cli: CliContext, room: str, handle: str) -> None:
    """Remove a member from a room.

    The member loses access immediately, and later messages use a new key.
    """
    cli.run_in_room(room, lambda target: target.remove(handle))
    cli.print_result({"room": room, "removed": handle}, f"removed {handle} from {room} and rotated the room key")


for subcommand in (leave, role, rotate, retain, archive, purge):
    command.add_command(subcommand)
