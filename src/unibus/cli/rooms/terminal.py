"""Lays out messages for a terminal.

A sender's text appears only to the right of a vertical rule. Long lines are wrapped here, because the terminal would
continue them in the first column, where they could imitate another sender or a priority.
"""

import shutil
import sys
import unicodedata
from collections.abc import Iterator
from functools import cache, partial

import click
lazy from rich.console import Console  # slow to import, and only a terminal needs it

import unibus
from unibus.cli.output import print_note, sanitize
from unibus.model.characters import describe_non_ascii
lazy from unibus.model.questions import reveal_parts

_SENDER_WIDTH = 12
_MIN_TEXT_WIDTH = 2  # one wide character
_SENDER_COLORS = ("cyan", "green", "magenta", "bright_blue")  # red and yellow are for priorities
_PRIORITIES = {1: ("min", None), 2: ("low", None), 3: ("", None), 4: ("HIGH", "yellow"), 5: ("URGENT", "red")}


def print_columns(time: str, priority: int, sender: str, title: str, text: str) -> None:
    """Print a message. Only `title` and `text` may be untrusted."""
    label, color = _PRIORITIES[priority]
    indent = " " * (len(time) + len(" URGENT ") + _SENDER_WIDTH)
    emphasize = partial(click.style, fg=color, bold=True) if color else partial(click.style, dim=True)
    rule = emphasize("!" if label == "URGENT" else "|")
    width = max(shutil.get_terminal_size().columns - len(f"{indent} | "), _MIN_TEXT_WIDTH)
    rows = [click.style(row, fg=color, bold=True) for row in _wrap(title, width) if title]
    rows += [row for line in text.rstrip("\r\n").split("\n") for row in _wrap(line, width) if text or not title]
    heading = " ".join(
        (
            click.style(time, dim=True),
            emphasize(f"{label:<6}", reverse=label == "URGENT"),
            click.style(f"{sender:<{_SENDER_WIDTH}}", fg=_SENDER_COLORS[sum(sender.encode()) % len(_SENDER_COLORS)]),
        )
    )
    if len(sender) > _SENDER_WIDTH:  # a shortened handle could pass for another handle
        heading += f"\n{indent}"
    lines = (f"{indent if number else heading} {rule} {row}" for number, row in enumerate(rows))
    click.echo("\n".join(lines), color=sys.stdout.isatty() and _use_color())


def warn_of_non_ascii(question: unibus.Question) -> None:
    """Warn about lines in a question's block that contain non-ASCII characters, which can imitate other characters."""
    _, lines = reveal_parts(question)
    if warning := describe_non_ascii(lines):
        print_note(f"warning: {warning}")


@cache
def _use_color() -> bool:
    console = Console()
    return not (console.no_color or console.is_dumb_terminal)


def _wrap(line: str, width: int) -> Iterator[str]:
    """Escape a line, and split it into rows of at most `width` cells, after a space if possible."""
    line = sanitize(line.removesuffix("\r").expandtabs(4))
    encoding = sys.stdout.encoding
    row = ""
    cells = 0
    for char in line.encode(encoding, "backslashreplace").decode(encoding):  # these escapes take space too
        while cells + _max_cells(char) > width:
            end = row.rfind(" ") + 1 or len(row)
            yield row[:end]
            row = row[end:]
            cells = sum(map(_max_cells, row))
        row += char
        cells += _max_cells(char)
    yield row


def _max_cells(char: str) -> int:
    """Return the maximum width of a character in cells. Terminals disagree about symbols and combining marks."""
    if char.isascii():
        return 1
    return 1 if unicodedata.category(char)[0] in "LM" and unicodedata.east_asian_width(char) not in "FW" else 2
