"""`unibus room`: manage rooms and their members."""

import sys
from collections.abc import Callable, Coroutine
from dataclasses import replace
from pathlib import Path
from typing import Any

import click

from unibus._util.durations import parse_duration, spell_period
from unibus._util.files import shell_quote
from unibus._util.usage import NameList, require_known, resembles_secret
from unibus.cli.context import CliContext, pass_cli
from unibus.cli.output import (
    describe_hosts,
    examples,
    format_table,
    format_time,
    note_hosts,
    print_note,
    sanitize,
    with_global_options,
)
from unibus.cli.rooms.cursors import cursors
from unibus.cli.text_arguments import CONTENT, TextCommand
from unibus.cli.users.recovery_code import recovery_file_option, run_with_code
from unibus.errors import ConstraintError, InvalidInputError, NotFoundError, UnibusError, VerificationError
from unibus.model.names import check_room_id
from unibus.model.sizes import format_size, parse_size
lazy from unibus import Client, History, Retention, Room, RoomInvitation, RoomRole, User
lazy from unibus.apps._invite_links import describe_history
lazy from unibus.client.setup.provisioning import ensure_member, ensure_retention, ensure_room
lazy from unibus.client.setup.retention import describe_endangered_jobs, select_tighter

_PURGE_TIMEOUT = 600.0  # seconds; the node responds once it has deleted everything


@click.group("room")
def command() -> None:
    """Manage rooms and their members.

    ROOM is a name or an id. A name refers only to a room that you created, accepted, or were added to by an admin.
    @bob is your direct room with bob.
    """


command.add_command(cursors)


def _to_json(room: Room) -> dict[str, object]:
    hosts = room.hosts
    former_hosts = room.former_hosts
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
        "hosts": {handle: origins[-1] for handle, origins in hosts.items()},
        "former_hosts": {handle: origins[-1] for handle, origins in former_hosts.items() if handle not in hosts},
        "all_hosts": hosts,
        "all_former_hosts": former_hosts,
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
@click.option(
    "--exist-ok",
    is_flag=True,
    help="Succeed if you have created this room before, still own it, and it is open and has this history policy.",
)
@pass_cli
def create(cli: CliContext, name: str, history: History, *, exist_ok: bool) -> None:
    """Create a room and become its owner.

    Names are not unique across the bus: a room that you are not in may have the same name.
    """
    if exist_ok:
        room, changed = cli.run_with_client(lambda client: ensure_room(client, name, history))
    else:
        room = cli.run_with_client(lambda client: client.create_room(name, history))
        changed = True
    headline = f"created room {name}" if changed else f"room {name} already exists"
    cli.print_result(_to_json(room) | ({"changed": changed} if exist_ok else {}), headline, f"  id  {room.id}")


@command.command("list")
@click.option(
    "--all", "all_rooms", is_flag=True, help="Show what every room on the bus stores, largest first. Requires an admin."
)
@pass_cli
def list_rooms(cli: CliContext, *, all_rooms: bool) -> None:
    """List your rooms.

    With --all, the size of a room's messages is "unknown" until the node has measured it. A frame holds one or more
    messages.
    """
    if all_rooms:
        _print_usage(cli)
        return

    async def fetch(client: Client) -> tuple[list[Room], int]:
        return await client.rooms(), len(await client.invitations())

    rooms, invited = cli.run_with_client(fetch)
    rows = (
        [r.name, str(len(r.members)), r.history_policy, str(_to_json(r)["state"]), r.id, "; ".join(describe_hosts(r))]
        for r in rooms
    )
    cli.print_table([_to_json(room) for room in rooms], ["name", "members", "history", "state", "id", ""], rows)
    if invited and not cli.json:
        print_note(with_global_options(f"unanswered invitations: {invited} (see unibus room invitations)"))


