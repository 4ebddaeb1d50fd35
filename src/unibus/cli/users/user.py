"""`unibus user`: who is on the bus."""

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


@click.group("user", short_help="who is on the bus")
def command() -> None:
    """Who is on the bus."""


def _card_text(card: str) -> str:
    """The card in the argument: itself, or a file's content, or standard input's for `-`."""
    if card.count(".") == 2 and "/" not in card and len(card) > 255:
        return card
    try:
        text = sys.stdin.read(8192) if card == "-" else Path(card).read_text()[:8192]
    except (OSError, UnicodeDecodeError) as error:
        raise InvalidInputError(
            f"{card!r} is neither a card nor a file with one: the newcomer gets one with identity show --card"
        ) from error
    return text.strip()


@command.command("add", short_help="let an identity onto the bus", epilog=examples("unibus user add bob bob.card"))
@click.argument("handle")
@click.argument("card")
@newcomers_role
@pass_shared
def add(shared: Shared, handle: str, card: str, role: "Role") -> None:
    """Let an identity onto the bus as HANDLE. CARD is its card, a file with it, or - for standard input."""
    text = _card_text(card)

    async def work(bus: "Client") -> dict[str, str]:
        await bus.add_user(handle, text, role)
        return {"handle": handle, "user": bus.find_user(handle).user, "role": role, "bus": bus.id}

    done = shared.on_bus(work)
    shared.tell(
        done,
        f"{handle} is on the bus, as {role}",
        f"  user  {done['user']}",
        f"  bus   {done['bus']}, for {handle} to compare at the first contact",
    )


@command.command("list", short_help="all users")
@pass_shared
def list_users(shared: Shared) -> None:
    """All users, by handle."""
    found = shared.on_bus(lambda bus: bus.users())
    users = [{"handle": user.handle, "role": user.role, "user": user.user} for user in found]
    shared.tell_each(users, ["handle", "role", "user"], (list(user.values()) for user in users))


@command.command("revoke", short_help="take a user off the bus, now")
@click.argument("handle")
@pass_shared
def revoke(shared: Shared, handle: str) -> None:
    """Take a user off the bus, now and for good. Their connections are cut. Admins can give the handle to another."""
    shared.on_bus(lambda bus: bus.revoke_user(handle))
    shared.tell(
        {"revoked": handle},
        f"{handle} is off the bus; each room they were in changes its key before the next message",
    )


@command.command("show", short_help="one user")
@click.argument("handle")
@pass_shared
def show(shared: Shared, handle: str) -> None:
    """One user, from the verified directory."""

    async def work(bus: "Client") -> dict[str, str]:
        found = bus.find_user(handle)
        return {"handle": found.handle, "role": found.role, "user": found.user}

    found = shared.on_bus(work)
    shared.tell(found, *(f"{key:6}  {value}" for key, value in found.items()))


@command.command("role", short_help="make a user an admin or a member", epilog=examples("unibus user role bob admin"))
@click.argument("handle")
@click.argument("role", type=click.Choice(["admin", "member"]))
@pass_shared
def role(shared: Shared, handle: str, role: "Role") -> None:
    """Make a user an admin, who decides who is on the bus, or a plain member."""
    shared.on_bus(lambda bus: bus.set_role(handle, role))
    shared.tell({"handle": handle, "role": role}, f"{handle} is now {role}")


@command.command("rename", short_help="change a handle", epilog=examples("unibus user rename bob robert"))
@click.argument("handle")
@click.argument("new")
@pass_shared
def rename(shared: Shared, handle: str, new: str) -> None:
    """Change a user's handle: your own, or as an admin anybody's."""
    shared.on_bus(lambda bus: bus.rename_user(handle, new))
    shared.tell({"handle": new, "was": handle}, f"{handle} is now {new}")


for part in (invite, invites, withdraw):
    command.add_command(part)
