"""`unibus join`: join a bus with an invite and locally generated keys."""

import sys

import click

from unibus.cli.context import CliContext, pass_cli, run, timeout_for
from unibus.cli.output import examples


@click.command("join", epilog=examples("unibus join unibus1.… --handle cyd"))
@click.argument("token")
@click.option("--handle", help="Your user name on the bus, unless the invite sets one.")
@click.option("--at", "url", metavar="URL", help="Use this daemon address instead of the one in the invite.")
@pass_cli
def command(cli: CliContext, token: str, handle: str | None, url: str | None) -> None:
    """Join a bus with an invite.

    TOKEN can be - to read it from standard input. Creates an identity if you have none.
    """
    from unibus.client.identities.identity_file import new_identity
    from unibus.client.identities.join import join_bus
    from unibus.crypto.invites import read_token

    text = sys.stdin.buffer.read(4096).decode(errors="replace") if token == "-" else token  # noqa: S105 - no secret
    invite = read_token(text.removeprefix("unibus join "))  # also accept the whole line that `user invite` prints
    identity = cli.load_identity() if cli.identity_path.exists() else new_identity(cli.identity_path)
    address = url or invite.url
    timeout = timeout_for(address)
    request = join_bus(invite, identity, handle, url=url, state=cli.state_path, timeout=timeout, tls=cli.tls)
    assigned_handle = run(request)
    cli.print_result(
        {"bus": invite.bus, "user": identity.user, "handle": assigned_handle, "url": address},
        f"you are {assigned_handle} on bus {invite.bus}",
        f"  identity  {cli.identity_path}",
        f"  next      {cli.format_command(address, 'room list')}",
    )
