"""Prints the library's log records as one-line notes on standard error, without tracebacks."""

import logging
import sys

from unibus.cli.output import as_typed, note, printable


class _Remarks(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        note(as_typed(printable(record.getMessage())))


class _FirstWait(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        """Print the first record, then uninstall this handler."""
        logging.getLogger(record.name).removeHandler(self)
        note(f"waiting: {printable(record.getMessage())}")


def repeat_warnings() -> None:
    """Print all records of level WARNING and above. Idempotent."""
    logging.basicConfig(level=logging.WARNING, handlers=[_Remarks(logging.WARNING)])


def tell_of_waiting() -> None:
    """On a terminal, print a notice the first time the client has to wait for the bus, which can take a minute."""
    from unibus.client._backoff import waits

    if sys.stderr.isatty():
        waits.setLevel(logging.INFO)
        waits.addHandler(_FirstWait())
