"""`unibus identity`: create and inspect this device's identity."""

import os

import click

from unibus.cli.context import CliContext, pass_cli, run
from unibus.cli.output import examples
from unibus.errors import KeyStoreError
lazy from unibus.client._config.identity_file import new_identity
lazy from unibus.model.subjects import inbox_prefix


@click.group("identity")
def command() -> None:
    """Manage your identity."""


@command.command("new")
@pass_cli
def new(cli: CliContext) -> None:
    """Create an identity.

    Only you can read the file. An existing identity is never overwritten.
    """
    identity = new_identity(cli.identity_path)
    cli.print_result(
        {"device": identity.device.nkey, "path": str(cli.identity_path)},
        f"created {identity.device}",
        f"  in {cli.identity_path}",
    )


@command.command("show")
@click.option("--card", "field", flag_value="card", help="Print your card: the public keys an admin needs to add you.")
@click.option("--seed", "field", flag_value="seed", help="Print your secret seed. Anyone who has it can act as you.")
@pass_cli
def show(cli: CliContext, field: str | None) -> None:
    """Show this device's public key, card or seed."""
    if not (cli.profile.bus or os.path.lexists(cli.identity_path)):
        raise KeyStoreError(f"there is no identity at {cli.identity_path}: create one with unibus identity new")
    identity = cli.load_identity()
    if field == "card":
        cli.print_result({"card": identity.card()}, identity.card())
    elif field == "seed":
        cli.print_result({"seed": identity.seed}, identity.seed)
    else:
        bus_id = cli.profile.pinned_bus()
        cli.print_result(
            {"device": identity.device.nkey, "path": str(cli.identity_path), "bus": bus_id},
            f"key   {identity.device}",
            f"file  {cli.identity_path}",
            f"bus   {bus_id or 'none yet'}",
        )


@command.command(
    "nats-seed",
    epilog=examples("unibus identity nats-seed", "unibus identity nats-seed --token"),
)
@click.option("--token", is_flag=True, help="Print the auth token instead of the seed.")
@pass_cli
def nats_seed(cli: CliContext, *, token: bool) -> None:
    """Print credentials for a standard NATS client.

    By default, prints the secret seed of your NATS login key for this bus. The client also needs the token and the
    inbox prefix _INBOX_<your user id>; --json prints all three. The login key cannot decrypt or sign messages, or
    change membership. This command connects to the bus, to look up your user.
    """

    async def fetch_ids() -> tuple[str, str]:
        async with cli.connect() as client:
            return client.id, client.user_id

    login = cli.load_identity().nats_login(*run(fetch_ids()))
    cli.print_result(
        {
            "seed": login.seed,
            "nkey": login.key.public,
            "token": login.token(),
            "user": login.user,
            "inbox_prefix": inbox_prefix(login.user),
        },
        login.token() if token else login.seed,
    )


@command.command("fingerprint", epilog=examples("unibus identity fingerprint", "unibus identity fingerprint bob"))
@click.argument("handle", required=False)
@pass_cli
def fingerprint(cli: CliContext, handle: str | None) -> None:
    """Show your fingerprint and devices, or another user's.

    Compare fingerprints over another channel, such as a phone call. If they match, nobody has substituted the keys. A
    fingerprint is the same on all of a user's devices, and never changes. So also check that the user owns every device
    listed, because each device can read the user's messages.
    """

    async def fetch_keys() -> tuple[str, str, list[str]]:
        async with cli.connect() as client:  # an identity file does not say which user it belongs to
            entry = client.find_user(handle or client.user_id)
            devices = await client.devices.list(entry.id)
            return entry.id, entry.fingerprint, [device.name for device in devices if not device.revoked_at]

    user, digits, devices = run(fetch_keys())
    groups = digits.split()
    lines = (" ".join(groups[start : start + 4]) for start in range(0, len(groups), 4))
    cli.print_result(
        {"user": user, "fingerprint": digits, "devices": devices},
        *lines,
        "",
        f"devices: {', '.join(devices)}",
        "each device can read this user's messages, so check that the user owns them all",
    )
