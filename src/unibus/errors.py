"""All errors that unibus raises on purpose, one class for each cause.

Each class has a stable `code` (the end of the problem type, `urn:unibus:problem:<code>`), an HTTP `status` and a short
`title`. The message is shown to people, so it says what is wrong and what to do. The daemon converts an error to
problem details (RFC 9457), and the client converts that back to the same class, both with `BY_CODE`.

This module must never import anything of the project, because every layer uses it.
"""

import errno
import os
from collections.abc import Mapping
from typing import TYPE_CHECKING, ClassVar

if TYPE_CHECKING:
    from ssl import SSLCertVerificationError

PROBLEM_PREFIX = "urn:unibus:problem:"


class UnibusError(Exception):
    """Base of all errors that unibus raises on purpose. `extra` holds further public members of the problem."""

    code: ClassVar[str] = "internal"
    status: ClassVar[int] = 500
    title: ClassVar[str] = "the server made a mistake"

    def __init__(self, message: str = "", /, **extra: object) -> None:
        super().__init__(message or self.title)
        self.extra: Mapping[str, object] = extra
        self.noted = False  # whether the audit trail has it already

    @property
    def message(self) -> str:
        return str(self.args[0])


# What was sent is not of the right form.


class InvalidInputError(UnibusError):
    """A value is outside its grammar: a handle, a name, a key, a parameter."""

    code, status, title = "invalid-input", 400, "a value is not of the required form"


class ListTooLongError(InvalidInputError):
    """More entries were sent, or asked for in one answer, than a list takes."""

    code, status, title = "list-too-long", 400, "a list has more entries than are taken"


class MalformedRecordError(UnibusError):
    """Bytes that are not a record: not a JWS, wrong header, bad signature, unknown type, fields amiss."""

    code, status, title = "malformed-record", 400, "this is not a well-formed signed record"


class NameInvalidError(MalformedRecordError):
    """A handle or a room's name that is too long, too short or outside its grammar."""

    code, status, title = "name-invalid", 400, "a handle or a room's name is not of the required form"


class TooLargeError(UnibusError):
    """Something is larger than its limit."""

    code, status, title = "too-large", 413, "this is larger than the limit"


class UriTooLongError(UnibusError):
    code, status, title = "uri-too-long", 414, "the request's address is longer than the limit"


class HeadersTooLargeError(UnibusError):
    code, status, title = "headers-too-large", 431, "the request's headers are larger or more than the limit"


class RequestTimeoutError(UnibusError):
    """The sender took too long to send what it had announced."""

    code, status, title = "request-timeout", 408, "the request did not arrive in time"


# Who is asking, and may they.


class SignatureMissingError(UnibusError):
    code, status, title = "signature-missing", 401, "this request must be signed"


class SignatureInvalidError(UnibusError):
    code, status, title = "signature-invalid", 401, "the request's signature does not hold"


class SignatureStaleError(UnibusError):
    """The signature's `created` is outside the window around the server's clock."""

    code, status, title = "signature-stale", 401, "the signature is too old or from the future"


class NonceReplayedError(UnibusError):
    code, status, title = "nonce-replayed", 401, "this signed request was already used"


class NonceUnknownError(UnibusError):
    """The request names a node's nonce that is not one of this node's newest. It may be signed again."""

    code, status, title = "nonce-unknown", 401, "the request names a nonce that this node does not know"


class UnknownUserError(UnibusError):
    """The signer is not in the directory, or no longer."""

    code, status, title = "unknown-user", 403, "this identity is not an active user of the bus; ask an admin to add it"


class WrongBusError(UnibusError):
    """Something that belongs to another bus: a signature, a record, a newcomer's expectation."""

    code, status, title = "wrong-bus", 403, "this belongs to another bus"


class ForbiddenError(UnibusError):
    """The signer is known and may not do this."""

    code, status, title = "forbidden", 403, "this is not allowed"


class BootstrapTokenError(UnibusError):
    code, status, title = "bootstrap-token-invalid", 403, "the bootstrap token is wrong or was already used"


# The state does not allow it.


class NotFoundError(UnibusError):
    code, status, title = "not-found", 404, "there is nothing here for you"


class HeadConflictError(UnibusError):
    """The record does not extend the log's head. `extra` carries the head: `sequence` and `hash`."""

    code, status, title = "head-conflict", 409, "the log has moved on"


class UploadConflictError(UnibusError):
    """A part of an upload that does not begin where the one before ended. `extra` carries the `offset` to go on at."""

    code, status, title = "upload-conflict", 409, "the upload does not go on here"


