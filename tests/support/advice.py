"""Takes a command from the message that advises it."""

import re
import shlex

from tests.support.cli import CliUser
from tests.support.cli_devices import succeed

_END_OF_COMMAND = r"(?=[`,;)]|$|  # | (?:creates|first|for|stops|shows)\b)"


def advised(message: str, command: str, **placeholders: str) -> list[str]:
    """Return the arguments of `unibus COMMAND` as `message` writes them, with the placeholders filled in."""
    match = re.search(rf"unibus ((?:--\S+ \S+ )*{command}\b.*?){_END_OF_COMMAND}", message, re.MULTILINE)
    assert match, message
    return [placeholders.get(word, word) for word in shlex.split(match[1])]


def follow(user: CliUser, message: str, command: str, *extra: str, **placeholders: str) -> str:
    """Assert that the advised command succeeds, and return what it prints."""
    result = succeed(user, *advised(message, command, **placeholders), *extra)
    return result.out + result.err
