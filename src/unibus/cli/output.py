"""Output formatting.

Results go to standard output and everything else to standard error. With --json, every line is one JSON value.
Untrusted text must be escaped so that it cannot control the terminal.
"""

import base64
import json
import re
import sys
import unicodedata
from collections.abc import Iterable, Sequence
from datetime import datetime

import click
from click.core import ParameterSource

from unibus.files import shell_quote

# `json.dumps` escapes only the C0 controls. `print_json` also escapes DEL, the C1 controls and format characters.
_ESCAPED = re.compile(r"[^\x20-\x7e]")

_LAST = 253402128000  # two days before the year 10000, so `datetime` accepts it in any time zone


def examples(*lines: str) -> str:
    """Build a help epilog of example commands that click does not rewrap."""
    return "\n".join(("\b", "Examples:", *(f"  {line}" for line in lines)))


def columns(head: Sequence[str], rows: Iterable[Sequence[str]]) -> list[str]:
    """Format rows as aligned columns, escaping each cell."""
    table = [tuple(head), *(tuple(printable(cell) for cell in row) for row in rows)]
    widths = [max(map(_width, column)) for column in zip(*table, strict=True)]
    return [
        "  ".join(cell + " " * (width - _width(cell)) for cell, width in zip(row, widths, strict=True)).rstrip()
        for row in table
    ]


def _width(text: str) -> int:
    """Return the width in terminal cells: two for wide East Asian characters, zero for combining marks."""
    wide = sum(unicodedata.east_asian_width(c) in {"F", "W"} for c in text)
    return len(text) + wide - sum(unicodedata.category(c) in {"Me", "Mn"} for c in text)


def printable(text: str) -> str:
    """Replace unprintable characters with backslash escapes."""
    return "".join(c if c == " " or unicodedata.category(c)[0] not in "CZ" else ascii(c)[1:-1] for c in text)


def as_typed(text: str) -> str:
    """Insert the current global options into each `unibus COMMAND` in `text`.

    Without them, a suggested command would use a different node or identity.
    """
    context = click.get_current_context(silent=True)
    if context is None:  # asyncio may log after the command has returned
        return text
    root = context.find_root()
    given = "".join(
        f"--{name.replace('_', '-')} {shell_quote(str(value))} "
        for name, value in root.params.items()
        if root.get_parameter_source(name) is ParameterSource.COMMANDLINE and value is not True
    )
    commands = "|".join(root.command.list_commands(root)) if isinstance(root.command, click.Group) else ""
    return re.sub(rf"\bunibus (?=(?:{commands})\b)", lambda found: found[0] + given, text)


def moment(at: float) -> datetime:
    """Convert a Unix timestamp to local time, clamped to the range of `datetime`."""
    return datetime.fromtimestamp(max(0, min(at, _LAST))).astimezone()


def span(seconds: float) -> str:
    """Format a duration, such as "40 s", "12 min", "5 h" or "3 days"."""
    for unit, name in ((86_400, "days"), (3_600, "h"), (60, "min")):
        if seconds >= 2 * unit:
            return f"{seconds / unit:.0f} {name}"
    return f"{seconds:.0f} s"


def say(text: str) -> None:
    """Print a line to standard output."""
    click.echo(text)


def wants_json() -> bool:
    """Return whether --json was passed. Works even if argument parsing failed."""
    said = sys.argv[1:]
    return "--json" in (said[: said.index("--")] if "--" in said else said)


def note(text: str) -> None:
    """Print a line to standard error, as a JSON object with --json."""
    if wants_json():
        emit({"note": text}, err=True)
    else:
        click.echo(text, err=True)


def emit(value: object, *, err: bool = False) -> None:
    """Print a value as one line of JSON, to standard error if `err` is set."""
    click.echo(_ESCAPED.sub(_escape, json.dumps(value, ensure_ascii=False, separators=(", ", ": "))), err=err)


def text_or_base64(data: bytes) -> dict[str, str]:
    """Return a payload as a JSON field: `text` if it is valid UTF-8, otherwise `base64`."""
    try:
        return {"text": data.decode()}
    except UnicodeDecodeError:
        return {"base64": base64.b64encode(data).decode()}


def _escape(found: re.Match[str]) -> str:
    c = found[0]
    return c if printable(c) == c else json.dumps(c)[1:-1]