def _print_usage(cli: CliContext) -> None:
    values = []
    rows = []
    for room in cli.run_with_client(lambda client: client.admin.room_usage()):
        last_message_at = room.last_message_at
        values.append(
            {
                "room": room.id,
                "name": room.name,
                "frames": room.frames,
                "estimated_message_bytes": room.estimated_message_bytes,
                "blob_bytes": room.blob_bytes,
                "retention": {"seconds": room.retention.max_age, "bytes": room.retention.max_bytes},
                "last_message_at": last_message_at.isoformat() if last_message_at else None,
            }
        )
        rows.append(
            [
                room.name,
                f"{room.frames:,}",
                "unknown" if room.estimated_message_bytes is None else format_size(room.estimated_message_bytes),
                format_size(room.blob_bytes),
                "-" if last_message_at is None else format_time(last_message_at.timestamp()),
                room.id,
                describe_retention(room.retention.max_age, room.retention.max_bytes),
            ]
        )
    headings = ["name", "frames", "size of messages", "size of files", "last message", "id", "retains"]
    cli.print_table(values, headings, rows)


@command.command("show")
@click.argument("room")
@pass_cli
def show(cli: CliContext, room: str) -> None:
    """Show a room's topic, settings and members.

    Everything shown is verified against the room's signed log.
    """

    async def fetch(target: Room) -> tuple[Room, str]:
        try:
            return target, await target.topic()
        except VerificationError as error:  # still show the members, which the user needs to repair the room
            print_note(f"cannot read the topic: {with_global_options(sanitize(error.message))}")
            return target, ""

    target, text = cli.run_in_room(room, fetch)
    info = _to_json(target) | {"topic": text}
    keys = ("name", "topic", "room", "state", "history", "epoch", "records")
    lines = (f"{key:8} {sanitize(str(info[key]))}" for key in keys if info[key] != "")
    retention = f"retains  {describe_retention(target.retention.max_age, target.retention.max_bytes)}"
    members = target.members | {handle: f"{role} (invited)" for handle, role in target.invited.items()}
    for handle, hosts in target.hosts.items():
        members[handle] += f", hosted by {' and '.join(hosts)}"
    table = format_table(["member", "role"], sorted(members.items()))
    cli.print_result(info, *lines, retention, *(f"privacy  {line}" for line in describe_hosts(target)), "", *table)


@command.command(
    "add",
    epilog=examples("unibus room add ops bob carol", "unibus room add ops watcher --role reader"),
)
@click.argument("room")
@click.argument("handle", cls=NameList, nargs=-1, required=True)
@click.option(
    "--role",
    type=click.Choice(["member", "reader", "owner"]),
    default="member",
    show_default=True,
    help="Readers cannot send. Room owners manage the members.",
)
@click.option("--yes", is_flag=True, help="Add a hosted user without asking.  [default: if there is no terminal]")
@click.option(
    "--exist-ok",
    is_flag=True,
    help="Succeed if a user already has this role. An invitation to the role counts only if you are not an admin.",
)
@pass_cli
def add(cli: CliContext, room: str, handle: tuple[str, ...], role: RoomRole, *, yes: bool, exist_ok: bool) -> None:
    """Add users to a room.

    If you are an admin, each user becomes a member at once. Otherwise the user is invited, and becomes a member with
    `unibus room accept`. The command stops at the first user who cannot be added. If you name several users
    without --exist-ok, the command skips those who already have the role or an invitation to it.

    A hosted user's web host can read the room too, so on a terminal the command asks before adding a hosted user.
    """
    if resembles_secret(handle):
        users = cli.run_with_client(lambda client: client.users())
        require_known(handle, {user.handle for user in users} | {user.id for user in users}, "user")
    handles = list(dict.fromkeys(handle))
    if not yes and sys.stdin.isatty() and sys.stderr.isatty():
        _confirm_hosts(cli, room, handles)

    async def run(client: Client) -> None:
        target = await client.room(room)
        noted_hosts: list[str] = []
        for index, user in enumerate(handles):
            changed = True
            try:
                if exist_ok:
                    changed = await ensure_member(client, target, user, role)
                else:
                    await target.add(user, role)
            except UnibusError as error:
                if len(handles) == 1:
                    raise
                roles = target.members | target.invited
                if (
                    not exist_ok
                    and isinstance(error, ConstraintError)
                    and roles.get(client.find_user(user).handle) == role
                ):
                    print_note(sanitize(f"skipped: {error.message}"))
                    continue
                print_note(sanitize(f"stopped at {user}; not done: {' '.join(handles[index:])}"))
                raise
            if (hosts := describe_hosts(target)) != noted_hosts:
                noted_hosts = hosts
                note_hosts(target)
            is_invited = client.find_user(user).handle in target.invited  # `user` may be a public key
            value = {"room": room, "invited" if is_invited else "added": user, "role": role}
            text = _describe_addition(room, user, role, is_invited=is_invited, changed=changed)
            cli.print_result(value | {"changed": changed} if exist_ok else value, text)

    cli.run_with_client(run)


