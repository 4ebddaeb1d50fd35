"""`unibus user invite|invites|withdraw`."""

import os
import stat
import sys
from collections.abc import Callable
from pathlib import Path

import click

from unibus._util.durations import parse_duration
from unibus.cli.context import CliContext, pass_cli
from unibus.cli.output import (
    examples,
    note_hosts,
    print_json,
    print_line,
    print_note,
    print_qr,
    sanitize,
    with_global_options,
)
from unibus.cli.text_arguments import SECRET
from unibus.cli.users.recovery_code import recovery_file_option, run_with_code
from unibus.crypto.invites import read_token
from unibus.errors import ConstraintError, InvalidInputError, UnibusError
lazy from unibus import Client, Role, Room
lazy from unibus._util.addresses import is_local
lazy from unibus.admin import InviteToken
lazy from unibus.apps._invite_links import LINK_TTL, create_link, describe_link, open_own_rooms, parse_origin
lazy from unibus.apps.pager.phones.pairing import cancel_open_link, find_invite_status
lazy from unibus.client._http.nodes import parse_urls

_MAX_QR_BYTES = 2331  # version 40 with error correction level M


role_option = click.option(
    "--role",
    type=click.Choice(["member", "admin", "backup"]),
    default="member",
    show_default=True,
    help="The new user's role. Admins can add and revoke users. A user with the `backup` role can only back up and "
    "verify the bus.",
)


def address_options(function: Callable[..., None]) -> Callable[..., None]:
    """Add the options that set the bus's address and CA in an invite."""
    at = click.option("--public-url", "url", metavar="URL", help="Node address to put in the invite.  [default: --url]")
    ca = click.option(
        "--no-ca", is_flag=True, help="Omit your CA, because the --public-url address has a public certificate."
    )
    return at(ca(function))


@click.command(
    "invite",
    epilog=examples(
        "unibus user invite --handle cyd --expires 7d",
        "unibus user invite --public-url https://bus.example:8470 --qr",
        "unibus user invite --handle echo --room ops",
        "unibus user invite --handle gran --room family --via https://chat.example.org",
    ),
)
@role_option
@click.option("--handle", help="Reserve this handle for the new user.")
@click.option(
    "--room",
    "rooms",
    multiple=True,
    metavar="ROOM",
    help="Wait until the user has joined, then add the user to this room. Repeatable.",
)
@click.option("--expires", metavar="DURATION", help="Lifetime, such as 30m, 1h or 7d.  [default: 1h, or 7d with --via]")
@click.option("--via", metavar="URL", help="Print a link for a browser. This web host will hold the new user's keys.")
@click.option("--yes", is_flag=True, help="With --via, do not ask for confirmation.")
@address_options
@click.option("--qr", is_flag=True, help="Also show the token as a QR code.")
@recovery_file_option
@pass_cli
def invite(
    cli: CliContext,
    role: Role,
    handle: str | None,
    rooms: tuple[str, ...],
    expires: str | None,
    via: str | None,
    *,
    yes: bool,
    url: str | None,
    no_ca: bool,
    qr: bool,
    recovery_file: Path | None,
) -> None:
    """Create a single-use invite for a new user.

    Anyone who has the token can join the bus, so treat it like a password. If you use a private CA, the token
    includes its certificate.

    With --via, the invited person becomes a hosted user and needs only a browser. The web host at that URL holds the
    user's keys, and can read every room that the user is in.

    You need no invite for yourself: add your phone with `unibus ui pair`, or your computer with `unibus device link`.
    """
    if via is not None:
        if handle is None or role != "member" or url or no_ca:
            raise click.UsageError("--via needs --handle, and cannot be used with --role, --public-url or --no-ca")
        seconds = LINK_TTL if expires is None else parse_duration(expires)
        _invite_by_link(cli, handle, via, rooms, seconds, yes=yes, qr=qr)
        return
    seconds = parse_duration("1h" if expires is None else expires)
    if rooms and role == "backup":
        raise click.UsageError("a user with the backup role cannot be in a room: omit --room")

    async def create(client: Client, code: str | None) -> bool:
        targets = await open_own_rooms(client, rooms)
        token = await client.admin.invite_user(
            role, ttl=seconds, handle=handle, url=url, include_ca=not no_ca, recovery_code=code
        )
        if cli.json:
            print_json({"token": token.text, "invite": token.id, "role": role, "seconds": seconds})
        else:
            print_invite(token, qr=qr)
        return not targets or await _add_after_join(client, token, targets)

    if not run_with_code(cli, recovery_file, create):
        raise click.exceptions.Exit(1)


