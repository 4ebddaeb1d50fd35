"""`unibus user`: manage the users of a bus."""

import sys
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING

import click

from unibus.cli.context import CliContext, pass_cli
from unibus.cli.output import examples, format_table, print_note
from unibus.cli.users.invite import invite, invites, role_option, withdraw
from unibus.errors import InvalidInputError

if TYPE_CHECKING:
    from unibus import AffectedRoom, Client, Role


@click.group("user")
def command() -> None:
    """Manage users and invites."""


def _read_card(card: str) -> str:
    """Resolve a CARD argument: a literal card, a file name, or `-` for standard input."""
    if card.count(".") == 2 and "/" not in card and len(card) > 255:
        return card
    try:
        text = sys.stdin.read(8192) if card == "-" else Path(card).read_text()[:8192]
    except (OSError, UnicodeDecodeError) as error:
        raise InvalidInputError(
            f"{card!r} is neither a card nor a readable card file: ask the new user to run identity show --card"
        ) from error
    return text.strip()


@command.command("add", epilog=examples("unibus user add bob bob.card"))
@click.argument("handle")
@click.argument("card")
@role_option
@pass_cli
def add(cli: CliContext, handle: str, card: str, role: "Role") -> None:
    """Add a user to the bus.

    CARD is the user's output of `unibus identity show --card`, a file containing it, or - for standard input.
    """
    text = _read_card(card)

    async def add_user(client: "Client") -> dict[str, str]:
        await client.add_user(handle, text, role)
        return {"handle": handle, "user": client.find_user(handle).user, "role": role, "bus": client.id}

    info = cli.run_with_client(add_user)
    cli.print_result(
        info,
        f"added {handle} to the bus as {role}",
        f"  user  {info['user']}",
        f"  bus   {info['bus']}, for {handle} to compare on first contact",
    )


@command.command("list")
@pass_cli
def list_users(cli: CliContext) -> None:
    """List all users."""
    entries = cli.run_with_client(lambda client: client.users())
    users = [{"handle": user.handle, "role": user.role, "user": user.user} for user in entries]
    cli.print_table(users, ["handle", "role", "user"], (list(user.values()) for user in users))


@command.command("revoke")
@click.argument("handle")
@pass_cli
def revoke(cli: CliContext, handle: str) -> None:
    """Permanently revoke a user, and rotate the keys of their rooms.

    The user is disconnected immediately, and the handle can never be used again. Only rooms that you can write to are
    rotated. Once a user is revoked, anyone can run this command to do the same for their own rooms.
    """
    result = cli.run_with_client(lambda client: client.revoke_user(handle))
    rows = [[room.name, room.status, "; ".join(_remaining_steps(room, result.handle))] for room in result.rooms]
    cli.print_result(
        {"revoked": result.handle, "rooms": [asdict(room) for room in result.rooms], "errors": result.errors},
        f"revoked {result.handle}; their rooms that you are not in rotate their keys before the next message",
        f"ask the owners of those rooms to run `unibus user revoke {result.handle}` now, and to check their members",
        *(["", *format_table(["room", "key", "to do"], rows)] if rows else []),
    )
    if not result.complete:
        for error in result.errors:
            print_note(error)
        print_note(f"some rooms were not updated: run `unibus user revoke {result.handle}` again")
        raise click.exceptions.Exit(1)


def _remaining_steps(room: "AffectedRoom", handle: str) -> list[str]:
    steps = [room.error] if room.error else []
    if room.status == "read-only":
        steps.append("ask a member who can write to run this command")
    if room.added:
        steps.append(f"review {', '.join(room.added)}, whom {handle} added or gave a role")
    if room.ownerless:
        steps.append("no owner is left: a member can take over with unibus room role")
    return steps


@command.command("show")
@click.argument("handle")
@pass_cli
def show(cli: CliContext, handle: str) -> None:
    """Show a user's role and public key."""

    async def fetch_user(client: "Client") -> dict[str, str]:
        entry = client.find_user(handle)
        return {"handle": entry.handle, "role": entry.role, "user": entry.user}

    info = cli.run_with_client(fetch_user)
    cli.print_result(info, *(f"{key:6}  {value}" for key, value in info.items()))


@command.command("role", epilog=examples("unibus user role bob admin"))
@click.argument("handle")
@click.argument("role", type=click.Choice(["admin", "member"]))
@pass_cli
def role(cli: CliContext, handle: str, role: "Role") -> None:
    """Change a user's role.

    Admins can add and revoke users.
    """
    cli.run_with_client(lambda client: client.set_role(handle, role))
    cli.print_result({"handle": handle, "role": role}, f"{handle} is now {role}")


for subcommand in (invite, invites, withdraw):
    command.add_command(subcommand)
