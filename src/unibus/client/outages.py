"""Lets a long-running program wait for the bus, without hiding a wrong configuration."""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from typing import TypeVar

from unibus._util.tasks import backoff_delays
from unibus.errors import RollbackError, UnavailableError, UnibusError, WrongUrlError

REPEAT_WARNING_AFTER = 60.0  # seconds
T = TypeVar("T")

log = logging.getLogger("unibus.client")


def find_outage(error: BaseException) -> UnibusError | None:
    """Return the error, or the one in its exception group, that was the bus's fault and not a handler's."""
    if isinstance(error, BaseExceptionGroup):
        return next(filter(None, map(find_outage, error.exceptions)), None)
    # Some proxies respond with 404 while the node is stopped.
    return error if isinstance(error, UnavailableError | WrongUrlError | RollbackError) else None


async def retry_outages(operation: Callable[[], Awaitable[T]]) -> T:
    """Call `operation` again after each outage, without a time limit. The cause is logged to `unibus.client`.

    It also waits for the operator to repair an internal error, and for the user to accept a rollback.

    Args:
        operation: An async function that is safe to repeat, such as one that connects and reads with a durable cursor.

    Returns:
        Its result.

    Raises:
        UnibusError: Any other error, such as a revoked identity or an untrusted certificate.
    """
    delays, last_warning, repeat_at = backoff_delays(1.0, 10.0), "", 0.0
    while True:
        try:
            return await operation()
        except (UnibusError, ExceptionGroup) as raised:
            error = raised if isinstance(raised, UnibusError) else find_outage(raised)
            if error is None or not (isinstance(error, UnavailableError | RollbackError) or error.code == "internal"):
                raise
            needs_action = isinstance(error, RollbackError)
            if needs_action or error.message != last_warning or time.monotonic() >= repeat_at:
                log.log(logging.ERROR if needs_action else logging.WARNING, "retrying: %s", error.message)
                last_warning, repeat_at = error.message, time.monotonic() + REPEAT_WARNING_AFTER
        await asyncio.sleep(next(delays))
