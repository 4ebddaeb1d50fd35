"""Reports NATS logins. Anyone can attempt one, so log lines are rate limited and names are truncated."""

from collections.abc import Callable
from typing import Literal

from structlog.typing import FilteringBoundLogger

from unibus._util.rate_limit import address_key
from unibus.errors import UnibusError
from unibus.server.broker.auth.callout_protocol import LoginAttempt
from unibus.server.services.audit import ACTOR
from unibus.server.services.interfaces import LoginHook
from unibus.server.services.limits.log_throttle import LogThrottle

_MAX_NAME_LENGTH = 64
_MAX_REASON_LENGTH = 200


class LoginLog:
    """Writes login events to the log, and passes each outcome to `on_decision` for the audit log and metrics."""

    def __init__(self, logger: FilteringBoundLogger, on_decision: LoginHook, monotonic: Callable[[], float]) -> None:
        self.logger = logger
        self._on_decision = on_decision
        self._monotonic = monotonic
        self._limiter = LogThrottle()

    def accepted(self, attempt: LoginAttempt) -> None:
        """Report a successful login."""
        self._on_decision(attempt.unverified_device.nkey, attempt.host, None)

    def rejected(self, attempt: LoginAttempt, error: UnibusError) -> None:
        """Report a rejected login. nats-server tells the client no reason, so the reason is logged."""
        self.write("info", "login rejected", **_fields(attempt, error))
        self._on_decision(attempt.unverified_device.nkey, attempt.host, error)

    def write(self, level: Literal["info", "warning"], event: str, **fields: str) -> None:
        """Log an event, unless the limit for its `host` field or the overall limit is reached."""
        suppressed = self._limiter.record_event(address_key(fields.get("host")), self._monotonic())
        if suppressed is not None:
            getattr(self.logger, level)(event, **fields, suppressed=suppressed)


def _fields(attempt: LoginAttempt, error: UnibusError) -> dict[str, str]:
    return {
        "user": ACTOR.get(),  # set once the signature is verified
        "device": attempt.unverified_device.nkey[:_MAX_NAME_LENGTH],
        "host": attempt.host,
        "code": error.code,
        "reason": error.message[:_MAX_REASON_LENGTH],
    }
