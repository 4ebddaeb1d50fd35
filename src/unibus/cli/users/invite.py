"""`unibus user invite|invites|withdraw`."""

import io
import re
import sys
from datetime import UTC, datetime
from typing import TYPE_CHECKING

import click

from unibus.cli.context import Shared, pass_shared
from unibus.cli.output import emit, examples, moment, note, say
from unibus.errors import InvalidInputError

if TYPE_CHECKING:
    from unibus.client.client import Client
    from unibus.model.bodies import Role

_UNITS = {"m": 60, "h": 3600, "d": 86400}


def parse_duration(text: str) -> int:
    """Parse a duration such as 30m, 1h or 7d into seconds.

    Raises:
        InvalidInputError: The text is not a duration.
    """
    match = re.fullmatch(r"([1-9][0-9]{0,5})([mhd])", text)
    if match is None:
        raise InvalidInputError(f"invalid duration {text!r}: expected a number followed by m, h or d, such as 30m")
    return int(match[1]) * _UNITS[match[2]]


newcomers_role = click.option(
    "--role",
    type=click.Choice(["member", "admin"]),
    default="member",
    show_default=True,
    help="The new user's role. Admins can add and revoke users.",
)


@click.command(
    "invite",
    epilog=examples(
        "unibus user invite --handle cyd --expires 7d", "unibus user invite --at https://bus.example:8470 --qr"
    ),
)
@newcomers_role
@click.option("--handle", help="Require the new user to take this handle.")
@click.option("--expires", default="1h", show_default=True, metavar="DURATION", help="Lifetime, such as 30m, 1h or 7d.")
@click.option("--at", "url", metavar="URL", help="Daemon address to put in the invite.  [default: --url]")
@click.option("--qr", is_flag=True, help="Also show the token as a QR code.")
@pass_shared
def invite(cli: Shared, role: "Role", handle: str | None, expires: str, url: str | None, qr: bool) -> None:
    """Create a single-use invite.

    Anyone who has the token can join the bus, so treat it like a password.
    """
    from unibus.client._http.nodes import is_local, parse_urls

    seconds = parse_duration(expires)
    made = cli.on_bus(lambda bus: bus.invite(role, ttl=seconds, handle=handle, url=url))
    if cli.json:
        emit({"token": made.text, "invite": made.key.public, "role": role, "seconds": seconds})
        return
    say(f"unibus join {made.text}")
    if qr:
        import segno

        code = segno.make(made.text, error="m")
        shown = io.StringIO()
        code.terminal(shown, compact=True)
        try:
            shown.getvalue().encode(sys.stdout.encoding)
        except UnicodeEncodeError:  # no half-block characters: fall back to ANSI colours, at twice the size
            shown = io.StringIO()
            code.terminal(shown)
        click.echo(shown.getvalue().rstrip("\n"), color=True)
    if all(map(is_local, parse_urls(made.url))):
        scheme = made.url.partition(":")[0]
        note(f"the invite points to {made.url}, which works only on this machine: use --at {scheme}://HOST:PORT")


@click.command("invites")
@pass_shared
def invites(cli: Shared) -> None:
    """List all invites and their states."""

    async def work(bus: "Client") -> tuple[list[dict[str, str | None]], list[list[str]]]:
        directory, now, values, rows = bus.directory, datetime.now(UTC), [], []
        for found in directory.invites.values():
            until = moment(found.expires).astimezone(UTC)
            user = directory.handle_of(found.used) if found.used else None
            inviter = directory.handle_of(found.inviter)
            if user is not None:
                state, shown = "used", f"used by {user}"
            elif found.withdrawn:
                state = shown = "withdrawn"
            elif until < now:
                state = shown = "expired"
            else:
                state, shown = "open", f"until {until:%Y-%m-%d %H:%M} utc"
            facts = {"expires": until.isoformat(), "used_by": user, "role": found.role, "by": inviter}
            values.append({"invite": found.invite, "state": state, **facts})
            rows.append([shown, found.role, inviter, found.invite])
        return values, rows

    values, rows = cli.on_bus(work)
    cli.tell_each(values, ["state", "role", "by", "invite"], rows)


@click.command("withdraw")
@click.argument("invite")
@pass_shared
def withdraw(cli: Shared, invite: str) -> None:
    """Withdraw an unused invite.

    INVITE is its public key, as listed by `unibus user invites`.
    """
    cli.on_bus(lambda bus: bus.withdraw_invite(invite))
    cli.tell({"withdrawn": invite}, "invite withdrawn")
