"""Support for text arguments, which can start with a dash and come in the locale's encoding.

Scripts pass on arbitrary values, so `unibus send ops -5.2` must not fail with "no such option".
"""

import os
import re
from collections.abc import Iterable
from functools import cache

import click

from unibus._util.platforms import WINDOWS
from unibus.cli.output import print_note

_OPTION = re.compile(r"--?|-[A-Za-z]|--[A-Za-z][A-Za-z-]*(=.*)?", re.DOTALL)
_ESCAPE = "\0"  # NUL cannot occur in a real argument


class TextCommand(click.Command):
    """A command that treats only `-x` and `--name` as options, and any other argument as text."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments, hiding the leading dash of text arguments from click."""
        options = (param for param in self.params if isinstance(param, click.Option) and not param.is_flag)
        with_value = {name for option in options for name in option.opts}
        pairs = zip(["", *args], args, strict=False)
        rest = super().parse_args(ctx, [arg if previous in with_value else _escape(arg) for previous, arg in pairs])
        ctx.params = {name: _unescape(value) for name, value in ctx.params.items()}
        return rest


def encode_arguments(arguments: Iterable[str]) -> bytes:
    """Join text arguments with spaces into a payload, converted to UTF-8 if possible."""
    return to_utf8(os.fsencode(" ".join(arguments)))


def to_utf8(data: bytes) -> bytes:
    """Convert text from the locale's encoding to UTF-8, unless it is already UTF-8.

    Data that is valid in neither encoding is returned unchanged, and a note is printed.
    """
    try:
        data.decode()
    except UnicodeDecodeError:
        try:
            return os.fsdecode(data).encode()
        except UnicodeError:
            _note_binary()  # refusing the data could lose an alert
    return data


@cache
def _note_binary() -> None:
    advice = "convert it to UTF-8, or run chcp 65001 first" if WINDOWS else "set LANG to a locale with its encoding"
    print_note(f"this is not UTF-8, so readers will get bytes: if it is text, {advice}")


def _escape(argument: str) -> str:
    is_text = argument.startswith("-") and _OPTION.fullmatch(argument) is None
    return _ESCAPE + argument if is_text else argument


def _unescape(value: object) -> object:
    if isinstance(value, tuple):
        return tuple(map(_unescape, value))
    return value.removeprefix(_ESCAPE) if isinstance(value, str) else value
