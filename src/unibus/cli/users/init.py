"""`unibus init`: create a bus and become its first admin."""

import sys
from pathlib import Path

import click

from unibus.cli.context import CliContext, pass_cli, run
from unibus.cli.output import examples, with_global_options
from unibus.errors import KeyStoreError, describe_os_error


def read_bootstrap_token(path: Path) -> str:
    """Read the bootstrap token from a file, or from standard input if `path` is `-`.

    Raises:
        KeyStoreError: The file is unreadable or empty.
    """
    try:
        token = (sys.stdin.read(1024) if str(path) == "-" else path.read_text()[:1024]).strip()
    except (OSError, UnicodeDecodeError) as error:
        reason = describe_os_error(error) if isinstance(error, OSError) else "not a text file"
        raise KeyStoreError(
            f"cannot read the bootstrap token {path}: {reason}. point --token-file at the token in the daemon's data "
            "directory. if the bus already has users, ask an admin for an invite"
        ) from error
    if not token:
        raise KeyStoreError(f"the bootstrap token in {path} is empty")
    return token


@click.command(
    "init",
    epilog=examples("unibus init alice", "unibus init alice --token-file /var/lib/unibus/bootstrap-token"),
)
@click.argument("handle")
@click.option(
    "--token-file",
    type=click.Path(path_type=Path, dir_okay=False, allow_dash=True),
    default=lambda: Path("local_files") / "bootstrap-token",
    show_default="local_files/bootstrap-token",
    help="Bootstrap token file from the daemon's data directory, or - for standard input.",
)
@pass_cli
def command(cli: CliContext, handle: str, token_file: Path) -> None:
    """Create a bus and become its first admin, with the user name HANDLE.

    Creates an identity if you have none.
    """
    from unibus.client.identities.bootstrap import create_bus
    from unibus.client.identities.identity_file import new_identity
    from unibus.model.names import check_handle

    check_handle(handle)
    token = read_bootstrap_token(token_file)
    identity = cli.load_identity() if cli.identity_path.exists() else new_identity(cli.identity_path)
    request = create_bus(cli.url, identity, token, handle, state=cli.state_path, timeout=cli.timeout, tls=cli.tls)
    bus_id = run(request)
    cli.print_result(
        {"bus": bus_id, "user": identity.user, "handle": handle, "identity": str(cli.identity_path)},
        f"you are {handle}, the first admin of bus {bus_id}",
        f"  identity  {cli.identity_path}",
        with_global_options("  next      unibus user add HANDLE CARD"),
        with_global_options("            unibus room create NAME"),
    )
