"""The entry points of both programs, `unibus` and `unibus-membershipd`: they load and run them.

Nothing slow may be imported at the top: before `loading` is reached, ctrl-c would print a traceback.
"""

import os
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module


def command() -> None:
    """The console script `unibus`."""
    _run("unibus.cli.main")


def daemon() -> None:
    """The console script `unibus-membershipd`."""
    _run("unibus.server.daemon.main")


@contextmanager
def loading() -> Iterator[None]:
    """Within this a ctrl-c ends the program at once, in silence. While Python imports it can lose one, or complain."""
    meant = signal.getsignal(signal.SIGINT)
    if meant is signal.default_int_handler:  # and not ignored, as in the background of a shell without jobs
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, meant)


def _run(module: str) -> None:
    _open_closed()
    with loading():
        loaded = import_module(module)
    loaded.main()


def _open_closed() -> None:
    """Open to nothing what the caller closed of 0, 1 and 2: else the next file gets that number, and what is said."""
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            setattr(sys, name, os.fdopen(os.open(os.devnull, os.O_RDWR), mode))
