"""`unibus user`: manage the users of a bus."""

from pathlib import Path

import click

from unibus._errors import describe_os_error
from unibus._util.text import unwrap
from unibus.cli.context import CliContext, pass_cli
from unibus.cli.output import examples, format_time
from unibus.cli.standard_input import read_short_text
from unibus.cli.users.invite import invite, invites, role_option, withdraw
from unibus.cli.users.recovery_code import recovery_file_option, run_with_code
from unibus.cli.users.revocation import exit_if_incomplete, format_changes, format_rooms, review_fields
from unibus.errors import InvalidInputError, UnavailableError
lazy from unibus import Client, Role, User
lazy from unibus.client.setup.provisioning import ensure_user
lazy from unibus.model.directory.node_ca import ROTATION_GUIDE


@click.group("user")
def command() -> None:
    """Manage users and invites."""


def _read_card(card: str) -> str:
    """Resolve a CARD argument: a literal card, a file name, or `-` for standard input."""
    if card.count(".") == 2 and "/" not in card and len(card) > 255:
        return unwrap(card)
    try:
        return unwrap(read_short_text(card))
    except OSError as error:
        raise InvalidInputError(
            f"{card!r:.200} is neither a card nor a readable card file ({describe_os_error(error)}): "
            "ask the new user to run unibus identity show --card"
        ) from error


@command.command("add", epilog=examples("unibus user add bob bob.card"))
@click.argument("handle")
@click.argument("card", type=click.UNPROCESSED)
@role_option
@recovery_file_option
@click.option(
    "--exist-ok",
    is_flag=True,
    help="Succeed if HANDLE already has this role and this key, and no other device or recovery code.",
)
@pass_cli
def add(cli: CliContext, handle: str, card: str, role: Role, recovery_file: Path | None, *, exist_ok: bool) -> None:
    """Add a user to the bus.

    CARD is the user's output of `unibus identity show --card`, a file containing it, or - for standard input.
    """
    text = _read_card(card)

    async def add_user(client: Client, code: str | None) -> dict[str, object]:
        outcome = {}
        if exist_ok:
            outcome["changed"] = await ensure_user(client, handle, text, role, code)
        else:
            await client.admin.add_user(handle, text, role, recovery_code=code)
        return {"handle": handle, "user": client.find_user(handle).id, "role": role, "bus": client.id, **outcome}

    info = run_with_code(cli, recovery_file, add_user)
    cli.print_result(
        info,
        f"added {handle} to the bus as {role}" if info.get("changed", True) else f"{handle} already exists as {role}",
        f"  user  {info['user']}",
        f"  bus   {info['bus']}, for {handle} to compare on first contact",
    )


@command.command("list")
@pass_cli
def list_users(cli: CliContext) -> None:
    """List all users.

    After `unibus user lock`, a user's key counts as exposed until the user returns with their recovery code or a kept
    device. Meanwhile, only the node keeps a thief from reading what is sent to the user's rooms.

    A hosted user's keys are on a web host, which can read their rooms.
    """

    async def fetch_users(client: Client) -> list[tuple[User, bool]]:
        return [(user, client.devices.is_locked(user.id)) for user in await client.users()]

    values = []
    rows = []
    for user, exposed in cli.run_with_client(fetch_users):
        value = {"handle": user.handle, "role": user.role, "user": user.id, "exposed": exposed, "host": user.host}
        values.append(value | {"hosts": user.hosts})
        remark = ""
        if user.host:
            remark = f"hosted by {' and '.join(user.hosts)}"
        elif exposed:
            remark = "locked, key exposed"
        rows.append([user.handle, user.role, user.id, remark])
    cli.print_table(values, ["handle", "role", "user", ""], rows)


