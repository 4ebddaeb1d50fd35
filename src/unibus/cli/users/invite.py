"""`unibus user invite` and what goes with it: tokens that one person hands to another."""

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
    """Seconds of a duration such as 30m, 1h or 7d. Raises InvalidInputError."""
    match = re.fullmatch(r"([1-9][0-9]{0,5})([mhd])", text)
    if match is None:
        raise InvalidInputError(f"a duration is a number and m, h or d, such as 30m, 1h or 7d, not {text!r}")
    return int(match[1]) * _UNITS[match[2]]


newcomers_role = click.option(
    "--role",
    type=click.Choice(["member", "admin"]),
    default="member",
    show_default=True,
    help="an admin decides who is on the bus",
)


@click.command(
    "invite",
    short_help="a token that lets somebody in, once",
    epilog=examples(
        "unibus user invite --handle cyd --expires 7d", "unibus user invite --at https://bus.example:8470 --qr"
    ),
)
@newcomers_role
@click.option("--handle", help="fix the newcomer's handle")
@click.option("--expires", default="1h", show_default=True, metavar="DURATION", help="30m, 1h, 7d …")
@click.option("--at", "url", metavar="URL", help="the daemon's address as the newcomer sees it, if not --url")
@click.option("--qr", is_flag=True, help="show the token as a QR code too")
@pass_shared
def invite(shared: Shared, role: "Role", handle: str | None, expires: str, url: str | None, qr: bool) -> None:
    """Print a token that lets whoever has it onto the bus, once. Pass it on as you would a password."""
    from unibus.client._http.nodes import is_local, parse_urls

    seconds = parse_duration(expires)
    made = shared.on_bus(lambda bus: bus.invite(role, ttl=seconds, handle=handle, url=url))
    if shared.json:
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
        except UnicodeEncodeError:  # no half blocks here: colours do as well, and take twice the room
            shown = io.StringIO()
            code.terminal(shown)
        click.echo(shown.getvalue().rstrip("\n"), color=True)
    if all(map(is_local, parse_urls(made.url))):
        scheme = made.url.partition(":")[0]
        note(f"it names {made.url}, which is this machine: for a newcomer on another, say --at {scheme}://HOST:PORT")


@click.command("invites", short_help="all invites, and what became of them")
@pass_shared
def invites(shared: Shared) -> None:
    """All invites, and what became of them."""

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

    values, rows = shared.on_bus(work)
    shared.tell_each(values, ["state", "role", "by", "invite"], rows)


@click.command("withdraw", short_help="take an invite back")
@click.argument("invite")
@pass_shared
def withdraw(shared: Shared, invite: str) -> None:
    """Take back an invite that nobody has used. INVITE is its public key, as unibus user invites shows it."""
    shared.on_bus(lambda bus: bus.withdraw_invite(invite))
    shared.tell({"withdrawn": invite}, "the invite no longer works")