def _invite_by_link(
    cli: CliContext, handle: str, via: str, names: tuple[str, ...], seconds: int, *, yes: bool, qr: bool
) -> None:
    host = parse_origin(via)
    rooms = cli.run_with_client(lambda client: open_own_rooms(client, names))
    for line in describe_link(handle, host, rooms):
        print_note(sanitize(line))
    if not (yes or (sys.stdin.isatty() and click.confirm("Create the link?", err=True))):
        raise InvalidInputError("nobody was invited: confirm on a terminal, or pass --yes")

    async def create(client: Client) -> tuple[str, list[str]]:
        return await create_link(client, handle, host, [await client.room(room.id) for room in rooms], seconds)

    link, problems = cli.run_with_client(create)
    cli.print_result({"link": link, "seconds": seconds}, link)
    if not cli.json and (qr or sys.stdout.isatty()):
        print_qr(link)
    print_note(f"send this link privately: whoever opens it first becomes {handle}")
    if problems:
        raise ConstraintError("; ".join(problems))


async def _add_after_join(client: Client, token: InviteToken, rooms: list[Room]) -> bool:
    """Add whoever uses the invite to `rooms`, and return whether all additions succeeded."""
    close_stdout()
    later = with_global_options("unibus room add ROOM HANDLE")
    print_note(f"waiting for the join; if you stop this, the invite stays valid and you can use {later} later")
    user = await client.admin.wait_for_join(token)
    succeeded = True
    for room in rooms:
        try:
            await room.add(user.id)
            print_note(f"added {user.handle} to {sanitize(room.name)}")
            note_hosts(room)
        except UnibusError as error:
            print_note(sanitize(f"cannot add {user.handle} to {room.name}: {error.message}"))
            succeeded = False
    return succeeded


def close_stdout() -> None:
    """Close standard output before waiting for a join, because the next command in a pipe may wait for end of file."""
    sys.stdout.flush()
    with Path(os.devnull).open("wb") as null:
        os.dup2(null.fileno(), sys.stdout.fileno())


def print_invite(token: InviteToken, *, qr: bool) -> None:
    """Print the command that redeems `token`."""
    decoded = read_token(token.text)
    print_line(f"unibus {'device link' if decoded.user else 'join'} {token.text}")
    if qr and len(token.text) > _MAX_QR_BYTES:
        print_note("the token is too long for a QR code: send it as text")
    elif qr:
        print_qr(token.text)
    if all(map(is_local, parse_urls(decoded.url))) and not _is_piped():
        scheme = decoded.url.partition(":")[0]
        print_note(
            f"the invite points to {decoded.url}, which works only on this machine: use --public-url {scheme}://HOST:PORT"
        )


def _is_piped() -> bool:
    """Return whether standard output is a pipe. The reader is usually a local `join`, which reports a wrong address."""
    return stat.S_ISFIFO(os.fstat(sys.stdout.fileno()).st_mode)


@click.command("invites")
@pass_cli
def invites(cli: CliContext) -> None:
    """List all invites for new users, and their states.

    Only the machine that hosts a link knows whether someone has opened the link. Elsewhere, its state is unknown.
    """
    values = []
    rows = []
    for entry in cli.run_with_client(lambda client: client.admin.invites()):
        state, expires_at = find_invite_status(cli.profile, entry)
        user = entry.handle if state == "used" else None
        labels = {
            "used": f"used by {user}",
            "open": f"until {expires_at:%Y-%m-%d %H:%M} utc",
            "unknown": f"unknown: a link for {entry.handle} at {entry.host}",
        }
        fields = {"expires": expires_at.isoformat(), "used_by": user, "role": entry.role, "by": entry.inviter}
        values.append({"invite": entry.id, "state": state, **fields, "host": entry.host})
        rows.append([labels.get(state, state), entry.role, entry.inviter, entry.id])
    cli.print_table(values, ["state", "role", "by", "invite"], rows)


@click.command("withdraw")
@click.argument("invite", type=SECRET)
@pass_cli
def withdraw(cli: CliContext, invite: str) -> None:
    """Withdraw an unused invite.

    INVITE is the invite's public key, as listed by `unibus user invites`.
    """

    async def withdraw_invite(client: Client) -> None:
        entry = next((entry for entry in await client.admin.invites() if entry.id == invite), None)
        if entry is None or not cancel_open_link(cli.profile, entry):
            await client.admin.withdraw_invite(invite)

    cli.run_with_client(withdraw_invite)
    cli.print_result({"withdrawn": invite}, "invite withdrawn")
