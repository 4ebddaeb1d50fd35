"""`unibus room`: manage rooms and their members."""

from typing import TYPE_CHECKING

import click

from unibus._util.files import shell_quote
from unibus.cli.context import CliContext, pass_cli
from unibus.cli.output import examples, format_table, print_note, sanitize, with_global_options
from unibus.cli.rooms.invitations import accept, decline, invitations
from unibus.cli.rooms.room_changes import (
    archive,
    describe_retention,
    leave,
    purge,
    retain,
    role,
    rotate,
    topic,
)
from unibus.errors import VerificationError

if TYPE_CHECKING:
    from unibus import Client, History, Room, RoomRole


@click.group("room")
def command() -> None:
    """Manage rooms and their members.

    ROOM is a name or an id. A name refers only to a room that you created, accepted, or were added to by an admin.
    @bob is your direct room with bob.
    """


def _to_json(room: "Room") -> dict[str, object]:
    return {
        "room": room.id,
        "name": room.name,
        "history": room.history_policy,
        "epoch": room.epoch,
        "records": room.change_count,
        "state": "archived" if room.archived else "open",
        "retention": {"seconds": room.retention.max_age, "bytes": room.retention.max_bytes},
        "members": room.members,
        "invited": room.invited,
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
@pass_cli
def create(cli: CliContext, name: str, history: "History") -> None:
    """Create a room and become its owner.

    Names are not unique across the bus: a room that you are not in may have the same name.
    """
    info = _to_json(cli.run_with_client(lambda client: client.create_room(name, history)))
    cli.print_result(info, f"created room {name}", f"  id  {info['room']}")


@command.command("list")
@pass_cli
def list_rooms(cli: CliContext) -> None:
    """List your rooms."""

    async def fetch(client: "Client") -> "tuple[list[Room], int]":
        return await client.rooms(), len(await client.invitations())

    rooms, invited = cli.run_with_client(fetch)
    rows = ([r.name, str(len(r.members)), r.history_policy, str(_to_json(r)["state"]), r.id] for r in rooms)
    cli.print_table([_to_json(room) for room in rooms], ["name", "members", "history", "state", "id"], rows)
    if invited and not cli.json:
        print_note(with_global_options(f"unanswered invitations: {invited} (see unibus room invitations)"))


@command.command("show")
@click.argument("room")
@pass_cli
def show(cli: CliContext, room: str) -> None:
    """Show a room's topic, settings and members.

    They are verified against the room's signed log.
    """

    async def fetch(target: "Room") -> "tuple[Room, str]":
        try:
            return target, await target.topic()
        except VerificationError as error:  # the members are needed to repair the room
            print_note(f"cannot read the topic: {with_global_options(sanitize(error.message))}")
            return target, ""

    target, text = cli.run_in_room(room, fetch)
    info = _to_json(target) | {"topic": text}
    keys = ("name", "topic", "room", "state", "history", "epoch", "records")
    lines = (f"{key:8} {sanitize(str(info[key]))}" for key in keys if info[key] != "")
    retention = f"retains  {describe_retention(target.retention.max_age, target.retention.max_bytes)}"
    members = target.members | {handle: f"{role} (invited)" for handle, role in target.invited.items()}
    cli.print_result(info, *lines, retention, "", *format_table(["member", "role"], sorted(members.items())))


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
    """Add a user to a room.

    Unless you are an admin, this invites them, and they become a member with `unibus room accept`.
    """

    async def run(target: "Room") -> bool:
        before = target.invited
        await target.add(handle, role)
        return handle in target.invited or bool(target.invited.keys() - before.keys())  # it may be a public key

    if cli.run_in_room(room, run):
        text = f"invited {handle} to {room} as {role}; ask them to run unibus room accept {shell_quote(room)}"
        cli.print_result({"room": room, "invited": handle, "role": role}, text)
    else:
        cli.print_result({"room": room, "added": handle, "role": role}, f"added {handle} to {room} as {role}")


@command.command("remove")
@click.argument("room")
@click.argument("handle")
@pass_cli
def remove(cli: CliContext, room: str, handle: str) -> None:
    """Remove a member or an invitee.

    The member loses access immediately, and later messages use a new key.
    """
    cli.run_in_room(room, lambda target: target.remove(handle))
    cli.print_result({"room": room, "removed": handle}, f"removed {handle} from {room} and rotated the room key")


for subcommand in (invitations, accept, decline, leave, role, topic, rotate, retain, archive, purge):
    command.add_command(subcommand)
