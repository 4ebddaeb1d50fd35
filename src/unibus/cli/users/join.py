"""`unibus join`: come onto a bus by an invite, with keys made here."""

import sys

import click

from unibus.cli.context import Shared, deadline_for, pass_shared, run
from unibus.cli.output import examples


@click.command("join", short_help="join a bus by an invite", epilog=examples("unibus join unibus1.… --handle cyd"))
@click.argument("token")
@click.option("--handle", help="your name on the bus, unless the invite fixes it")
@click.option("--at", "url", metavar="URL", help="the daemon's address, if you cannot reach the one in the invite")
@pass_shared
def command(shared: Shared, token: str, handle: str | None, url: str | None) -> None:
    """Join a bus by the TOKEN of an invite, or - to read it from standard input. Makes an identity if you have none."""
    from unibus.client.identities.identity_file import new_identity
    from unibus.client.identities.join import join_bus
    from unibus.crypto.invites import read_token

    said = sys.stdin.buffer.read(4096).decode(errors="replace") if token == "-" else token  # noqa: S105 - no secret
    invite = read_token(said.removeprefix("unibus join "))  # the whole line that `user invite` printed will do, too
    identity = shared.identity() if shared.identity_path.exists() else new_identity(shared.identity_path)
    address = url or invite.url
    deadline = deadline_for(address)
    joining = join_bus(invite, identity, handle, url=url, state=shared.state_path, timeout=deadline, tls=shared.tls)
    joined = run(joining)
    shared.tell(
        {"bus": invite.bus, "user": identity.user, "handle": joined, "url": address},
        f"you are {joined} on bus {invite.bus}",
        f"  identity  {shared.identity_path}",
        f"  next      {shared.next_command(address, 'room list')}",
    )
