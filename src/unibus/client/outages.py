"""Lets a long-running program wait for the bus, without hiding a wrong configuration or flooding its log."""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from typing import Literal
from weakref import WeakKeyDictionary

from unibus._errors import NoQuorumError, RestoreCooldownError, SignatureStaleError, UnreachableError
from unibus._util.tasks import backoff_delays
from unibus.errors import RollbackError, UnavailableError, UnibusError, WrongUrlError

REPEAT_WARNING_AFTER = 60.0  # seconds

_ENDED_BY_A_RESPONSE = (UnreachableError, WrongUrlError, SignatureStaleError, NoQuorumError, RestoreCooldownError)

log = logging.getLogger("unibus.client")


class OutageLog:
    """Logs each cause of an outage at most once a minute across all rooms, jobs and clients, and logs the recovery."""

    def __init__(self) -> None:
        self._repeat_at: dict[object, float] = {}  # by cause
        self._failing: set[str] = set()
        self._offline_cause = ""

    def warn(self, error: UnibusError, text: str, logger: logging.Logger = log) -> None:
        """Log `text`, unless `error` is an outage of a kind that was logged recently."""
        is_outage = find_outage(error) or error.code == "internal"
        if not is_outage or self._claim_warning((type(error), error.code)):  # not by text, which can name a room
            logger.warning("%s", text)
            # A later response does not prove that other errors are over: a node with a full disk responds too.
            if isinstance(error, _ENDED_BY_A_RESPONSE):
                self._failing.add("http")

    def warn_offline(self, text: str, cause: str) -> None:
        """Log that NATS is unreachable, at the start of an outage and when its `cause` has changed."""
        if "nats" not in self._failing or (cause != self._offline_cause and self._claim_warning(cause)):
            self._failing.add("nats")
            self._offline_cause = cause
            log.warning("%s", text)

    def _claim_warning(self, cause: object) -> bool:
        """Return whether a warning about `cause` is due, and if so, hold back the next one."""
        now = time.monotonic()
        self._repeat_at = {logged: repeat_at for logged, repeat_at in self._repeat_at.items() if repeat_at > now}
        if cause in self._repeat_at:
            return False
        self._repeat_at[cause] = now + REPEAT_WARNING_AFTER
        return True

    def record_success(self, protocol: Literal["http", "nats"]) -> None:
        """Log the end of the outage once everything that was reported as failing works."""
        if protocol in self._failing:
            self._failing.remove(protocol)
            if not self._failing:
                log.warning("the bus is available again")


_outage_logs: WeakKeyDictionary[asyncio.AbstractEventLoop, OutageLog] = WeakKeyDictionary()


def outage_log() -> OutageLog:
    """Return the event loop's `OutageLog`. Clients share the log, because each retry may create a new client."""
    loop = asyncio.get_running_loop()
    return _outage_logs.get(loop) or _outage_logs.setdefault(loop, OutageLog())


def find_outage(error: BaseException) -> UnibusError | None:
    """Return `error` if it reports an outage of the bus, or the first such error in an exception group, or None."""
    if isinstance(error, BaseExceptionGroup):
        return next(filter(None, map(find_outage, error.exceptions)), None)
    # Some proxies respond with 404 while the node is stopped.
    return error if isinstance(error, UnavailableError | WrongUrlError | RollbackError) else None


async def retry_outages[T](operation: Callable[[], Awaitable[T]]) -> T:
    """Call `operation` again after each outage, without a time limit. The cause is logged to `unibus.client`.

    This function also waits for the operator to repair an internal error, for an admin to confirm the node's new key,
    and for the user to accept a rollback.

    Args:
        operation: An async function that is safe to repeat, such as one that connects and reads with a durable cursor.

    Returns:
        The result of `operation`.

    Raises:
        UnibusError: Any other error, such as a revoked identity or an untrusted certificate.
    """
    delays = backoff_delays(1.0, 10.0)
    while True:
        try:
            return await operation()
        except (UnibusError, ExceptionGroup) as raised:
            error = raised if isinstance(raised, UnibusError) else find_outage(raised)
            if error is None or not (isinstance(error, UnavailableError | RollbackError) or error.code == "internal"):
                raise
            if isinstance(error, RollbackError):  # a rollback needs the user to act
                log.error("retrying: %s", error.message)  # noqa: TRY400 - users get no traceback
            else:
                outage_log().warn(error, f"retrying: {error.message}")
        await asyncio.sleep(next(delays))
