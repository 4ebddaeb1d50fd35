"""The internal exceptions, the errors that cross the wire, and helpers that describe failures.

The daemon serializes errors as problem details (RFC 9457), and the client maps them back through `BY_CODE`. An error's
`extra` is sent too. One that reaches library callers derives from the class in `unibus.errors` that says what to do.
"""

import errno
import os
from collections.abc import Mapping
lazy from ssl import SSLCertVerificationError

from unibus.errors import (
    AccessError,
    CertificateRejectedError,
    ConstraintError,
    ForbiddenError,
    FrameMissingError,
    InvalidInputError,
    JobError,
    LimitReachedError,
    NotFoundError,
    QuotaExceededError,
    RateLimitedError,
    ReplyTimeoutError,
    RollbackError,
    TooLargeError,
    UnavailableError,
    UnibusError,
    UnknownUserError,
    VerificationError,
)
from unibus.errors._remedies import Advice

PROBLEM_PREFIX = "urn:unibus:problem:"
# This goes with advice to create a bus, because a node cannot tell a new directory from an empty mount point.
NO_DATA_ADVICE = (
    "if this node had a bus before, do not create a new bus: "
    "mount the old bus's disk, or check the node's data directory"
)


class ListTooLongError(InvalidInputError):
    """A request contains, or asks for, more entries than the limit allows."""

    code = "list-too-long"
    title = "List Too Long"


class MalformedRecordError(InvalidInputError):
    """A record has an invalid JWS encoding, header, signature, type or field."""

    code = "malformed-record"
    title = "Malformed Record"


class NameInvalidError(MalformedRecordError):
    """A handle or room name has an invalid length or contains invalid characters."""

    code = "name-invalid"
    title = "Invalid Name"


class InvalidPayloadError(InvalidInputError, JobError):
    """A payload does not fit the reader's model. Another attempt at its job would fail too."""


class RequestNotSentError(ReplyTimeoutError, UnavailableError):
    """A request timed out before it was sent, so it is safe to repeat."""


class UriTooLongError(InvalidInputError):
    """The request target exceeds the length limit."""

    code = "uri-too-long"
    title = "URI Too Long"


class HeadersTooLargeError(InvalidInputError):
    """The request headers exceed the size or count limit."""

    code = "headers-too-large"
    title = "Request Header Fields Too Large"


class RequestTimeoutError(UnavailableError):
    """The client did not finish sending its request in time."""

    code = "request-timeout"
    title = "Request Timeout"


# Authentication and authorization


class SignatureMissingError(AccessError):
    """The request is unsigned, but the route requires a signature."""

    code = "signature-missing"
    title = "Signature Required"


class SignatureInvalidError(AccessError):
    """The request signature is malformed or does not verify."""

    code = "signature-invalid"
    title = "Invalid Signature"


class SignatureStaleError(AccessError, UnavailableError):
    """The signature's `created` time is too far from the node's clock, in either direction.

    It counts as an outage, because a clock is often wrong only until it is synchronized after a boot.
    """

    code = "signature-stale"
    title = "Stale Signature"


class NonceReplayedError(AccessError):
    """The request is a replay of an earlier signed request."""

    code = "nonce-replayed"
    title = "Nonce Already Used"


class NonceUnknownError(AccessError):
    """The request uses a server nonce that this node did not issue recently. Sign it again and retry."""

    code = "nonce-unknown"
    title = "Unknown Nonce"


class WrongBusError(AccessError):
    """A signature, record or expected bus ID refers to a different bus."""

    code = "wrong-bus"
    title = "Wrong Bus"


class RecoveryCodeRequiredError(ForbiddenError):
    """The user has a recovery code, and this change must be signed with it."""

    code = "recovery-code-required"
    title = "Recovery Code Required"


class BootstrapTokenError(AccessError):
    """The bootstrap token is wrong or has already been used."""

    code = "bootstrap-token-invalid"
    title = "Invalid Bootstrap Token"
    _default_message = "the bootstrap token is wrong or was already used"


