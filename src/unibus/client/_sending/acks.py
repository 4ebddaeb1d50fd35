"""Parses the node's reply to a published frame (a JetStream PubAck)."""

from contextlib import suppress

from unibus._errors import StorageUnavailableError, http_status
from unibus.client._nats.connection import parse_reply
from unibus.errors import (
    ForbiddenError,
    InvalidInputError,
    LimitReachedError,
    QuotaExceededError,
    RateLimitedError,
    TooLargeError,
    UnibusError,
)
from unibus.model.api.problem import printable

# JetStream's `err_code` values and descriptions.
INSUFFICIENT_RESOURCES = 10023
DUPLICATE_IN_PROGRESS = 10158
STREAM_FULL = frozenset({"maximum bytes exceeded", "maximum messages exceeded"})

MIN_RETRY_SECONDS = 0.005
MAX_RETRY_SECONDS = 10.0
DEFAULT_RETRY_SECONDS = 0.25

_FINAL_ERRORS: dict[int, type[UnibusError]] = {403: ForbiddenError, 413: TooLargeError, 507: QuotaExceededError}


def read_ack(data: bytes, headers: dict[str, str] | None) -> int | UnibusError | None:
    """Interpret a publish acknowledgement.

    Args:
        data: The reply's payload. It is untrusted.
        headers: The reply's NATS headers.

    Returns:
        The stream sequence if the frame is stored; `RateLimitedError` if it may be retried after `retry_delay`; another
        error if the rejection is final; None after a temporary failure or an unreadable reply.
    """
    if headers and headers.get("Status"):
        return None  # no responders, as during a restart
    try:
        reply = parse_reply(data)
    except InvalidInputError:
        return None
    match reply:
        case {"error": {"description": str(description), "code": int(code), **details}}:
            return _read_error(code, description, details)
        case {"seq": int(sequence)} if sequence > 0:
            return sequence
        case _:
            return None


def is_pending_notice(data: bytes) -> bool:
    """Return whether a temporary failure only says that a busy node is still trying to store the frame."""
    with suppress(InvalidInputError):
        match parse_reply(data):
            case {"error": {"pending": True}}:
                return True
    return False


def retry_delay(error: RateLimitedError) -> float:
    """Return the seconds to wait after a rate limit, bounded so that a node cannot cause a busy loop or a hang."""
    seconds = error.retry_after
    return DEFAULT_RETRY_SECONDS if seconds is None else min(max(seconds, MIN_RETRY_SECONDS), MAX_RETRY_SECONDS)


def _read_error(code: int, description: str, details: dict[object, object]) -> UnibusError | None:
    message = f"the node rejected the message: {printable(description)}"
    if code == http_status(RateLimitedError) and details.get("type") == RateLimitedError.code:
        return RateLimitedError(message, retry_after=details.get("retry_after"))
    if code == 507 and details.get("type") == StorageUnavailableError.code:
        return StorageUnavailableError(message)
    if code in _FINAL_ERRORS:
        return _FINAL_ERRORS[code](message)
    if details.get("err_code") == INSUFFICIENT_RESOURCES or description in STREAM_FULL:
        return StorageUnavailableError("the bus is out of storage for messages; ask an admin to run `unibus health`")
    if details.get("err_code") == DUPLICATE_IN_PROGRESS or code >= 500 or code == http_status(RateLimitedError):
        return None
    return LimitReachedError(message)