class ConstraintError(UnibusError):
    """A well-formed record that the log's rules refuse, whoever signs it: a handle taken, a member twice."""

    code, status, title = "constraint-violated", 422, "the log's rules do not allow this record"


class InviteUnknownError(UnibusError):
    code, status, title = "invite-unknown", 404, "this bus knows no such invite"


class InviteUsedError(UnibusError):
    code, status, title = "invite-used", 409, "this invite was used already: ask for another"


class InviteExpiredError(UnibusError):
    code, status, title = "invite-expired", 410, "this invite has expired: ask for another"


class InviteRevokedError(UnibusError):
    code, status, title = "invite-revoked", 410, "this invite was withdrawn: ask for another"


class LimitReachedError(UnibusError):
    code, status, title = "limit-reached", 422, "a limit is reached"


class QuotaExceededError(UnibusError):
    """No room is left for this in what the user, or the whole bus, may keep."""

    code, status, title = "quota-exceeded", 413, "no more may be stored"


class DigestMismatchError(UnibusError):
    """Bytes whose hash is not the one that they were announced under."""

    code, status, title = "digest-mismatch", 422, "the bytes do not have the announced digest"


# The node cannot serve now.


class StorageUnavailableError(UnibusError):
    """The store cannot read or write now: disk full, disk error, closed."""

    code, status, title = "storage-unavailable", 503, "the store cannot be read or written now"


class NoQuorumError(StorageUnavailableError):
    """No majority of the cluster's nodes can be reached, or they are just choosing a leader. Nothing was done."""

    code, status, title = "no-quorum", 503, "the cluster has no quorum now"


class DataDamagedError(UnibusError):
    """Stored data failed verification. Retrying does not help; `unibus verify` lists what is damaged."""

    code, status, title = "data-damaged", 500, "stored data is damaged"


class BrokerUnavailableError(UnibusError):
    """nats-server does not answer now."""

    code, status, title = "broker-unavailable", 503, "the message bus does not answer now"


class ServerTimeoutError(UnibusError):
    """The node took too long to do what was asked. It may have been done: read before asking for something else."""

    code, status, title = "server-timeout", 504, "the node did not finish in time"


class TooManyConnectionsError(UnibusError):
    code, status, title = "too-many-connections", 503, "the node has as many connections as it takes"


class RestoreCooldownError(UnibusError):
    """The bus was put back from a backup a moment ago. `extra` carries `retry_after`, in seconds."""

    code, status, title = "restore-cooldown", 503, "the bus was restored a moment ago and takes no requests yet"


class RateLimitedError(UnibusError):
    """More requests than an identity, or an address, may send. `extra` carries `retry_after`, in seconds."""

    code, status, title = "rate-limited", 429, "too many requests came at once"


# Only on the client's side: the server, or somebody on it, is not to be trusted. Never sent over HTTP.


class VerificationError(UnibusError):
    """Base of everything that only a faulty or lying server or sender can cause."""

    code, status, title = "verification-failed", 500, "what the server sent does not hold"


class CertificateRejectedError(VerificationError):
    """The node's certificate is not one that the client trusts: another authority, another host, expired."""

    code, status, title = "certificate-rejected", 500, "the node's certificate is not to be trusted"


class TlsDowngradedError(VerificationError):
    """A node that is reached over TLS wants the messages' plane without."""

    code, status, title = "tls-downgraded", 500, "the node asks for an unprotected connection to the bus"


class LogRolledBackError(VerificationError):
    code, status, title = "log-rolled-back", 500, "the server shows a log shorter than the one seen before"


class RoomMissingError(VerificationError):
    """A room whose log was seen is not there: hidden, or lost by a restore. Who went from a room is shown its log."""

    code, status, title = "room-missing", 500, "the server does not show a room that was there before"


class LogForkedError(VerificationError):
    code, status, title = "log-forked", 500, "the server shows a log that differs from the one seen before"


class LogInvalidError(VerificationError):
    """A record in a log from the server does not verify or breaks the log's rules."""

    code, status, title = "log-invalid", 500, "the server shows a log that breaks its own rules"


class SealedKeyMissingError(VerificationError):
    code, status, title = "sealed-key-missing", 500, "the server withholds a room key sealed to this identity"


class SealedKeyInvalidError(VerificationError):
    code, status, title = "sealed-key-invalid", 500, "a sealed room key does not open to the key in the record"


class HistoryUnreadableError(VerificationError):
    """An epoch's link to the previous key is invalid. `extra` has that `epoch` and its `signer` (a public nkey)."""

    code, status, title = "history-unreadable", 500, "part of the room's shared history cannot be decrypted"