def _describe_addition(room: str, user: str, role: RoomRole, *, is_invited: bool, changed: bool) -> str:
    if not is_invited:
        return f"added {user} to {room} as {role}" if changed else f"{user} is already in {room} as {role}"
    outcome = f"invited {user}" if changed else f"{user} is already invited"
    return f"{outcome} to {room} as {role}; ask them to run unibus room accept {shell_quote(room)}"


def _confirm_hosts(cli: CliContext, room: str, handles: list[str]) -> None:
    """Show what each hosted user's host would get access to, and raise `InvalidInputError` unless the user confirms."""

    async def fetch(client: Client) -> tuple[Room, list[User]]:
        return await client.room(room), [client.find_user(handle) for handle in handles]

    target, users = cli.run_with_client(fetch)
    for user in users:
        if user.host is None:
            continue
        for host in user.hosts:
            print_note(f"{host} holds the keys of {user.handle}. Whoever controls it can write and approve as them.")
        print_note(sanitize(describe_history(target)))
        if not click.confirm(f"Add {user.handle}?", err=True):
            raise InvalidInputError(f"{user.handle} was not added" if len(users) == 1 else "nobody was added")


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


@command.command("invitations")
@pass_cli
def invitations(cli: CliContext) -> None:
    """List your unanswered invitations.

    Anyone can invite you to a room with any name, so check who sent each invitation.
    """
    items = cli.run_with_client(lambda client: client.invitations())
    cli.print_table(
        [
            {"room": i.room_id, "name": i.name, "inviter": i.inviter, "role": i.role, "at": int(i.at.timestamp())}
            for i in items
        ],
        ["name", "from", "role", "invited", "id"],
        ([i.name, i.inviter, i.role, format_time(i.at.timestamp()), i.room_id] for i in items),
    )


@command.command("accept", epilog=examples("unibus room accept ops", "unibus room accept deploy --from alice"))
@click.argument("room")
@click.option(
    "--from", "inviter", metavar="HANDLE", help="Accept only an invitation from this user. Use it in scripts."
)
@pass_cli
def accept(cli: CliContext, room: str, inviter: str | None) -> None:
    """Accept an invitation to a room.

    You cannot accept if you are already in a room with the same name, or with a name that looks the same.
    """

    async def run(client: Client) -> tuple[Room, str | None]:
        matches = [item for item in await client.invitations() if room in {item.name, item.room_id}]
        invitation: RoomInvitation | str = room
        if inviter is not None:
            matches = [item for item in matches if item.inviter == inviter]
            if len(matches) != 1:
                count = "several invitations" if matches else "no invitation"
                raise NotFoundError(f"you have {count} to {room!r} from {inviter}: see unibus room invitations")
            invitation = matches[0]
        target = await client.accept(invitation)
        note_hosts(target)
        return target, next((item.inviter for item in matches if item.room_id == target.id), None)

    target, invited_by = cli.run_with_client(run)
    text = f"joined {sanitize(target.name)}"
    if invited_by:
        text += f", invited by {invited_by}"
    cli.print_result({"room": target.id, "name": target.name, "inviter": invited_by}, text)


