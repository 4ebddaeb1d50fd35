"""Reads answers from a terminal, or from a script's standard input. Call these outside the event loop."""

import sys
from collections.abc import Callable
from typing import TypeVar

import click

from unibus.cli.output import print_note, sanitize
from unibus.errors import InvalidInputError

MAX_ATTEMPTS = 3
T = TypeVar("T")


def ask(prompt: str, accept: Callable[[str], T], *, secret: bool = False) -> T:
    """Pass an answer to `accept` and return its result. On a terminal, ask again if it raises `InvalidInputError`.

    Raises:
        InvalidInputError: The last attempt was rejected.
    """
    if not sys.stdin.isatty():
        return accept(sys.stdin.buffer.readline(1024).decode(errors="replace"))
    for _ in range(MAX_ATTEMPTS - 1):
        try:
            return accept(click.prompt(prompt, hide_input=secret, err=True))
        except InvalidInputError as error:
            if error.code != InvalidInputError.code:  # such as a limit, which another answer would reach too
                raise
            print_note(sanitize(error.message))
    return accept(click.prompt(prompt, hide_input=secret, err=True))