class HeadConflictError(UnibusError):
    """The record does not extend the log's current head, whose `sequence` and `hash` are in `extra`."""

    code = "head-conflict"
    title = "Head Conflict"


class ContentionError(HeadConflictError, UnavailableError):
    """Other writers were first in every attempt to append a record."""


class UploadConflictError(UnibusError):
    """An upload part does not start where the previous one ended. `extra` has the `offset` to resume from."""

    code = "upload-conflict"
    title = "Upload Offset Conflict"


class InviteUnknownError(AccessError):
    """The invite does not exist on this bus."""

    code = "invite-unknown"
    title = "Unknown Invite"


class InviteUsedError(AccessError):
    """The invite has already been redeemed."""

    code = "invite-used"
    title = "Invite Already Used"


class InviteExpiredError(AccessError):
    """The invite has expired."""

    code = "invite-expired"
    title = "Invite Expired"


class InviteRevokedError(AccessError):
    """The invite has been revoked."""

    code = "invite-revoked"
    title = "Invite Revoked"


class DigestMismatchError(InvalidInputError):
    """The content does not match its declared digest."""

    code = "digest-mismatch"
    title = "Digest Mismatch"


class StorageUnavailableError(UnavailableError):
    """The store cannot be read or written, for example because the disk is full or the store is closed."""

    code = "storage-unavailable"
    title = "Storage Unavailable"


class DiskLowError(StorageUnavailableError):
    """A write would use the disk space that the node reserves. Clients receive a `StorageUnavailableError`."""


class NoQuorumError(StorageUnavailableError):
    """A majority of nodes is unreachable or a leader election is in progress. Nothing was changed."""

    code = "no-quorum"
    title = "No Quorum"


class NodeOutdatedError(StorageUnavailableError):
    """A newer node has written data that this node cannot use until it is upgraded. Another node may serve it."""

    code = "node-outdated"
    title = "Node Outdated"


class DataDamagedError(UnibusError):
    """Stored data failed verification. Retrying does not help; `unibus verify` lists what is damaged."""

    code = "data-damaged"
    title = "Data Damaged"


class CheckIncompleteError(UnibusError):
    """`unibus verify` found no damage, but could not check everything."""

    code = "check-incomplete"
    title = "Check Incomplete"


class BrokerUnavailableError(UnavailableError):
    """nats-server is not responding."""

    code = "broker-unavailable"
    title = "Broker Unavailable"


class ServerTimeoutError(UnavailableError):
    """The node timed out handling the request. It may still have taken effect, so read the state to find out."""

    code = "server-timeout"
    title = "Server Timeout"


class TooManyConnectionsError(UnavailableError):
    """The node has reached its connection limit."""

    code = "too-many-connections"
    title = "Too Many Connections"


class RestoreCooldownError(UnavailableError):
    """The bus was just restored and is not accepting requests yet. `extra` has `retry_after`, in seconds."""

    code = "restore-cooldown"
    title = "Restore Cooldown"


# Client-side verification failures, never sent over HTTP


class TlsDowngradedError(VerificationError):
    """A node offers HTTP or NATS only in cleartext, where the client requires TLS."""

    code = "tls-downgraded"
    title = "TLS Downgrade"


class UnconfirmedKeyError(CertificateRejectedError, UnavailableError):
    """No admin has confirmed the node's own CA. Programs wait for the confirmation as they do for a stopped node."""


class LogRolledBackError(VerificationError):
    """The node returned a shorter log than this client has already verified."""

    code = "log-rolled-back"
    title = "Log Rolled Back"


class RoomMissingError(VerificationError):
    """The node no longer serves a room that this client has seen.

    The room is being hidden or was lost in a restore. Removal cannot cause this: former members can still read the log
    up to their removal.
    """

    code = "room-missing"
    title = "Room Missing"