@command.command("decline")
@click.argument("room")
@pass_cli
def decline(cli: CliContext, room: str) -> None:
    """Decline an invitation to a room."""
    cli.run_with_client(lambda client: client.decline(room))
    cli.print_result({"declined": room}, f"declined the invitation to {sanitize(room)}")


def _apply_change(
    cli: CliContext, room: str, change: Callable[[Room], Coroutine[Any, Any, None]], text: str, **fields: object
) -> None:
    """Apply a change to a room, then print `text`, or the changed fields with --json."""
    cli.run_in_room(room, change)
    cli.print_result({"room": room, **fields}, text)


@command.command("leave", epilog=examples("unibus room leave ops --successor bob"))
@click.argument("room")
@click.option(
    "--successor", metavar="HANDLE", help="The member who becomes room owner, if you are the last room owner."
)
@pass_cli
def leave(cli: CliContext, room: str, successor: str | None) -> None:
    """Leave a room.

    The room key is rotated before the next message.
    """
    _apply_change(cli, room, lambda target: target.leave(successor), f"you left {room}", successor=successor)


@command.command("role", epilog=examples("unibus room role ops bob owner"))
@click.argument("room")
@click.argument("handle")
@click.argument("role", type=click.Choice(["owner", "member", "reader"]))
@pass_cli
def role(cli: CliContext, room: str, handle: str, role: RoomRole) -> None:
    """Change a member's role.

    Readers cannot send. Room owners manage the members.
    """
    text = f"{handle} is now {role} in {room}"
    _apply_change(cli, room, lambda target: target.set_role(handle, role), text, handle=handle, role=role)


@command.command("topic", cls=TextCommand, epilog=examples("unibus room topic ops 'On call: bob'"))
@click.argument("room")
@click.argument("text", type=CONTENT, required=False)
@pass_cli
def topic(cli: CliContext, room: str, text: str | None) -> None:
    """Show or set a room's topic.

    The topic is encrypted, and only room owners can set it. An empty TEXT clears the topic.
    """
    if text is None:
        current = cli.run_in_room(room, lambda target: target.topic())
        lines = [current] if current else []
        cli.print_result({"room": room, "topic": current}, *lines)
    else:
        done = f"set the topic of {room}" if text else f"cleared the topic of {room}"
        _apply_change(cli, room, lambda target: target.set_topic(text), done, topic=text)


@command.command("rotate")
@click.argument("room")
@pass_cli
def rotate(cli: CliContext, room: str) -> None:
    """Rotate the room key.

    Use this if the key may have leaked. Removing a member rotates it automatically.
    """
    _apply_change(cli, room, lambda target: target.rotate(), f"{room} has a new key")


