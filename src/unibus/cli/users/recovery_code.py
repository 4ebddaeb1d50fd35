"""Reads the recovery code for commands that need it. The code is never an argument, which other processes could see."""

import sys
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import click

from unibus._errors import RecoveryCodeRequiredError, describe_os_error
from unibus._util.decoding import decode_text
from unibus.cli.context import CliContext
from unibus.cli.output import print_note
from unibus.cli.prompts import ask
from unibus.errors import InvalidInputError, KeyStoreError
lazy from unibus import Client
lazy from unibus._util.permissions import read_secret
lazy from unibus.crypto.recovery import read_recovery_code

STDIN = Path("-")

recovery_file_option = click.option(
    "--recovery-file",
    type=click.Path(path_type=Path, dir_okay=False, allow_dash=True),
    help="If your recovery code is needed, read it from this file instead of asking. Use - for standard input.",
)


def read_code(path: Path) -> str:
    """Return the recovery code from a private file, or ask for the code if `path` is `STDIN`. The format is checked.

    Raises:
        InvalidInputError: The code is mistyped.
        KeyStoreError: The file is unreadable, or others can read it.
    """
    if path == STDIN:
        return ask("Recovery code", _check_format, secret=True)
    try:
        return _check_format(decode_text(read_secret(path, "the recovery code file")))
    except OSError as error:
        raise KeyStoreError(f"cannot read the recovery code file {path}: {describe_os_error(error)}") from error
    except InvalidInputError as error:
        raise InvalidInputError(f"{path} does not contain a recovery code: correct it, or name another file") from error


def require_code(path: Path | None, reason: str) -> str:
    """Return the code from --recovery-file, or else print `reason` and ask for the code on the terminal.

    Raises:
        RecoveryCodeRequiredError: There is neither a file nor a terminal.
    """
    if path is None:
        if not sys.stdin.isatty():
            raise RecoveryCodeRequiredError(f"{reason}: run this on a terminal, or pass --recovery-file")
        print_note(reason)
    return read_code(path or STDIN)


def run_with_code[T](
    cli: CliContext, path: Path | None, operation: Callable[[Client, str | None], Coroutine[Any, Any, T]]
) -> T:
    """Run `operation` without a recovery code. If the operation needs the code, get the code and run it again."""
    try:
        return cli.run_with_client(lambda client: operation(client, None))
    except RecoveryCodeRequiredError as error:
        code = require_code(path, error.message)
    return cli.run_with_client(lambda client: operation(client, code))


def _check_format(code: str) -> str:
    read_recovery_code(code)
    return code.strip()
