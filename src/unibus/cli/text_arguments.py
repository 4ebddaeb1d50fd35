"""Support for text arguments that start with a dash.

Scripts pass on arbitrary values, so `unibus send ops -5.2` must not fail with "no such option".
"""

import re

import click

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


def _escape(argument: str) -> str:
    is_text = argument.startswith("-") and _OPTION.fullmatch(argument) is None
    return _ESCAPE + argument if is_text else argument


def _unescape(value: object) -> object:
    if isinstance(value, tuple):
        return tuple(map(_unescape, value))
    return value.removeprefix(_ESCAPE) if isinstance(value, str) else value