@command.command(
    "retention",
    epilog=examples(
        "unibus room retention ops",
        "unibus room retention ops --age 30d --size 2g",
        "unibus room retention ops --age none",
    ),
)
@click.argument("room")
@click.option("--age", metavar="DURATION", help="Delete messages and files older than this, such as 12h, 30d or none.")
@click.option("--size", metavar="SIZE", help="Delete the oldest messages above this total, such as 500m, 2g or none.")
@click.option("--yes", is_flag=True, help="Tighten a limit without asking, even if that can delete unfinished jobs.")
@pass_cli
def retain(cli: CliContext, room: str, age: str | None, size: str | None, *, yes: bool) -> None:
    """Show or set how long a room keeps messages and files.

    Without options, shows the limits. A limit that you omit stays as it is, and `none` removes a limit. Files do not
    count towards --size. In --age, m means minutes. If the room already has these limits, nothing is written, and
    `changed` is false with --json.

    On a terminal, the command asks before it tightens a limit of a room that has messages or files. A script needs
    --yes only if the new limit can delete unfinished jobs that were submitted to a queue, or if the room is too large
    to search for such jobs.

    With an age limit, an honest node stops serving older messages and files within about a minute (ten minutes on a
    large bus), and leaves them out of later backups. Someone who steals a device later cannot fetch the expired
    messages and files. An age limit is not forward secrecy: no key is destroyed. Ciphertext can remain on the node's
    disk, in earlier backups, or with anyone who recorded it, and any member's identity decrypts that ciphertext.
    """
    changes: dict[str, int | None] = {}
    if age is not None:
        changes["max_age"] = None if age == "none" else parse_duration(age)
    if size is not None:
        changes["max_bytes"] = None if size == "none" else parse_size(size)
    if changes and not yes:
        _confirm_retention(cli, room, changes)

    async def apply(target: Room) -> tuple[Retention, bool]:
        limits = replace(target.retention, **changes)
        return limits, bool(changes) and await ensure_retention(target, limits.max_age, limits.max_bytes)

    limits, changed = cli.run_in_room(room, apply)
    value = {"room": room, "retention": {"seconds": limits.max_age, "bytes": limits.max_bytes}, "changed": changed}
    cli.print_result(value, f"{room} retains {describe_retention(limits.max_age, limits.max_bytes)}")


def _confirm_retention(cli: CliContext, room: str, changes: dict[str, int | None]) -> None:
    """Raise `InvalidInputError` if a person declines the new limits, or if a script's limits endanger jobs."""
    can_ask = sys.stdin.isatty() and sys.stderr.isatty()

    async def inspect(target: Room) -> tuple[list[str], str | None]:
        limits = replace(target.retention, **changes)
        losses = await _list_losses(target, limits) if can_ask else []
        return losses, await describe_endangered_jobs(target, limits)

    losses, warning = cli.run_in_room(room, inspect)
    unchanged = f"the retention of {room} was not changed"
    if warning and not can_ask:
        raise InvalidInputError(f"{unchanged}, because {warning}: to change it anyway, add --yes")
    if warning:
        print_note(warning)
    question = f"In {room}, permanently delete {' and '.join(losses)}, now and from now on?"
    if (warning or losses) and not click.confirm(sanitize(question if losses else "Change it anyway?"), err=True):
        raise InvalidInputError(unchanged)


async def _list_losses(room: Room, limits: Retention) -> list[str]:
    tighter = select_tighter(room.retention, limits)
    losses = []
    if tighter.max_age:
        losses.append(f"all messages and files that are older than {spell_period(tighter.max_age)}")
    if tighter.max_bytes:
        losses.append(f"the oldest messages above {format_size(tighter.max_bytes)}")
    may_hide_history = room.history_policy == "since-join"
    return losses if losses and (may_hide_history or await room.history(1) or await room.blobs()) else []


def describe_retention(seconds: int | None, size: int | None) -> str:
    """Describe retention limits in words."""
    limits = []
    if seconds:
        limits.append(f"messages and files of the last {spell_period(seconds)}")
    if size:
        limits.append(f"messages up to {format_size(size)}")
    return ", ".join(limits) or "all messages"


@command.command("archive")
@click.argument("room")
@pass_cli
def archive(cli: CliContext, room: str) -> None:
    """Make a room permanently read-only."""
    _apply_change(cli, room, lambda target: target.archive(), f"{room} is archived", state="archived")


@command.command("purge")
@click.argument("room", metavar="ROOM-ID")
@recovery_file_option
@pass_cli
def purge(cli: CliContext, room: str, recovery_file: Path | None) -> None:
    """Delete an abandoned room's data (admins only).

    Deletes the messages and blobs of a room that has no active members. Find the room's id with `unibus audit`.
    """
    check_room_id(room)
    cli.wait_for_bus(_PURGE_TIMEOUT)
    run_with_code(cli, recovery_file, lambda client, code: client.admin.purge_room(room, recovery_code=code))
    cli.print_result({"purged": room}, "deleted the room's messages and blobs; its records are kept")
