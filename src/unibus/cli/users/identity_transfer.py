"""`unibus identity export|import|fingerprint`."""

import sys
from pathlib import Path

import click

from unibus._util.permissions import read_secret
from unibus.cli.context import CliContext, pass_cli, run
from unibus.cli.output import examples
from unibus.errors import InvalidInputError, KeyStoreError, describe_os_error

_MAX_EXPORT_BYTES = 16_384
_passphrase_file_option = click.option(
    "--passphrase-file",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Read the passphrase from the first line of this file instead of prompting.",
)


@click.command("export", epilog=examples("unibus identity export alice.pem"))
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
@_passphrase_file_option
@pass_cli
def export(cli: CliContext, file: Path, passphrase_file: Path | None) -> None:
    """Export your identity, protected by a passphrase.

    FILE is written as encrypted PKCS#8, which openssl can read.
    """
    from unibus import export_identity

    identity = cli.load_identity()
    if file.exists():
        raise KeyStoreError(f"{file} already exists: choose another file name")
    export_identity(identity, file, _read_passphrase(passphrase_file, confirm=True))
    cli.print_result(
        {"user": identity.user, "exported": str(file)},
        f"wrote {identity.user}",
        f"  to {file}: anyone with this file and the passphrase can act as you",
    )


@click.command(
    "import",
    epilog=examples("unibus --identity alice.nk identity import alice.pem"),
)
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
@_passphrase_file_option
@pass_cli
def import_(cli: CliContext, file: Path, passphrase_file: Path | None) -> None:
    """Import an exported identity.

    An existing identity is never overwritten.
    """
    from unibus import import_identity

    if cli.identity_path.exists():
        raise KeyStoreError(f"{cli.identity_path} already exists: choose another path with --identity")
    content = _read_export(file)
    identity = import_identity(content, cli.identity_path, _read_passphrase(passphrase_file, confirm=False))
    cli.print_result(
        {"user": identity.user, "path": str(cli.identity_path)},
        f"you are {identity.user}",
        f"  in {cli.identity_path}",
    )


@click.command(
    "fingerprint",
    epilog=examples("unibus identity fingerprint", "unibus identity fingerprint bob"),
)
@click.argument("handle", required=False)
@pass_cli
def fingerprint(cli: CliContext, handle: str | None) -> None:
    """Show your fingerprint, or another user's.

    Compare fingerprints over another channel, such as a phone call. If they match, nobody has substituted the keys.
    """
    from unibus import fingerprint as compute_fingerprint

    async def fetch_keys(handle: str) -> tuple[str, bytes]:
        async with cli.connect() as client:
            entry = client.find_user(handle)
            return entry.user, entry.sealing

    if handle is None:
        identity = cli.load_identity()
        user, sealing = identity.user, identity.sealing.public
    else:
        user, sealing = run(fetch_keys(handle))
    groups = compute_fingerprint(user, sealing)
    lines = (" ".join(groups[start : start + 4]) for start in range(0, len(groups), 4))
    cli.print_result({"user": user, "fingerprint": " ".join(groups)}, *lines)


def _read_export(path: Path) -> bytes:
    try:
        with path.open("rb") as file:
            return file.read(_MAX_EXPORT_BYTES)
    except OSError as error:
        raise KeyStoreError(f"cannot read {path}: {describe_os_error(error)}") from error


def _read_passphrase(file: Path | None, *, confirm: bool) -> str:
    if file is not None:
        return _read_passphrase_file(file)
    if not sys.stdin.isatty():
        raise InvalidInputError("cannot prompt for the passphrase without a terminal: use --passphrase-file")
    passphrase: str = click.prompt(
        "passphrase", hide_input=True, confirmation_prompt="repeat passphrase" if confirm else False, err=True
    )
    return passphrase


def _read_passphrase_file(path: Path) -> str:
    try:
        line = read_secret(path, "passphrase file").partition(b"\n")[0]
    except OSError as error:
        raise KeyStoreError(f"cannot read the passphrase in {path}: {describe_os_error(error)}") from error
    return line.rstrip(b"\r\n").decode(errors="surrogateescape")
