"""`unibus room`: manage rooms and their members."""

from typing import TYPE_CHECKING

import click

from unibus.cli.context import Shared, pass_shared
from unibus.cli.output import columns, examples, printable
from unibus.cli.rooms.room_changes import archive, kept, leave, purge, rename, retain, role, rotate, same_name

if TYPE_CHECKING:
    from unibus.client.client import Client
    from unibus.client.room import Room
    from unibus.model.bodies import History, RoomRole


@click.group("room")
def command() -> None:
    """Manage rooms and their members.

    ROOM is a name or an id. If an open and an archived room share a name, the name refers to the open one.
    """


def _facts(room: "Room") -> dict[str, object]:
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
@same_name
@pass_shared
def create(cli: Shared, name: str, history: "History", same_name: bool) -> None:
    """Create a room and become its owner.

    Names are not unique across the bus: a room that you are not in may have the same name.
    """
    made = _facts(cli.on_bus(lambda bus: bus.create_room(name, history, unique=not same_name)))
    cli.tell(made, f"created room {name}", f"  id  {made['room']}")


@command.command("list")
@pass_shared
def list_rooms(cli: Shared) -> None:
    """List your rooms.

    The "named by" column shows what to pass as ROOM: the name, or the id if the name is ambiguous or refers to another
    room.
    """

    async def work(bus: "Client") -> list[dict[str, object]]:
        found = await bus.rooms()
        by_name = await bus.resolvable_by_name(found)
        return [{**_facts(room), "named_by": "name" if room.id in by_name else "id"} for room in found]

    rooms = cli.on_bus(work)
    rows = (
        [str(r["name"]), str(len(r["members"])), *(str(r[key]) for key in ("history", "state", "named_by", "room"))]  # type: ignore[arg-type]  # members is sized
        for r in rooms
    )
    cli.tell_each(rooms, ["name", "members", "history", "state", "named by", "id"], rows)


@command.command("show")
@click.argument("room")
@pass_shared
def show(cli: Shared, room: str) -> None:
    """Show a room's settings and members.

    They are verified against the room's signed log.
    """
    found = cli.on_bus(lambda bus: bus.room(room))
    facts = _facts(found)
    shown = (
        f"{key:8} {printable(str(facts[key]))}" for key in ("name", "room", "state", "history", "epoch", "records")
    )
    keeps = f"retains  {kept(found.state.retention.seconds, found.state.retention.bytes)}"
    cli.tell(facts, *shown, keeps, "", *columns(["member", "role"], sorted(found.members.items())))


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
@pass_shared
def add(cli: Shared, room: str, handle: str, role: "RoomRole") -> None:
    """Add a user to a room."""
    cli.in_room(room, lambda found: found.add(handle, role))
    cli.tell({"room": room, "added": handle, "role": role}, f"added {handle} to {room} as {role}")


@command.command("remove")
@click.argument("room")
@click.argument("handle")
@pass_shared
def remove(cli: Shared, room: str, handle: str) -> None:
    """Remove a member from a room.

    The member loses access immediately, and later messages use a new key.
    """
    cli.in_room(room, lambda found: found.remove(handle))
    cli.tell({"room": room, "removed": handle}, f"removed {handle} from {room} and rotated the room key")


for part in (leave, role, rename, rotate, retain, archive, purge):
    command.add_command(part)
