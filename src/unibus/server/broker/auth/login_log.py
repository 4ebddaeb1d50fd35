"""Reports NATS logins. Anyone can attempt one, so log lines are rate limited and names are truncated."""

from collections.abc import Callable
from typing import Literal

from structlog.typing import FilteringBoundLogger

from unibus.errors import UnibusError
from unibus.model.rates import address_key
from unibus.server.broker.auth.callout_protocol import Attempt
from unibus.server.services.interfaces import Decided
from unibus.server.services.log_throttle import Refusals

_MAX_NAME_LENGTH = 64
_MAX_REASON_LENGTH = 200


class LoginLog:
    """Writes login events to the log, and passes each outcome to `on_decision` for the audit log and metrics."""

    def __init__(self, logger: FilteringBoundLogger, on_decision: Decided, monotonic: Callable[[], float]) -> None:
        self.logger = logger
        self._on_decision = on_decision
        self._monotonic = monotonic
        self._limiter = Refusals()

    def accepted(self, attempt: Attempt) -> None:
        """Report a successful login."""
        self._on_decision(attempt.claimed, attempt.host, None)

    def rejected(self, attempt: Attempt, error: UnibusError) -> None:
        """Report a rejected login. The client is told no reason, so the log has it."""
        self.write("info", "login rejected", **_fields(attempt, error))
        self._on_decision(attempt.claimed, attempt.host, error)

    def tolerated(self, attempt: Attempt, error: UnibusError) -> None:
        """Report a login that succeeded only because the bus is in warn mode."""
        self.write("warning", "enforce mode would reject this connection", **_fields(attempt, error))

    def write(self, level: Literal["info", "warning"], event: str, **fields: str) -> None:
        """Log an event, unless the limit for its `host` field or the overall limit is reached."""
        suppressed = self._limiter.note(address_key(fields.get("host")), self._monotonic())
        if suppressed is not None:
            getattr(self.logger, level)(event, **fields, suppressed=suppressed)


def _fields(attempt: Attempt, error: UnibusError) -> dict[str, str]:
    user = attempt.claimed[:_MAX_NAME_LENGTH]
    return {"user": user, "host": attempt.host, "code": error.code, "reason": error.message[:_MAX_REASON_LENGTH]}
