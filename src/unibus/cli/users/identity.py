"""`unibus identity`: create and inspect the user's identity."""

import click

from unibus.cli.context import Shared, pass_shared, run
from unibus.cli.output import examples
from unibus.cli.users.identity_transfer import export, fingerprint, import_


@click.group("identity")
def command() -> None:
    """Manage your identity."""


@command.command("new")
@pass_shared
def new(cli: Shared) -> None:
    """Create an identity.

    Only you can read the file. An existing identity is never overwritten.
    """
    from unibus.client.identities.identity_file import new_identity

    identity = new_identity(cli.identity_path)
    cli.tell(
        {"user": identity.user, "path": str(cli.identity_path)},
        f"created {identity.user}",
        f"  in {cli.identity_path}: back this file up, it cannot be recovered",
    )


@command.command("show")
@click.option("--card", "field", flag_value="card", help="Print your card: the public keys an admin needs to add you.")
@click.option("--seed", "field", flag_value="seed", help="Print your secret seed. Anyone who has it can act as you.")
@pass_shared
def show(cli: Shared, field: str | None) -> None:
    """Show your public key, card or seed."""
    from unibus.client._state.trust_store import TrustStore

    identity = cli.identity()
    if field == "card":
        cli.tell({"card": identity.card()}, identity.card())
    elif field == "seed":
        cli.tell({"seed": identity.seed}, identity.seed)
    else:
        bus = TrustStore(cli.state_path).bus
        cli.tell(
            {"user": identity.user, "path": str(cli.identity_path), "bus": bus},
            f"user  {identity.user}",
            f"file  {cli.identity_path}",
            f"bus   {bus or 'none yet'}",
        )


@command.command(
    "nats-seed",
    epilog=examples("unibus identity nats-seed", "unibus identity nats-seed --token"),
)
@click.option("--token", is_flag=True, help="Print the auth token instead of the seed.")
@pass_shared
def nats_seed(cli: Shared, token: bool) -> None:
    """Print credentials for a standard NATS client.

    By default, prints the secret seed of your NATS login key for this bus. The client also needs the token and the
    inbox prefix _INBOX_<your public key>; --json prints all three. The login key cannot decrypt or sign messages, or
    change membership.
    """
    from unibus.client._state.trust_store import TrustStore
    from unibus.model.subjects import inbox_prefix

    async def fetch_bus_id() -> str:
        async with cli.bus() as bus:
            return bus.id

    login = cli.identity().nats_login(TrustStore(cli.state_path).bus or run(fetch_bus_id()))
    cli.tell(
        {
            "seed": login.seed,
            "nkey": login.key.public,
            "token": login.token(),
            "user": login.user,
            "inbox_prefix": inbox_prefix(login.user),
        },
        login.token() if token else login.seed,
    )


for part in (export, import_, fingerprint):
    command.add_command(part)
