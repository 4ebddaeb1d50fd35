"""Entry points of `unibus` and `unibus-membershipd`.

Keep top-level imports fast: until `exit_on_interrupt` takes effect, Ctrl-C prints a traceback.
"""

import gc
import os
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from importlib import import_module

lazy from unibus._util.platforms import NODE_SUPPORTED


def command() -> None:
    """Run `unibus`."""
    _run("unibus.cli.main")


def daemon() -> None:
    """Run `unibus-membershipd`."""
    if not NODE_SUPPORTED:
        sys.exit("unibus-membershipd: this needs 64-bit Linux or macOS: run it there, or in a container")
    _run("unibus.server.daemon.__main__")


def exit_on_interrupt() -> AbstractContextManager[None]:
    """Make Ctrl-C terminate the process silently. During imports, Python may ignore Ctrl-C or print a traceback.

    No cleanup runs, so use this function only before the command has changed anything.
    """
    return _handle_interrupt(signal.SIG_DFL)


@contextmanager
def pause_gc() -> Iterator[None]:
    """Keep the garbage collector from scanning the block's imports, which live until the process exits."""
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()  # otherwise the next collection would scan all those objects
        gc.enable()


@contextmanager
def defer_interrupt() -> Iterator[None]:
    """Raise the `KeyboardInterrupt` for Ctrl-C only after the block, which must be short."""
    received: list[int] = []
    with _handle_interrupt(lambda signum, _frame: received.append(signum)):
        yield
    if received:
        raise KeyboardInterrupt


@contextmanager
def _handle_interrupt(handler: Callable[[int, object], None] | signal.Handlers) -> Iterator[None]:
    previous = signal.getsignal(signal.SIGINT)
    if previous is not signal.SIG_IGN:  # keep SIGINT ignored if the shell started us that way
        signal.signal(signal.SIGINT, handler)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, previous)


def _run(module: str) -> None:
    _reopen_standard_streams()
    with exit_on_interrupt():
        program = import_module(module)
    program.main()


def _reopen_standard_streams() -> None:
    """Point closed standard streams at /dev/null, so that a file opened later cannot take their descriptors."""
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            setattr(sys, name, os.fdopen(os.open(os.devnull, os.O_RDWR), mode))
