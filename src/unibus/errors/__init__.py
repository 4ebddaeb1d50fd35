"""The exceptions that a program can catch.

An error may be an instance of an internal subclass, so test its class with `except` or `isinstance`. Its `code` names
the exact cause.
"""

import math
from collections.abc import Mapping
from typing import ClassVar
lazy from datetime import timedelta

from unibus.errors._redaction import redact
from unibus.errors._remedies import Advice, Remedy

__all__ = [
    "AccessError",
    "BusRestoredError",
    "CertificateRejectedError",
    "ConstraintError",
    "CursorInUseError",
    "ForbiddenError",
    "FrameMissingError",
    "InvalidInputError",
    "JobError",
    "KeyStoreError",
    "LimitReachedError",
    "NoRespondersError",
    "NotFoundError",
    "QuotaExceededError",
    "RateLimitedError",
    "ReplyTimeoutError",
    "RequestDeclinedError",
    "RequestError",
    "RollbackError",
    "SpoolError",
    "TooLargeError",
    "UnavailableError",
    "UnibusError",
    "UnknownUserError",
    "UnlistedWorkersError",
    "UpgradeRequiredError",
    "VerificationError",
    "WrongUrlError",
]


class UnibusError(Exception):
    """The base of all errors. Show the message, which says what failed and what to do.

    Attributes:
        code: A stable identifier of the cause, such as `not-found`.
        title: A short summary of the cause, such as `Not Found`.
        extra: Details for logs. They may come from the node, and their keys are not stable.
    """

    code: ClassVar[str] = "internal"
    title: ClassVar[str] = "Internal Server Error"
    _default_message: ClassVar[str | Advice] = ""
    _default_remedy: ClassVar[Remedy] = Remedy.REPORT  # for a message that is only text, such as one from a node

    def __init__(self, message: str | Advice = "", /, **extra: object) -> None:
        message = message or self._default_message or self.title
        super().__init__(redact(str(message)))
        self.extra: Mapping[str, object] = extra
        self._advice = message if isinstance(message, Advice) else Advice(message, self._default_remedy)

    @property
    def message(self) -> str:
        """The human-readable description."""
        return str(self.args[0])


class InvalidInputError(UnibusError):
    """The call cannot succeed as it is, for example because a handle or a name is malformed. Correct the input."""

    code = "invalid-input"
    title = "Invalid Input"


class TooLargeError(InvalidInputError):
    """A payload exceeds its size limit. Send less, or upload large data as a blob."""

    code = "too-large"
    title = "Content Too Large"
    _default_remedy = Remedy.SEND_LESS


class ConstraintError(InvalidInputError):
    """The change conflicts with the current state, such as a handle that is taken. Check the state first."""

    code = "constraint-violated"
    title = "Constraint Violated"


class LimitReachedError(InvalidInputError):
    """A count, such as members per room, is at its limit. Remove something first."""

    code = "limit-reached"
    title = "Limit Reached"
    _default_remedy = Remedy.STAY_WITHIN_LIMIT


class QuotaExceededError(InvalidInputError):
    """A storage quota is used up, or a file does not fit on the bus. Delete blobs or shorten retention."""

    code = "quota-exceeded"
    title = "Quota Exceeded"
    _default_remedy = Remedy.FREE_SPACE


class AccessError(UnibusError):
    """The bus refuses this identity, invite or action. Retrying does not help: ask an admin or the room's owner."""

    code = "access-denied"
    title = "Access Denied"


class UnknownUserError(AccessError):
    """This device or its user is revoked, or was never added. Stop, and enrol again."""

    code = "unknown-user"
    title = "Unknown User"
    _default_message = Advice("this identity is unknown to the bus or was revoked", Remedy.ENROL_AGAIN)
    _default_remedy = Remedy.ENROL_AGAIN


class ForbiddenError(AccessError):
    """The user's role does not allow the action. Ask an admin or the room's owner for another role."""

    code = "forbidden"
    title = "Forbidden"
    _default_remedy = Remedy.ASK_FOR_ROLE


class NotFoundError(AccessError):
    """A room, user, message or blob does not exist, or this user may not see it. Check the name and the membership."""

    code = "not-found"
    title = "Not Found"
    _default_remedy = Remedy.CHECK_NAME


class UnlistedWorkersError(NotFoundError):
    """A queue has had workers, but none that is trusted. Declare them, or correct `workers`. Provisional."""


