"""`unibus identity export|import|fingerprint`."""

import os
import stat
import sys
from pathlib import Path

import click

from unibus.cli.context import Shared, pass_shared, run
from unibus.cli.output import examples
from unibus.errors import InvalidInputError, KeyStoreError, reason_of
from unibus.files import shell_quote

_passphrase_file = click.option(
    "--passphrase-file",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Read the passphrase from the first line of this file instead of prompting.",
)


@click.command("export", epilog=examples("unibus identity export alice.pem"))
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
@_passphrase_file
@pass_shared
def export(cli: Shared, file: Path, passphrase_file: Path | None) -> None:
    """Export your identity, protected by a passphrase.

    FILE is written as encrypted PKCS#8, which openssl can read.
    """
    from unibus.client.identities.identity_export import export_identity

    identity = cli.identity()
    if file.exists():
        raise KeyStoreError(f"{file} already exists: choose another file name")
    export_identity(identity, file, _passphrase(passphrase_file, twice=True))
    cli.tell(
        {"user": identity.user, "exported": str(file)},
        f"wrote {identity.user}",
        f"  to {file}: anyone with this file and the passphrase can act as you",
    )


@click.command(
    "import",
    epilog=examples("unibus --identity alice.nk identity import alice.pem"),
)
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
@_passphrase_file
@pass_shared
def import_(cli: Shared, file: Path, passphrase_file: Path | None) -> None:
    """Import an exported identity.

    An existing identity is never overwritten.
    """
    from unibus.client.identities.identity_export import import_identity, read_export

    if cli.identity_path.exists():
        raise KeyStoreError(f"{cli.identity_path} already exists: choose another path with --identity")
    content = read_export(file)
    identity = import_identity(content, cli.identity_path, _passphrase(passphrase_file, twice=False))
    cli.tell(
        {"user": identity.user, "path": str(cli.identity_path)},
        f"you are {identity.user}",
        f"  in {cli.identity_path}",
    )


@click.command(
    "fingerprint",
    epilog=examples("unibus identity fingerprint", "unibus identity fingerprint bob"),
)
@click.argument("handle", required=False)
@pass_shared
def fingerprint(cli: Shared, handle: str | None) -> None:
    """Show your fingerprint, or another user's.

    Compare fingerprints over another channel, such as a phone call. If they match, nobody has substituted the keys.
    """
    from unibus.crypto.fingerprint import fingerprint as compute_fingerprint

    async def of_user(handle: str) -> tuple[str, bytes]:
        async with cli.bus() as bus:
            found = bus.find_user(handle)
            return found.user, found.sealing

    if handle is None:
        identity = cli.identity()
        user, sealing = identity.user, identity.sealing.public
    else:
        user, sealing = run(of_user(handle))
    groups = compute_fingerprint(user, sealing)
    lines = (" ".join(groups[at : at + 4]) for at in range(0, len(groups), 4))
    cli.tell({"user": user, "fingerprint": " ".join(groups)}, *lines)


def _passphrase(file: Path | None, *, twice: bool) -> bytes:
    from unibus.crypto.pkcs8 import passphrase_bytes

    if file is not None:
        return passphrase_bytes(_first_line(file))
    if not sys.stdin.isatty():
        raise InvalidInputError("cannot prompt for the passphrase without a terminal: use --passphrase-file")
    asked: str = click.prompt(
        "passphrase", hide_input=True, confirmation_prompt="repeat passphrase" if twice else False, err=True
    )
    return passphrase_bytes(asked)


def _first_line(path: Path) -> str:
    try:
        with path.open("rb") as file:
            mode = os.fstat(file.fileno()).st_mode
            line = file.readline(4096)
    except OSError as error:
        raise KeyStoreError(f"cannot read the passphrase in {path}: {reason_of(error)}") from error
    if stat.S_ISREG(mode) and mode & 0o077:
        raise KeyStoreError(f"passphrase file {path} is accessible to other users: run chmod 600 {shell_quote(path)}")
    return line.rstrip(b"\r\n").decode(errors="surrogateescape")