class LogForkedError(VerificationError):
    """The node returned a log that diverges from the one this client has already verified."""

    code = "log-forked"
    title = "Log Forked"


# A single sender can cause the three errors above. These are raised if the node's own logs show the fault.


class ShortenedLogError(LogRolledBackError, RollbackError):
    """A rollback removed the end of a log."""


class RewrittenLogError(LogForkedError, RollbackError):
    """A log has grown differently since a rollback."""


class LostRoomError(RoomMissingError, RollbackError):
    """A rollback removed a whole room."""


class LogInvalidError(VerificationError):
    """The node returned a record that does not verify or violates the log's rules."""

    code = "log-invalid"
    title = "Invalid Log"


class SealedKeyMissingError(VerificationError):
    """The node withholds a room key that was sealed to this identity."""

    code = "sealed-key-missing"
    title = "Sealed Key Missing"


class SealedKeyInvalidError(VerificationError):
    """A sealed key cannot be decrypted or does not match the key commitment in its record."""

    code = "sealed-key-invalid"
    title = "Invalid Sealed Key"


class UserKeyUnreadableError(SealedKeyInvalidError):
    """A room key was sealed to a user key that another of the user's devices published without sharing it."""

    code = "user-key-unreadable"
    title = "Unreadable User Key"


class HistoryUnreadableError(VerificationError):
    """An epoch's link to the previous key is invalid. `extra` has that `epoch` and its `signer` (a public nkey)."""

    code = "history-unreadable"
    title = "History Unreadable"


class FrameInvalidError(VerificationError):
    """A frame is malformed, has an invalid signature or sender, or cannot be decrypted."""

    code = "frame-invalid"
    title = "Invalid Frame"


class DeviceUnknownError(FrameInvalidError):
    """A frame's signer is not in the directory: the frame is forged, or the node hides a new device."""

    code = "device-unknown"
    title = "Unknown Device"


class EpochHiddenError(VerificationError):
    """A frame uses an epoch that is missing from the node's log. The node may be hiding a removal."""

    code = "epoch-hidden"
    title = "Hidden Epoch"


class FramesExpiredError(FrameMissingError):
    """A durable reader fell so far behind that the room's age or size limit may have removed unread messages."""

    code = "frames-expired"
    title = "Frames Expired"


class FramesMayBeLostError(FrameMissingError):
    """A node reports that the bus has lost frames, and cannot tell of which rooms."""


class FrameReplayedError(VerificationError):
    """A frame was delivered twice or moved to another position in the stream."""

    code = "frame-replayed"
    title = "Frame Replayed"


class FrameReorderedError(VerificationError):
    """A frame was delivered after later frames of the same session."""

    code = "frame-reordered"
    title = "Frame Out of Order"


class OldEpochError(VerificationError):
    """A frame uses a room key from before a removal that its sender knew about."""

    code = "old-epoch"
    title = "Outdated Epoch"


class SignalStaleError(VerificationError):
    """A signal's timestamp is outside the accepted window: it was delayed, or a clock is wrong."""

    code = "signal-stale"
    title = "Stale Signal"


class BlobInvalidError(VerificationError):
    """A blob or its manifest was modified, truncated, extended or swapped."""

    code = "blob-invalid"
    title = "Invalid Blob"


# Other local errors, never sent over HTTP


class UnrecognizedError(UnibusError):
    """A newer node sent an error code that this version does not know.

    `status` is the one that the node sent. `extra` has the node's code as `problem`.
    """

    code = "unrecognized"
    title = "Unrecognized Error"
    status = 500


class UnrecognizedUnavailableError(UnrecognizedError, UnavailableError):
    """An unknown error code whose status says that the problem is temporary."""


class BackupInvalidError(UnibusError):
    """A backup is modified, truncated, inconsistent, or not signed by an admin of its bus."""

    code = "backup-invalid"
    title = "Invalid Backup"


class UnreachableError(UnavailableError):
    """The node cannot be reached or did not respond."""

    code = "unreachable"
    title = "Node Unreachable"


