"""Lets a long-running program wait for the bus, without hiding a wrong configuration."""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from typing import TypeVar

from unibus._errors import is_rollback, is_wrong_url
from unibus.client._backoff import TRANSIENT_STATUSES, backoff_delays
from unibus.errors import UnibusError

REPEAT_WARNING_AFTER = 60.0  # seconds
T = TypeVar("T")

log = logging.getLogger("unibus.client")


def is_outage(error: UnibusError) -> bool:
    """Return whether waiting may resolve an error.

    Args:
        error: Any error of the library.

    Returns:
        True if the bus is unreachable or overloaded, failed internally, or has a rollback that is not accepted yet.
    """
    if is_wrong_url(error):
        return False
    return error.status in TRANSIENT_STATUSES or error.code == UnibusError.code or is_rollback(error)


async def retry_outages(operation: Callable[[], Awaitable[T]]) -> T:
    """Call `operation` again after each outage, without a time limit. The cause is logged to `unibus.client`.

    Args:
        operation: An async function that is safe to repeat, such as one that connects and reads with a durable cursor.

    Returns:
        Its result.

    Raises:
        UnibusError: Any error for which `is_outage` is false, such as a revoked identity or an untrusted certificate.
    """
    delays, last_warning, repeat_at = backoff_delays(1.0, 10.0), "", 0.0
    while True:
        try:
            return await operation()
        except UnibusError as error:
            if not is_outage(error):
                raise
            needs_action = is_rollback(error)
            if needs_action or error.message != last_warning or time.monotonic() >= repeat_at:
                log.log(logging.ERROR if needs_action else logging.WARNING, "retrying: %s", error.message)
                last_warning, repeat_at = error.message, time.monotonic() + REPEAT_WARNING_AFTER
        await asyncio.sleep(next(delays))
