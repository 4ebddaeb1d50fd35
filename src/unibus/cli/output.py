"""How the command line shows things: short, aligned, in lower case.

Results go to standard output, everything else to standard error. With --json there is one JSON value on each line, and
nothing else. Text from others must never control the terminal.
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

# JSON itself escapes the C0 controls only. DEL, the C1 controls and format characters are left to `emit`.
_ESCAPED = re.compile(r"[^\x20-\x7e]")

_LAST = 253402128000  # two days before the year 10000, which datetime does not know: whatever the time zone


def examples(*lines: str) -> str:
    """The epilog of a command's help: lines to type, which click leaves as they stand."""
    return "\n".join(("\b", "For example:", *(f"  {line}" for line in lines)))


def columns(head: Sequence[str], rows: Iterable[Sequence[str]]) -> list[str]:
    """Rows under a head, in aligned columns two blanks apart."""
    table = [tuple(head), *(tuple(printable(cell) for cell in row) for row in rows)]
    widths = [max(map(_width, column)) for column in zip(*table, strict=True)]
    return [
        "  ".join(cell + " " * (width - _width(cell)) for cell, width in zip(row, widths, strict=True)).rstrip()
        for row in table
    ]


def _width(text: str) -> int:
    """How many places of a terminal `text` takes: two for a character of East Asia, none for an accent of its own."""
    wide = sum(unicodedata.east_asian_width(c) in {"F", "W"} for c in text)
    return len(text) + wide - sum(unicodedata.category(c) in {"Me", "Mn"} for c in text)


def printable(text: str) -> str:
    """`text` with everything that is not plainly printable shown as an escape, such as \\x1b or \\u202e."""
    return "".join(c if c == " " or unicodedata.category(c)[0] not in "CZ" else ascii(c)[1:-1] for c in text)


def as_typed(text: str) -> str:
    """`text`, with each `unibus COMMAND` in it as it has to be typed now: with the options that this command was given.

    Without them it would ask another node, or make another identity.
    """
    context = click.get_current_context(silent=True)
    if context is None:  # asyncio has remarks of its own after a command's end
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
    """`at`, in Unix seconds, by this machine's time zone; what lies beyond all calendars is their last days."""
    return datetime.fromtimestamp(max(0, min(at, _LAST))).astimezone()


def span(seconds: float) -> str:
    """`seconds` as people say it: 40 s, 12 min, 5 h, 3 days."""
    for unit, name in ((86_400, "days"), (3_600, "h"), (60, "min")):
        if seconds >= 2 * unit:
            return f"{seconds / unit:.0f} {name}"
    return f"{seconds:.0f} s"


def say(text: str) -> None:
    """A line for people, on standard output."""
    click.echo(text)


def wants_json() -> bool:
    """Whether --json was said, also where what was said is not understood."""
    said = sys.argv[1:]
    return "--json" in (said[: said.index("--")] if "--" in said else said)


def note(text: str) -> None:
    """A line beside the result, on standard error; for machines a value, as all else."""
    if wants_json():
        emit({"note": text}, err=True)
    else:
        click.echo(text, err=True)


def emit(value: object, *, err: bool = False) -> None:
    """One JSON value on a line, for machines; beside the result with `err`."""
    click.echo(_ESCAPED.sub(_escape, json.dumps(value, ensure_ascii=False, separators=(", ", ": "))), err=err)


def text_or_base64(data: bytes) -> dict[str, str]:
    """What somebody sent, for `emit`: as `text`, or as `base64` where it is none."""
    try:
        return {"text": data.decode()}
    except UnicodeDecodeError:
        return {"base64": base64.b64encode(data).decode()}


def _escape(found: re.Match[str]) -> str:
    c = found[0]
    return c if printable(c) == c else json.dumps(c)[1:-1]