class UnverifiedNodeError(UnreachableError):
    """Something responds at the address of a connected client's node, but has not proven to be that node."""


class ProxyTimeoutError(UnreachableError):
    """A proxy stopped waiting for the node."""


class StartupError(UnibusError):
    """The daemon cannot start. The message says what to change."""

    code = "startup-failed"
    title = "Startup Failed"


class ConfigurationError(StartupError):
    """The daemon's settings are invalid or do not fit its data directory, so another attempt would fail too."""

    code = "configuration-invalid"
    title = "Invalid Configuration"


_BY_STATUS: Mapping[int, tuple[type[UnibusError], ...]] = {
    400: (InvalidInputError, ListTooLongError, MalformedRecordError, NameInvalidError),
    401: (SignatureMissingError, SignatureInvalidError, SignatureStaleError, NonceReplayedError, NonceUnknownError),
    403: (UnknownUserError, WrongBusError, ForbiddenError, RecoveryCodeRequiredError, BootstrapTokenError),
    404: (NotFoundError, InviteUnknownError),
    408: (RequestTimeoutError,),
    409: (HeadConflictError, UploadConflictError, InviteUsedError),
    410: (InviteExpiredError, InviteRevokedError),
    413: (TooLargeError, QuotaExceededError),
    414: (UriTooLongError,),
    422: (ConstraintError, LimitReachedError, DigestMismatchError),
    429: (RateLimitedError,),
    431: (HeadersTooLargeError,),
    500: (UnibusError, DataDamagedError),
    503: (
        StorageUnavailableError,
        NoQuorumError,
        NodeOutdatedError,
        BrokerUnavailableError,
        TooManyConnectionsError,
        RestoreCooldownError,
    ),
    504: (ServerTimeoutError,),
}
_STATUSES = {error.code: status for status, errors in _BY_STATUS.items() for error in errors}
BY_CODE = {error.code: error for errors in _BY_STATUS.values() for error in errors}
"""The errors that cross the wire. A node cannot make the client raise any other class by naming its code."""


def http_status(error: UnibusError | type[UnibusError]) -> int:
    """Return the HTTP status that an error is sent with, or 500 if it is never sent."""
    return error.status if isinstance(error, UnrecognizedError) else _STATUSES.get(error.code, 500)


def advice_of(error: UnibusError) -> Advice:
    """Return an error's failure and remedy, so that a program can word them for its own audience."""
    return error._advice  # noqa: SLF001 - remedies are not public API


def describe_os_error(error: OSError) -> str:
    """Return the OS error text in lower case, for use inside a message."""
    return (error.strerror or str(error)).lower()


def describe_errno(error: OSError) -> str:
    """Return the standard text for the errno, which asyncio replaces with its own in socket errors."""
    if os.name == "nt":  # Windows's own text is kept, and most of its errors have the errno for "invalid argument"
        return describe_os_error(error).rstrip(".")
    return os.strerror(error.errno).lower() if error.errno and error.errno > 0 else describe_os_error(error)


def is_disk_full(error: OSError) -> bool:
    """Return whether the error means a full disk, an exhausted disk quota or a file size limit."""
    return error.errno in {errno.ENOSPC, errno.EDQUOT, errno.EFBIG}


def describe_certificate_error(error: SSLCertVerificationError, option: str) -> str:
    """Explain why a certificate was rejected and how to fix it; `option` is the flag that sets the CA."""
    hint = _CERTIFICATE_HINTS.get(error.verify_code, f"specify its certificate authority with {option}")
    return f"{error.verify_message.lower().rstrip('.')}; {hint}"


_CERTIFICATE_HINTS = {  # OpenSSL verify codes that trusting another CA would not fix
    9: "correct this machine's clock, or wait",
    10: "ask the operator to renew it, or correct this machine's clock",
    62: "connect with a host name or address listed in the certificate",
    64: "connect with a host name or address listed in the certificate",
}
