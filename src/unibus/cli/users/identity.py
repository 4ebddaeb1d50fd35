"""`unibus identity`: create and inspect the user's identity."""

import click

from unibus.cli.context import CliContext, pass_cli, run
from unibus.cli.output import examples
from unibus.cli.users.identity_transfer import export, fingerprint, import_


@click.group("identity")
def command() -> None:
    """Manage your identity."""


@command.command("new")
@pass_cli
def new(cli: CliContext) -> None:
    """Create an identity.

    Only you can read the file. An existing identity is never overwritten.
    """
    from unibus import new_identity

    identity = new_identity(cli.identity_path)
    cli.print_result(
        {"user": identity.user, "path": str(cli.identity_path)},
        f"created {identity.user}",
        f"  in {cli.identity_path}: back this file up, it cannot be recovered",
    )


@command.command("show")
@click.option("--card", "field", flag_value="card", help="Print your card: the public keys an admin needs to add you.")
@click.option("--seed", "field", flag_value="seed", help="Print your secret seed. Anyone who has it can act as you.")
@pass_cli
def show(cli: CliContext, field: str | None) -> None:
    """Show your public key, card or seed."""
    identity = cli.load_identity()
    if field == "card":
        cli.print_result({"card": identity.card()}, identity.card())
    elif field == "seed":
        cli.print_result({"seed": identity.seed}, identity.seed)
    else:
        bus_id = cli.profile.pinned_bus()
        cli.print_result(
            {"user": identity.user, "path": str(cli.identity_path), "bus": bus_id},
            f"user  {identity.user}",
            f"file  {cli.identity_path}",
            f"bus   {bus_id or 'none yet'}",
        )


@command.command(
    "nats-seed",
    epilog=examples("unibus identity nats-seed", "unibus identity nats-seed --token"),
)
@click.option("--token", is_flag=True, help="Print the auth token instead of the seed.")
@pass_cli
def nats_seed(cli: CliContext, token: bool) -> None:
    """Print credentials for a standard NATS client.

    By default, prints the secret seed of your NATS login key for this bus. The client also needs the token and the
    inbox prefix _INBOX_<your public key>; --json prints all three. The login key cannot decrypt or sign messages, or
    change membership.
    """
    from unibus.formats import inbox_prefix

    async def fetch_bus_id() -> str:
        async with cli.connect() as client:
            return client.id

    login = cli.load_identity().nats_login(cli.profile.pinned_bus() or run(fetch_bus_id()))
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


for subcommand in (export, import_, fingerprint):
    command.add_command(subcommand)