class UnavailableError(UnibusError):
    """The bus is unreachable, overloaded or out of disk space. This is the only temporary error: retry later.

    After a timeout the call may have taken effect, so check before repeating it.
    """

    code = "unavailable"
    title = "Unavailable"
    _default_remedy = Remedy.RETRY

    @property
    def retry_after(self) -> float | None:
        """The seconds that the node asked to wait, at most a day, or None if it did not say."""
        seconds = self.extra.get("retry_after")
        return float(min(seconds, 86_400)) if isinstance(seconds, int | float) and seconds >= 0 else None


class RateLimitedError(UnavailableError):
    """This user or address exceeded a rate limit. Wait for `retry_after`, and slow down."""

    code = "rate-limited"
    title = "Too Many Requests"


class VerificationError(UnibusError):
    """The node or a sender is faulty or malicious. Do not retry: stop, keep the logs and investigate."""

    code = "verification-failed"
    title = "Verification Failed"


class CertificateRejectedError(VerificationError):
    """The node's TLS certificate is expired, for another host, or from an untrusted CA. Check the URL and the CA.

    While an admin has yet to confirm the node's own key, the error is also an `UnavailableError`, so programs wait.
    """

    code = "certificate-rejected"
    title = "Certificate Rejected"


class RollbackError(VerificationError):
    """The node's logs lack records that this device has verified, so removed members may have access again.

    If the operator confirms that a backup was restored, run `unibus rollback accept` and retry.
    """

    _default_remedy = Remedy.ACCEPT_ROLLBACK


class FrameMissingError(VerificationError):
    """Stored messages were lost or withheld.

    Later messages are still delivered. Ask the senders to repeat the missing messages.
    """

    code = "frame-missing"
    title = "Frames Missing"


class BusRestoredError(FrameMissingError):
    """The whole bus lost messages or went back in time. Positions may be used again, so discard saved positions."""


class RequestError(UnibusError):
    """A request to another member got no reply. The subclass says why."""

    code = "request-failed"
    title = "Request Failed"


class ReplyTimeoutError(RequestError):
    """No reply arrived in time, although the member may have handled the request. Allow more time."""

    code = "reply-timeout"
    title = "Reply Timeout"


class NoRespondersError(RequestError):
    """The member is not listening for requests. Start their program, or send a message, which is stored."""

    code = "no-responders"
    title = "No Responders"


class RequestDeclinedError(RequestError):
    """The member declined the request. Show their reason instead of repeating the request.

    Attributes:
        reason: The member's explanation, which may be empty.
    """

    code = "declined"
    title = "Request Declined"

    def __init__(self, message: str = "", /, *, reason: str = "", **extra: object) -> None:
        super().__init__(message, **extra)
        self.reason = reason


class WrongUrlError(UnibusError):
    """Another web site or protocol responded at the URL. Check its scheme, port and path, and any proxy."""

    code = "wrong-url"
    title = "Wrong URL"


class UpgradeRequiredError(UnibusError):
    """A newer unibus wrote a file or a token, or raised a log's protocol level.

    The data is intact; upgrade to use it.
    """

    code = "upgrade-required"
    title = "Upgrade Required"


class KeyStoreError(UnibusError):
    """An identity, profile or state file is missing, invalid, or readable by others. Check the file and its disk."""

    code = "key-store"
    title = "Key Store Error"


class CursorInUseError(UnibusError):
    """Another reader is using this durable cursor. Stop that reader, or choose another cursor name."""

    code = "cursor-in-use"
    title = "Cursor In Use"


class SpoolError(UnibusError):
    """A spool's file is full, damaged, unsafe or cannot be written. Provisional."""

    code = "spool"
    title = "Spool Error"


class JobError(UnibusError):
    """Raise this in a queue's handler to fail the job with a message, and without a traceback in the log.

    `Queue.submit` raises it for a job that has failed or was dropped.

    Attributes:
        retry: Whether the job may use its remaining attempts.
        retry_after: Seconds until the next attempt, instead of the worker's backoff. You can also pass a `timedelta`.
            A longer time than an hour counts as an hour.
    """

    code = "job-failed"
    title = "Job Failed"

    def __init__(
        self, message: str = "", /, *, retry: bool = True, retry_after: float | timedelta | None = None, **extra: object
    ) -> None:
        if isinstance(retry_after, timedelta):
            retry_after = retry_after.total_seconds()
        if retry_after is not None and (type(retry_after) not in {int, float} or math.isnan(retry_after)):
            raise InvalidInputError(f"retry_after must be a number of seconds or a timedelta, got {retry_after!r:.40}")
        super().__init__(message, **extra)
        self.retry = retry
        self.retry_after = retry_after
