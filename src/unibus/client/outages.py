"""Lets a long-running program wait for the bus, without hiding a wrong configuration."""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from typing import TypeVar

from unibus.client._backoff import backoff_delays
from unibus.errors import RollbackError, UnavailableError, UnibusError

REPEAT_WARNING_AFTER = 60.0  # seconds
T = TypeVar("T")

log = logging.getLogger("unibus.client")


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
        except UnibusError as error:
            if not isinstance(error, UnavailableError | RollbackError) and error.code != UnibusError.code:
                raise
            needs_action = isinstance(error, RollbackError)
            if needs_action or error.message != last_warning or time.monotonic() >= repeat_at:
                log.log(logging.ERROR if needs_action else logging.WARNING, "retrying: %s", error.message)
                last_warning, repeat_at = error.message, time.monotonic() + REPEAT_WARNING_AFTER
        await asyncio.sleep(next(delays))