class FrameInvalidError(VerificationError):
    """A frame that is not what a member of the room can have sent: form, signature, sender, decryption."""

    code, status, title = "frame-invalid", 500, "a message frame does not verify"


class EpochHiddenError(VerificationError):
    """A member speaks under a room key that the log does not have, as the server shows it: it may hide a removal."""

    code, status, title = "epoch-hidden", 500, "a member uses a room key that the server does not show"


class FrameReplayedError(VerificationError):
    code, status, title = "frame-replayed", 500, "a message frame was shown twice or moved"


class FrameReorderedError(VerificationError):
    """A frame that comes after later ones of its session: stored or shown in another order than it was sent in."""

    code, status, title = "frame-reordered", 500, "a message frame is not in its place"


class FrameMissingError(VerificationError):
    """Frames that were stored and are not shown: deleted or withheld. What comes after them is there all the same."""

    code, status, title = "frame-missing", 500, "message frames are missing"


class OldEpochError(VerificationError):
    """A frame sealed under a key from before a removal, sent by somebody who knew of the removal."""

    code, status, title = "old-epoch", 500, "a message frame uses a room key from before a removal"


class SignalStaleError(VerificationError):
    """A signal from longer ago than it may travel: kept back and shown later, or sent by a clock that is wrong."""

    code, status, title = "signal-stale", 500, "a signal is too old or from the future"


class BlobInvalidError(VerificationError):
    """A blob or its manifest that is not what a member of the room can have stored: altered, cut, extended, swapped."""

    code, status, title = "blob-invalid", 500, "a blob does not verify"


class BackupInvalidError(UnibusError):
    """A backup that was altered, cut, mixed up or not signed by an admin of its bus. Never sent over HTTP."""

    code, status, title = "backup-invalid", 500, "this backup does not verify"


class ReplyTimeoutError(UnibusError):
    """A question to another member that was not answered within its deadline. Base of the reasons that are known."""

    code, status, title = "reply-timeout", 504, "there was no answer in time"


class NoRespondersError(ReplyTimeoutError):
    code, status, title = "no-responders", 503, "who was asked is not listening now"


class RequestDeclinedError(ReplyTimeoutError):
    code, status, title = "declined", 403, "who was asked does not answer this"


class KeyStoreError(UnibusError):
    """An identity or secret file is missing, too widely readable, or not what it should be."""

    code, status, title = "key-store", 500, "a secret file is not safe to use"


class UnreachableError(UnibusError):
    """No answer from the daemon."""

    code, status, title = "unreachable", 503, "the daemon does not answer"


class StartupError(UnibusError):
    """The daemon will not start like this. The message names what to change."""

    code, status, title = "startup-failed", 500, "the daemon cannot start like this"


def _all(base: type[UnibusError]) -> list[type[UnibusError]]:
    return [base, *(found for sub in base.__subclasses__() for found in _all(sub))]


BY_CODE: Mapping[str, type[UnibusError]] = {error.code: error for error in _all(UnibusError)}


def from_code(code: str, message: str, extra: Mapping[str, object]) -> UnibusError:
    """The error that a problem stands for; an unknown code becomes a plain `UnibusError` with its message."""
    return BY_CODE.get(code, UnibusError)(message, **extra)


def reason_of(error: OSError) -> str:
    """Why the system refused, in its own words and in lower case, to stand in the middle of a message."""
    return (error.strerror or str(error)).lower()


def reason_by_number(error: OSError) -> str:
    """As `reason_of`, for a connection or a listener, of whose refusal asyncio gives words of its own."""
    return os.strerror(error.errno).lower() if error.errno and error.errno > 0 else reason_of(error)


def is_disk_full(error: OSError) -> bool:
    """Whether the system refused because the disk, or the user's share of it, has no more room for this."""
    return error.errno in {errno.ENOSPC, errno.EDQUOT, errno.EFBIG}


def reason_untrusted(error: "SSLCertVerificationError", option: str) -> str:
    """Why a certificate was not taken, and what to do; `option` is the one that names authorities."""
    remedy = _REMEDIES.get(error.verify_code, f"name its authority with {option}")
    return f"{error.verify_message.lower().rstrip('.')}; {remedy}"


_REMEDIES = {  # by OpenSSL's numbers: what no other authority would mend
    9: "set this machine's clock right, or wait",
    10: "its operator has to renew it, or this machine's clock is wrong",
    62: "dial a name that it has",
    64: "dial a name that it has",
}