@command.command("connections")
@pass_cli
def list_connections(cli: CliContext) -> None:
    """List who is connected. Requires an admin.

    Each line is a NATS connection, which a client opens to send or receive messages. Browsers and HTTP senders use the
    connections of their web interface or gateway.

    If a node of a cluster does not answer, the command lists the other nodes' connections, names that node, and fails.
    """
    report = cli.run_with_client(lambda client: client.admin.connections())
    values = []
    rows = []
    for connection in report.connections:
        started_at = connection.started_at
        values.append(
            {
                "handle": connection.handle,
                "user": connection.user_id,
                "device_name": connection.device,
                "device": connection.device_id,
                "node": connection.node,
                "address": connection.address,
                "started_at": started_at.isoformat(),
            }
        )
        names = [connection.handle or "(unknown)", connection.device or "(unknown)"]
        rows.append([*names, connection.node, connection.address, format_time(started_at.timestamp())])
    cli.print_table(values, ["user", "device", "node", "address", "since"], rows)
    if report.unanswered:
        raise UnavailableError(
            f"the list is incomplete, because node {' and node '.join(report.unanswered)} did not answer: "
            "start or upgrade the node (see `unibus health`)"
        )


@command.command("revoke")
@click.argument("handle")
@recovery_file_option
@pass_cli
def revoke(cli: CliContext, handle: str, recovery_file: Path | None) -> None:
    """Permanently revoke a user, and rotate their room keys.

    The user is disconnected immediately, and the handle can never be used again. Only rooms that you can write to are
    rotated. Once a user is revoked, anyone can run this command to rotate the keys of their own rooms.
    """
    result = run_with_code(
        cli, recovery_file, lambda client, code: client.admin.revoke_user(handle, recovery_code=code)
    )
    rotation = f"any backup that {result.handle} took has the node's key: rotate that key, as in {ROTATION_GUIDE}"
    cli.print_result(
        {"revoked": result.handle, "may_have_node_key": result.may_have_node_key, **review_fields(result)},
        f"revoked {result.handle}; their rooms that you are not in rotate their keys before the next message",
        f"ask the owners of those rooms to run `unibus user revoke {result.handle}` now, and to check their members",
        *([rotation] if result.may_have_node_key else []),
        *format_rooms(result),
        *format_changes(result),
    )
    exit_if_incomplete(result, f"unibus user revoke {result.handle}")


@command.command("lock", epilog=examples("unibus user lock bob", "unibus user lock bob --keep desktop"))
@click.argument("handle")
@click.option("--keep", multiple=True, metavar="NAME", help="Do not revoke this device. Repeatable.")
@recovery_file_option
@pass_cli
def lock(cli: CliContext, handle: str, keep: tuple[str, ...], recovery_file: Path | None) -> None:
    """Permanently revoke another user's devices (admins only).

    The user keeps their handle and rooms, and returns with their recovery code or a kept device. Nobody else can
    replace the user's key. Until the user returns, only the node keeps a thief from reading their rooms.
    """
    locked = run_with_code(
        cli, recovery_file, lambda client, code: client.devices.lock(handle, keep=keep, recovery_code=code)
    )
    names = [device.name for device in locked]
    step = f"connects from {' or '.join(keep)}" if keep else "runs `unibus recovery use`"
    outcome = f"revoked {', '.join(names)}; their key is exposed until {handle} {step}"
    cli.print_result(
        {"locked": handle, "revoked": names}, f"locked {handle}: {outcome if names else 'no device was left to revoke'}"
    )


@command.command("show")
@click.argument("handle")
@pass_cli
def show(cli: CliContext, handle: str) -> None:
    """Show a user's role and public key."""

    async def fetch_user(client: Client) -> User:
        return client.find_user(handle)

    user = cli.run_with_client(fetch_user)
    info: dict[str, object] = {"handle": user.handle, "role": user.role, "user": user.id}
    lines = [f"{key:6}  {value}" for key, value in info.items()]
    if user.hosts:
        info |= {"host": user.host, "hosts": user.hosts}
        lines += [f"host    {host}" for host in user.hosts]
    cli.print_result(info, *lines)


@command.command("role", epilog=examples("unibus user role bob admin"))
@click.argument("handle")
@click.argument("role", type=click.Choice(["admin", "member"]))
@recovery_file_option
@pass_cli
def role(cli: CliContext, handle: str, role: Role, recovery_file: Path | None) -> None:
    """Change a user's role.

    Admins can add and revoke users. The `backup` role is given only by `user invite` and `user add`, and never changes.
    """
    run_with_code(cli, recovery_file, lambda client, code: client.admin.set_role(handle, role, recovery_code=code))
    cli.print_result({"handle": handle, "role": role}, f"{handle} is now {role}")


for subcommand in (invite, invites, withdraw):
    command.add_command(subcommand)
