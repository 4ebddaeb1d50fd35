"""`unibus user`: manage the users of a bus."""

import sys
from pathlib import Path
from typing import TYPE_CHECKING

import click

from unibus.cli.context import Shared, pass_shared
from unibus.cli.output import examples
from unibus.cli.users.invite import invite, invites, newcomers_role, withdraw
from unibus.errors import InvalidInputError

if TYPE_CHECKING:
    from unibus.client.client import Client
    from unibus.model.bodies import Role


@click.group("user")
def command() -> None:
    """Manage users and invites."""


def _card_text(card: str) -> str:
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
@newcomers_role
@pass_shared
def add(cli: Shared, handle: str, card: str, role: "Role") -> None:
    """Add a user to the bus.

    CARD is the user's output of `unibus identity show --card`, a file containing it, or - for standard input.
    """
    text = _card_text(card)

    async def work(bus: "Client") -> dict[str, str]:
        await bus.add_user(handle, text, role)
        return {"handle": handle, "user": bus.find_user(handle).user, "role": role, "bus": bus.id}

    done = cli.on_bus(work)
    cli.tell(
        done,
        f"added {handle} to the bus as {role}",
        f"  user  {done['user']}",
        f"  bus   {done['bus']}, for {handle} to compare on first contact",
    )


@command.command("list")
@pass_shared
def list_users(cli: Shared) -> None:
    """List all users."""
    found = cli.on_bus(lambda bus: bus.users())
    users = [{"handle": user.handle, "role": user.role, "user": user.user} for user in found]
    cli.tell_each(users, ["handle", "role", "user"], (list(user.values()) for user in users))


@command.command("revoke")
@click.argument("handle")
@pass_shared
def revoke(cli: Shared, handle: str) -> None:
    """Permanently revoke a user.

    The user is disconnected immediately. Admins can reassign the handle.
    """
    cli.on_bus(lambda bus: bus.revoke_user(handle))
    cli.tell(
        {"revoked": handle},
        f"revoked {handle}; each of their rooms rotates its key before the next message",
    )


@command.command("show")
@click.argument("handle")
@pass_shared
def show(cli: Shared, handle: str) -> None:
    """Show a user's role and public key."""

    async def work(bus: "Client") -> dict[str, str]:
        found = bus.find_user(handle)
        return {"handle": found.handle, "role": found.role, "user": found.user}

    found = cli.on_bus(work)
    cli.tell(found, *(f"{key:6}  {value}" for key, value in found.items()))


@command.command("role", epilog=examples("unibus user role bob admin"))
@click.argument("handle")
@click.argument("role", type=click.Choice(["admin", "member"]))
@pass_shared
def role(cli: Shared, handle: str, role: "Role") -> None:
    """Change a user's role.

    Admins can add and revoke users.
    """
    cli.on_bus(lambda bus: bus.set_role(handle, role))
    cli.tell({"handle": handle, "role": role}, f"{handle} is now {role}")


@command.command("rename", epilog=examples("unibus user rename bob robert"))
@click.argument("handle")
@click.argument("new")
@pass_shared
def rename(cli: Shared, handle: str, new: str) -> None:
    """Change a user's handle.

    Admins can rename anyone, other users only themselves.
    """
    cli.on_bus(lambda bus: bus.rename_user(handle, new))
    cli.tell({"handle": new, "previous_handle": handle}, f"{handle} is now {new}")


for part in (invite, invites, withdraw):
    command.add_command(part)
