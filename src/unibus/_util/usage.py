"""Usage errors and `--version`, for the CLI and the daemon."""

import os
import re
from collections.abc import Callable, Container, Sequence
from functools import partial

import click
from click.core import ParameterSource

from unibus._util.version import full_version
from unibus.errors._redaction import describe_misplaced, find_secret, redact

_RANDOM_WORD = r"[A-Za-z0-9+=_-]{22,}"
_CODE_GROUP_LENGTH = 5
_MIN_CODE_GROUPS = 7


def version_option[F: Callable[..., object]](program: str) -> Callable[[F], F]:
    """Like `click.version_option`, but compute the build id only if it is asked for."""

    def show(context: click.Context, _param: click.Parameter, value: bool) -> None:  # noqa: FBT001 - click's callback
        if value and not context.resilient_parsing:
            click.echo(f"{program}, version {full_version()}")
            context.exit()

    text = "Show the version and exit."
    return click.option("--version", is_flag=True, is_eager=True, expose_value=False, callback=show, help=text)


class MayHoldSecret(click.types.StringParamType):
    """The type of a parameter that `refuse_secrets` does not check."""


class NameList(click.Argument):
    """An argument with several names, which together can resemble a recovery code: web01 web02 … web08.

    Before the command shows or sends a name, it must call `require_known` if `resembles_secret` is true.
    """


def resembles_secret(names: Sequence[str]) -> bool:
    """Return whether separate arguments could be the parts of a secret."""
    text = " ".join(names)
    # The pattern for lower case needs all eight groups intact. But one may be mistyped, or be taken for the room.
    if sum(len(name) == _CODE_GROUP_LENGTH for name in names) >= _MIN_CODE_GROUPS and find_secret(text.upper()):
        return True
    return find_secret(text) is not None


def require_known(names: Sequence[str], known: Container[str], noun: str) -> None:
    """Raise `click.UsageError`, without repeating any name, unless all `names` are `known`."""
    for number, name in enumerate(names, 1):
        if name not in known:
            raise click.UsageError(
                f"name {number} of {len(names)} is not a known {noun}; the names are not shown, because together "
                "they resemble a recovery code"
            )


def refuse_secrets(command: click.Command, allowed: Container[str] = ()) -> None:
    """Make each parameter of `command` refuse a value that contains a secret.

    A parameter is exempt if its type is `MayHoldSecret`, or if its name is `allowed`.

    Hiding secrets in errors is not enough: a command could succeed, and show the secret as a file's or room's name.
    """
    for param in command.params:
        if not (isinstance(param.type, MayHoldSecret) or param.name in allowed):
            param.callback = partial(_check_value, param.callback)


def _check_value(
    callback: Callable[..., object] | None, context: click.Context, param: click.Parameter, value: object
) -> object:
    if value and (kind := _find_secret_in(param, value)):
        name = param.get_error_hint(context).partition(" ")[0].strip("'[].")
        if context.get_parameter_source(param.name or "") is ParameterSource.ENVIRONMENT:
            name = str(param.envvar)
        is_path = isinstance(param.type, click.Path)
        raise click.UsageError(describe_misplaced(f"the value of {name}", kind, is_path=is_path))
    return value if callback is None else callback(context, param, value)


def _find_secret_in(param: click.Parameter, value: object) -> str | None:
    if isinstance(value, tuple) and (param.multiple or isinstance(param, NameList)):
        return next(filter(None, (_find_secret_in(param, item) for item in map(str, value))), None)
    text = " ".join(map(str, value)) if isinstance(value, tuple) else str(value)
    if os.path.lexists(text):  # a file's name can resemble a recovery code
        return None
    if kind := find_secret(text):
        return kind
    # The cluster secret has no form of its own, and a stored bootstrap token may have none either.
    is_secret_file = param.name in {"cluster_pass_file", "token_file"}
    if is_secret_file and re.fullmatch(_RANDOM_WORD, text):
        return "a secret"
    return None


def format_usage_error(error: click.ClickException) -> str:
    """Format a click error like other errors: one line, starting in lower case, with a pointer to `--help`."""
    text = redact(" ".join(error.format_message().split())).removesuffix(".")
    context = error.ctx if isinstance(error, click.UsageError) else None
    hint = f"see {context.command_path} --help" if context else ""
    return text[:1].lower() + text[1:] + (f"{'' if text.endswith('?') else ':'} {hint}" if hint else "")
