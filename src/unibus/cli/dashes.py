"""Support for text arguments that start with a dash.

Scripts pass on arbitrary values, so `unibus send ops -5.2` must not fail with "no such option".
"""

import re

import click

_OPTION = re.compile(r"--?|-[A-Za-z]|--[A-Za-z][A-Za-z-]*(=.*)?", re.DOTALL)
_MARK = "\0"  # NUL cannot occur in a real argument


class TakesText(click.Command):
    """A command that treats only `-x` and `--name` as options, and any other argument as text."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments, hiding the leading dash of text arguments from click."""
        rest = super().parse_args(ctx, [_marked(*pair) for pair in zip(["", *args], args, strict=False)])
        ctx.params = {name: _unmarked(value) for name, value in ctx.params.items()}
        return rest


def _marked(before: str, word: str) -> str:
    is_value = before.startswith("--") and _OPTION.fullmatch(before) is not None  # value of the previous option
    is_text = word.startswith("-") and _OPTION.fullmatch(word) is None and not is_value
    return _MARK + word if is_text else word


def _unmarked(value: object) -> object:
    if isinstance(value, tuple):
        return tuple(map(_unmarked, value))
    return value.removeprefix(_MARK) if isinstance(value, str) else value
