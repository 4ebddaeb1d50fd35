"""What is logged while a command runs, such as the library's warnings, said as the command says all else.

Never shows a traceback.
"""

import logging
import sys

from unibus.cli.output import as_typed, note, printable


class _Remarks(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        """A line on standard error."""
        note(as_typed(printable(record.getMessage())))


class _FirstWait(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        """The same, but once: it is enough to know that one has to wait."""
        logging.getLogger(record.name).removeHandler(self)
        note(f"waiting: {printable(record.getMessage())}")


def repeat_warnings() -> None:
    """From now on, whatever is logged as a warning or worse is said. Safe to call twice."""
    logging.basicConfig(level=logging.WARNING, handlers=[_Remarks(logging.WARNING)])


def tell_of_waiting() -> None:
    """From now on, a person is told when the client has to wait for the bus, which may take it up to a minute."""
    from unibus.client._backoff import waits

    if sys.stderr.isatty():
        waits.setLevel(logging.INFO)
        waits.addHandler(_FirstWait())
