"""`unibus identity`: make, show and carry the identity that everything else acts as."""

import click

from unibus.cli.context import Shared, pass_shared, run
from unibus.cli.output import examples
from unibus.cli.users.identity_transfer import export, fingerprint, import_


@click.group("identity", short_help="make, show, move or compare your identity")
def command() -> None:
    """Make, show, move or compare your identity."""


@command.command("new", short_help="make an identity")
@pass_shared
def new(shared: Shared) -> None:
    """Make an identity in a file that only you can read. An existing identity is never overwritten."""
    from unibus.client.identities.identity_file import new_identity

    identity = new_identity(shared.identity_path)
    shared.tell(
        {"user": identity.user, "path": str(shared.identity_path)},
        f"made {identity.user}",
        f"  in {shared.identity_path}, which is all there is of it: keep a copy in a safe place",
    )


@command.command("show", short_help="your public key, or your card for an admin")
@click.option("--card", "what", flag_value="card", help="the card to give to an admin; holds no secret")
@click.option("--seed", "what", flag_value="seed", help="the secret seed: whoever has it is you")
@pass_shared
def show(shared: Shared, what: str | None) -> None:
    """Show your identity: its public key, or with --card the card that an admin admits you by."""
    from unibus.client._state.trust_store import TrustStore

    identity = shared.identity()
    if what == "card":
        shared.tell({"card": identity.card()}, identity.card())
    elif what == "seed":
        shared.tell({"seed": identity.seed}, identity.seed)
    else:
        bus = TrustStore(shared.state_path).bus
        shared.tell(
            {"user": identity.user, "path": str(shared.identity_path), "bus": bus},
            f"user  {identity.user}",
            f"file  {shared.identity_path}",
            f"bus   {bus or 'none yet'}",
        )


@command.command(
    "nats-seed",
    short_help="credentials for a stock NATS client",
    epilog=examples("unibus identity nats-seed", "unibus identity nats-seed --token"),
)
@click.option("--token", is_flag=True, help="print the auth token instead of the seed")
@pass_shared
def nats_seed(shared: Shared, token: bool) -> None:
    """Print the secret seed of your NATS login key for this bus.

    A stock NATS client needs this seed, the token, and the inbox prefix _INBOX_<your public key>. With --json, all are
    printed. The login key cannot decrypt or sign messages, or change membership.
    """
    from unibus.client._state.trust_store import TrustStore
    from unibus.model.subjects import inbox_prefix

    async def fetch_bus_id() -> str:
        async with shared.bus() as bus:
            return bus.id

    login = shared.identity().nats_login(TrustStore(shared.state_path).bus or run(fetch_bus_id()))
    shared.tell(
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
