"""Usage errors and `--version`, for the CLI and the daemon."""

from collections.abc import Callable
from typing import TypeVar

import click

from unibus._util.version import full_version

F = TypeVar("F", bound=Callable[..., object])


def version_option(program: str) -> Callable[[F], F]:
    """Like `click.version_option`, but compute the build id only if it is asked for."""

    def show(context: click.Context, _param: click.Parameter, value: bool) -> None:  # noqa: FBT001 - click's callback
        if value and not context.resilient_parsing:
            click.echo(f"{program}, version {full_version()}")
            context.exit()

    text = "Show the version and exit."
    return click.option("--version", is_flag=True, is_eager=True, expose_value=False, callback=show, help=text)


def format_usage_error(error: click.ClickException) -> str:
    """Format a click error like other errors: one line, starting in lower case, with a pointer to `--help`."""
    text = " ".join(error.format_message().split()).removesuffix(".")
    context = error.ctx if isinstance(error, click.UsageError) else None
    hint = f"see {context.command_path} --help" if context else ""
    return text[:1].lower() + text[1:] + (f"{'' if text.endswith('?') else ':'} {hint}" if hint else "")
