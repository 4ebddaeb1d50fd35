"""`unibus init`: create a bus and become its first admin."""

import sys
from pathlib import Path

import click

from unibus.cli.context import Shared, pass_shared, run
from unibus.cli.output import as_typed, examples
from unibus.errors import KeyStoreError, reason_of


def read_token(path: Path) -> str:
    """Read the bootstrap token from a file, or from standard input if `path` is `-`.

    Raises:
        KeyStoreError: The file is unreadable or empty.
    """
    try:
        token = (sys.stdin.read(1024) if str(path) == "-" else path.read_text()[:1024]).strip()
    except (OSError, UnicodeDecodeError) as error:
        why = reason_of(error) if isinstance(error, OSError) else "not a text file"
        raise KeyStoreError(
            f"cannot read the bootstrap token {path}: {why}. point --token-file at the token in the daemon's data "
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
@pass_shared
def command(cli: Shared, handle: str, token_file: Path) -> None:
    """Create a bus and become its first admin, with the user name HANDLE.

    Creates an identity if you have none.
    """
    from unibus.client.identities.bootstrap import create_bus
    from unibus.client.identities.identity_file import new_identity
    from unibus.model.names import check_handle

    check_handle(handle)
    token = read_token(token_file)
    identity = cli.identity() if cli.identity_path.exists() else new_identity(cli.identity_path)
    founding = create_bus(cli.url, identity, token, handle, state=cli.state_path, timeout=cli.deadline, tls=cli.tls)
    bus = run(founding)
    cli.tell(
        {"bus": bus, "user": identity.user, "handle": handle, "identity": str(cli.identity_path)},
        f"you are {handle}, the first admin of bus {bus}",
        f"  identity  {cli.identity_path}",
        as_typed("  next      unibus user add HANDLE CARD"),
        as_typed("            unibus room create NAME"),
    )
