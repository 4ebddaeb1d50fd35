"""The exceptions that a program can catch."""

from collections.abc import Mapping
from typing import ClassVar


class UnibusError(Exception):
    """Base class for all unibus errors.

    Attributes:
        code: Stable identifier; the problem type is `urn:unibus:problem:<code>`.
        status: HTTP status code.
        title: Short summary of the problem type.
        default_message: Used when the error is raised without a message. Falls back to `title`.
        extra: Extension members of the problem details. They are visible to the client.
    """

    code: ClassVar[str] = "internal"
    status: int = 500
    title: ClassVar[str] = "Internal Server Error"
    default_message: ClassVar[str] = ""

    def __init__(self, message: str = "", /, **extra: object) -> None:
        super().__init__(message or self.default_message or self.title)
        self.extra: Mapping[str, object] = extra

    @property
    def message(self) -> str:
        """The human-readable description."""
        return str(self.args[0])


class InvalidInputError(UnibusError):
    """A value is malformed, such as a handle, name, key or parameter."""

    code, status, title = "invalid-input", 400, "Invalid Input"


class TooLargeError(UnibusError):
    """A payload exceeds its size limit."""

    code, status, title = "too-large", 413, "Content Too Large"


class UnknownUserError(UnibusError):
    """The signer is not in the directory, or this device or its user has been revoked."""

    code, status, title = "unknown-user", 403, "Unknown User"
    default_message = (
        "this identity is not an active user of the bus; ask an admin to add it, "
        "or if only this device was revoked, run `unibus recovery use` or link it again"
    )


class ForbiddenError(UnibusError):
    """The signer is authenticated but lacks the required permission."""

    code, status, title = "forbidden", 403, "Forbidden"


class NotFoundError(UnibusError):
    """The resource does not exist, or the caller is not allowed to see it."""

    code, status, title = "not-found", 404, "Not Found"


class ConstraintError(UnibusError):
    """A well-formed record violates a log rule regardless of its signer, such as a duplicate handle or member."""

    code, status, title = "constraint-violated", 422, "Constraint Violated"


class LimitReachedError(UnibusError):
    """A count limit has been reached, such as members per room."""

    code, status, title = "limit-reached", 422, "Limit Reached"


class QuotaExceededError(UnibusError):
    """The storage quota of the user or the bus is exhausted."""

    code, status, title = "quota-exceeded", 413, "Quota Exceeded"


class RateLimitedError(UnibusError):
    """An identity or address exceeded its rate limit. `extra` has `retry_after`, in seconds."""

    code, status, title = "rate-limited", 429, "Too Many Requests"


class VerificationError(UnibusError):
    """Base class for errors that only a faulty or malicious server or sender can cause."""

    code, status, title = "verification-failed", 500, "Verification Failed"


class CertificateRejectedError(VerificationError):
    """The node's TLS certificate is expired, issued for another host, or signed by an untrusted CA."""

    code, status, title = "certificate-rejected", 500, "Certificate Rejected"


class FrameMissingError(VerificationError):
    """Stored frames were deleted or withheld. Later frames are still delivered.

    `extra` has `restored` if the whole bus lost data or went back in time.
    """

    code, status, title = "frame-missing", 500, "Frames Missing"


class UpgradeRequiredError(UnibusError):
    """A newer unibus wrote a file or a token, or raised a log's level. The data is intact; upgrade to use it.

    If only one room is affected, `extra` has its id as `room`, and its `name`.
    """

    code, status, title = "upgrade-required", 500, "Upgrade Required"


class ReplyTimeoutError(UnibusError):
    """A request to another member got no reply. Subclasses give the reason, if it is known."""

    code, status, title = "reply-timeout", 504, "Reply Timeout"


class NoRespondersError(ReplyTimeoutError):
    """The requested member is not listening for requests."""

    code, status, title = "no-responders", 503, "No Responders"


class RequestDeclinedError(ReplyTimeoutError):
    """The requested member declined to reply. `extra` has their `reason`, which may be empty."""

    code, status, title = "declined", 403, "Request Declined"


class KeyStoreError(UnibusError):
    """An identity or secret file is missing, invalid, or readable by other users."""

    code, status, title = "key-store", 500, "Key Store Error"


class CursorInUseError(UnibusError):
    """Another reader is using this durable cursor."""

    code, status, title = "cursor-in-use", 409, "Cursor In Use"


class JobError(UnibusError):
    """Raised by a queue's handler to fail a job with this message, and without a traceback in the log.

    Attributes:
        retry: Whether the job may use its remaining attempts.
    """

    code, status, title = "job-failed", 500, "Job Failed"

    def __init__(self, message: str = "", /, *, retry: bool = True, **extra: object) -> None:
        super().__init__(message, **extra)
        self.retry = retry
