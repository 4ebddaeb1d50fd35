"""Support for text arguments, which can start with a dash and come in the locale's encoding.

Scripts pass on arbitrary values, so `unibus send ops -5.2` must not fail with "no such option".
"""

import locale
import re
from collections.abc import Iterable
from functools import cache
from itertools import pairwise, takewhile

import click

from unibus._util.decoding import decode_text, is_binary, is_utf8
from unibus._util.platforms import WINDOWS
from unibus._util.usage import MayHoldSecret
from unibus.cli.output import print_note

_OPTION = re.compile(r"--?|-[A-Za-z]|--[A-Za-z][A-Za-z-]*(=.*)?", re.DOTALL)
_ESCAPE = "\0"  # NUL cannot occur in a real argument


class TextCommand(click.Command):
    """A command that treats only `-x` and `--name` as options, and any other argument as text.

    It shows its help only if given no other argument. Otherwise `send ops shutdown -h now` would report a success.
    Likewise, it refuses an option between two words of the text, which would vanish from the text.
    """

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments, hiding the leading dash of text arguments from click."""
        options = (param for param in self.params if isinstance(param, click.Option) and not param.is_flag)
        with_value = {name for option in options for name in option.opts}
        pairs = zip(["", *args], args, strict=False)
        escaped = [arg if previous in with_value else _escape(arg) for previous, arg in pairs]
        if len(args) > 1:
            self._refuse_help(ctx, escaped)
            self._refuse_option_in_text(ctx, escaped, with_value)
        rest = super().parse_args(ctx, escaped)
        ctx.params = {name: _unescape(value) for name, value in ctx.params.items()}
        return rest

    def _refuse_help(self, ctx: click.Context, args: list[str]) -> None:
        _, _, given = self.make_parser(ctx).parse_args(list(args))
        if self.get_help_option(ctx) in given and not ctx.resilient_parsing:
            raise click.UsageError(
                "-h and --help must stand alone; if one is part of your text, put -- before the text", ctx
            )

    def _refuse_option_in_text(self, ctx: click.Context, args: list[str], with_value: set[str]) -> None:
        leading = sum(isinstance(param, click.Argument) for param in self.params) - 1  # such as the room
        positional_count = 0
        option = None
        for previous, arg in pairwise(["", *takewhile(lambda arg: arg != "--", args)]):
            if previous in with_value:
                continue
            if arg == "-" or not arg.startswith("-"):
                positional_count += 1
                if option is not None and not ctx.resilient_parsing:
                    raise click.UsageError(f"{option} is inside the text; to keep it, put -- before the text", ctx)
            elif positional_count > leading:
                option = arg.partition("=")[0]


class _LocaleText(click.types.StringParamType):
    """A value that is text and never a path. Python decodes arguments as UTF-8, whatever the locale."""

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """Decode a value that is not UTF-8 in the locale's encoding. Bytes that this lacks too stay escaped."""
        text = super().convert(value, param, ctx)
        data = text.encode(errors="surrogateescape")
        return text if is_utf8(data) else data.decode(locale.getencoding(), "surrogateescape")


class _Content(_LocaleText, MayHoldSecret):
    pass


TEXT = _LocaleText()
"""The type of a parameter that declares none. It refuses a value that contains a secret.

A parameter that can name a file must be a `click.Path` or `click.UNPROCESSED`, which keep the name's bytes.
"""
CONTENT = _Content()
"""Text that goes to a room. An alert must not be lost because its text or a tag resembles a recovery code."""
SECRET = MayHoldSecret()
"""A value that is meant to be a secret, or whose command has its own error for a secret."""
VERBATIM = MayHoldSecret()
"""Any bytes that go to another program, such as a file's name."""


def encode_arguments(arguments: Iterable[str]) -> bytes:
    """Join text arguments with spaces into a payload."""
    return b" ".join(to_utf8(argument.encode(errors="surrogateescape")) for argument in arguments)


def to_utf8(data: bytes) -> bytes:
    """Convert text that is not UTF-8, preferring the locale's encoding. Binary data is returned unchanged."""
    if is_utf8(data):
        return data
    text = decode_text(data, locale.getencoding())
    if is_binary(text):
        _note_once("this is not UTF-8 or other text, so readers will get bytes")  # refusing it could lose an alert
        return data
    if WINDOWS:  # cmd.exe writes to a pipe in another code page, and nothing in the bytes shows that
        _note_once(f"this is not UTF-8, so it was read as {locale.getencoding()}: in cmd.exe, run chcp 65001 first")
    return text.encode()


@cache
def _note_once(text: str) -> None:
    print_note(text)


def _escape(argument: str) -> str:
    is_text = argument.startswith("-") and _OPTION.fullmatch(argument) is None
    return _ESCAPE + argument if is_text else argument


def _unescape(value: object) -> object:
    if isinstance(value, tuple):
        return tuple(map(_unescape, value))
    return value.removeprefix(_ESCAPE) if isinstance(value, str) else value
