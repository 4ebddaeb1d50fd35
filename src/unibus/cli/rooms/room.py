"""`unibus room`: rooms and who is in them."""

from typing import TYPE_CHECKING

import click

from unibus.cli.context import Shared, pass_shared
from unibus.cli.output import columns, examples, printable
from unibus.cli.rooms.room_changes import archive, kept, leave, purge, rename, retain, role, rotate, same_name

if TYPE_CHECKING:
    from unibus.client.client import Client
    from unibus.client.room import Room
    from unibus.model.bodies import History, RoomRole


@click.group("room", short_help="rooms and who is in them")
def command() -> None:
    """Rooms and who is in them. ROOM is a name or an id. If two have the same name, it means the one not archived."""


def _facts(room: "Room") -> dict[str, object]:
    state = room.state
    return {
        "room": room.id,
        "name": room.name,
        "history": state.history,
        "epoch": state.epoch.number,
        "records": state.head.sequence,
        "state": "archived" if state.archived else "open",
        "keeps": {"seconds": state.retention.seconds, "bytes": state.retention.bytes},
        "members": room.members,
    }


@command.command(
    "create",
    short_help="make a room, as its owner",
    epilog=examples("unibus room create ops", "unibus room create board --history since-join"),
)
@click.argument("name")
@click.option(
    "--history",
    type=click.Choice(["shared", "since-join"]),
    default="shared",
    show_default=True,
    help="shared: new members can read what came before; since-join: only what comes after",
)
@same_name
@pass_shared
def create(shared: Shared, name: str, history: "History", same_name: bool) -> None:
    """Make a room with you as its owner. Others may have a room of that name that you are not in."""
    made = _facts(shared.on_bus(lambda bus: bus.create_room(name, history, unique=not same_name)))
    shared.tell(made, f"made room {name}", f"  id  {made['room']}")


@command.command("list", short_help="the rooms that you are in")
@pass_shared
def list_rooms(shared: Shared) -> None:
    """The rooms that you are in.

    "named by" says what to give to commands for ROOM: the name, or the id if the name means another room or could mean
    several.
    """

    async def work(bus: "Client") -> list[dict[str, object]]:
        found = await bus.rooms()
        by_name = await bus.resolvable_by_name(found)
        return [{**_facts(room), "named_by": "name" if room.id in by_name else "id"} for room in found]

    rooms = shared.on_bus(work)
    rows = (
        [str(r["name"]), str(len(r["members"])), *(str(r[key]) for key in ("history", "state", "named_by", "room"))]  # type: ignore[arg-type]  # members is sized
        for r in rooms
    )
    shared.tell_each(rooms, ["name", "members", "history", "state", "named by", "id"], rows)


@command.command("show", short_help="who is in a room")
@click.argument("room")
@pass_shared
def show(shared: Shared, room: str) -> None:
    """Who is in a room, verified from its signed log."""
    found = shared.on_bus(lambda bus: bus.room(room))
    facts = _facts(found)
    shown = (
        f"{key:8} {printable(str(facts[key]))}" for key in ("name", "room", "state", "history", "epoch", "records")
    )
    keeps = f"keeps    {kept(found.state.retention.seconds, found.state.retention.bytes)}"
    shared.tell(facts, *shown, keeps, "", *columns(["member", "role"], sorted(found.members.items())))


@command.command(
    "add",
    short_help="add a user",
    epilog=examples("unibus room add ops bob", "unibus room add ops watcher --role reader"),
)
@click.argument("room")
@click.argument("handle")
@click.option(
    "--role",
    type=click.Choice(["member", "reader", "owner"]),
    default="member",
    show_default=True,
    help="a reader cannot write; an owner decides who is in the room",
)
@pass_shared
def add(shared: Shared, room: str, handle: str, role: "RoomRole") -> None:
    """Add a user to a room."""
    shared.in_room(room, lambda found: found.add(handle, role))
    shared.tell({"room": room, "added": handle, "role": role}, f"{handle} is in {room}, as {role}")


@command.command("remove", short_help="remove a member, now")
@click.argument("room")
@click.argument("handle")
@pass_shared
def remove(shared: Shared, room: str, handle: str) -> None:
    """Remove a member. They are cut off at once, and never get the key of what is sent from then on."""
    shared.in_room(room, lambda found: found.remove(handle))
    shared.tell({"room": room, "removed": handle}, f"{handle} is out of {room}, which has a new key")


for part in (leave, role, rename, rotate, retain, archive, purge):
    command.add_command(part)
