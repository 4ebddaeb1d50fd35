"""The unibus exception hierarchy.

The daemon serializes these errors as problem details (RFC 9457), and the client maps them back to the same classes
through `BY_CODE`. Messages are shown to users, so they say what failed and what to do.

Every layer uses this module, so it must not import other unibus modules.
"""

import errno
import os
from collections.abc import Mapping
from typing import TYPE_CHECKING

from unibus.errors import ForbiddenError, InvalidInputError, UnibusError, VerificationError

if TYPE_CHECKING:
    from ssl import SSLCertVerificationError

PROBLEM_PREFIX = "urn:unibus:problem:"


# Malformed requests


class ListTooLongError(InvalidInputError):
    """A request contains, or asks for, more entries than the limit allows."""

    code, status, title = "list-too-long", 400, "List Too Long"


class MalformedRecordError(UnibusError):
    """A record has an invalid JWS encoding, header, signature, type or field."""

    code, status, title = "malformed-record", 400, "Malformed Record"


class NameInvalidError(MalformedRecordError):
    """A handle or room name has an invalid length or contains invalid characters."""

    code, status, title = "name-invalid", 400, "Invalid Name"


class UriTooLongError(UnibusError):
    """The request target exceeds the length limit."""

    code, status, title = "uri-too-long", 414, "URI Too Long"


class HeadersTooLargeError(UnibusError):
    """The request headers exceed the size or count limit."""

    code, status, title = "headers-too-large", 431, "Request Header Fields Too Large"


class RequestTimeoutError(UnibusError):
    """The client did not finish sending its request in time."""

    code, status, title = "request-timeout", 408, "Request Timeout"


# Authentication and authorization


class SignatureMissingError(UnibusError):
    """The request is unsigned, but the route requires a signature."""

    code, status, title = "signature-missing", 401, "Signature Required"


class SignatureInvalidError(UnibusError):
    """The request signature is malformed or does not verify."""

    code, status, title = "signature-invalid", 401, "Invalid Signature"


class SignatureStaleError(UnibusError):
    """The signature's `created` time is too far from the server's clock, in either direction."""

    code, status, title = "signature-stale", 401, "Stale Signature"


class NonceReplayedError(UnibusError):
    """The request is a replay of an earlier signed request."""

    code, status, title = "nonce-replayed", 401, "Nonce Already Used"


class NonceUnknownError(UnibusError):
    """The request uses a server nonce that this node did not issue recently. Sign it again and retry."""

    code, status, title = "nonce-unknown", 401, "Unknown Nonce"


class WrongBusError(UnibusError):
    """A signature, record or expected bus ID refers to a different bus."""

    code, status, title = "wrong-bus", 403, "Wrong Bus"


class RecoveryCodeRequiredError(ForbiddenError):
    """The user has a recovery code, and this change must be signed with it."""

    code, status, title = "recovery-code-required", 403, "Recovery Code Required"


class BootstrapTokenError(UnibusError):
    """The bootstrap token is wrong or has already been used."""

    code, status, title = "bootstrap-token-invalid", 403, "Invalid Bootstrap Token"
    default_message = "the bootstrap token is wrong or was already used"


# Conflicts with the current state


class HeadConflictError(UnibusError):
    """The record does not extend the log's current head, whose `sequence` and `hash` are in `extra`."""

    code, status, title = "head-conflict", 409, "Head Conflict"


class UploadConflictError(UnibusError):
    """An upload part does not start where the previous one ended. `extra` has the `offset` to resume from."""

    code, status, title = "upload-conflict", 409, "Upload Offset Conflict"


class InviteUnknownError(UnibusError):
    """The invite does not exist on this bus."""

    code, status, title = "invite-unknown", 404, "Unknown Invite"


class InviteUsedError(UnibusError):
    """The invite has already been redeemed."""

    code, status, title = "invite-used", 409, "Invite Already Used"


class InviteExpiredError(UnibusError):
    """The invite has expired."""

    code, status, title = "invite-expired", 410, "Invite Expired"


class InviteRevokedError(UnibusError):
    """The invite has been revoked."""

    code, status, title = "invite-revoked", 410, "Invite Revoked"


class DigestMismatchError(UnibusError):
    """The content does not match its declared digest."""

    code, status, title = "digest-mismatch", 422, "Digest Mismatch"


# Availability


class StorageUnavailableError(UnibusError):
    """The store cannot be read or written, for example because the disk is full or the store is closed."""

    code, status, title = "storage-unavailable", 503, "Storage Unavailable"


class NoQuorumError(StorageUnavailableError):
    """A majority of nodes is unreachable or a leader election is in progress. Nothing was changed."""

    code, status, title = "no-quorum", 503, "No Quorum"


class NodeOutdatedError(StorageUnavailableError):
    """A newer node has written data that this node cannot use until it is upgraded. Another node may serve it."""

    code, status, title = "node-outdated", 503, "Node Outdated"


class DataDamagedError(UnibusError):
    """Stored data failed verification. Retrying does not help; `unibus verify` lists what is damaged."""

    code, status, title = "data-damaged", 500, "Data Damaged"


class CheckIncompleteError(UnibusError):
    """`unibus verify` found no damage, but could not check everything."""

    code, status, title = "check-incomplete", 503, "Check Incomplete"


class BrokerUnavailableError(UnibusError):
    """nats-server is not responding."""

    code, status, title = "broker-unavailable", 503, "Broker Unavailable"


class ServerTimeoutError(UnibusError):
    """The node timed out handling the request. It may still have taken effect, so read the state to find out."""

    code, status, title = "server-timeout", 504, "Server Timeout"


class TooManyConnectionsError(UnibusError):
    """The node has reached its connection limit."""

    code, status, title = "too-many-connections", 503, "Too Many Connections"


class RestoreCooldownError(UnibusError):
    """The bus was just restored and is not accepting requests yet. `extra` has `retry_after`, in seconds."""

    code, status, title = "restore-cooldown", 503, "Restore Cooldown"


# Client-side verification failures, never sent over HTTP


class TlsDowngradedError(VerificationError):
    """A node reached over HTTPS advertises a NATS connection without TLS."""

    code, status, title = "tls-downgraded", 500, "TLS Downgrade"


class LogRolledBackError(VerificationError):
    """The server returned a shorter log than this client has already verified."""

    code, status, title = "log-rolled-back", 500, "Log Rolled Back"


class RoomMissingError(VerificationError):
    """The server no longer serves a room that this client has seen.

    The room is being hidden or was lost in a restore. Removal cannot cause this: former members can still read the log
    up to their removal.
    """

    code, status, title = "room-missing", 500, "Room Missing"


class LogForkedError(VerificationError):
    """The server returned a log that diverges from the one this client has already verified."""

    code, status, title = "log-forked", 500, "Log Forked"


class LogInvalidError(VerificationError):
    """The server returned a record that does not verify or violates the log's rules."""

    code, status, title = "log-invalid", 500, "Invalid Log"


class SealedKeyMissingError(VerificationError):
    """The server withholds a room key that was sealed to this identity."""

    code, status, title = "sealed-key-missing", 500, "Sealed Key Missing"


class SealedKeyInvalidError(VerificationError):
    """A sealed key cannot be decrypted or does not match the key commitment in its record."""

    code, status, title = "sealed-key-invalid", 500, "Invalid Sealed Key"


class UserKeyUnreadableError(SealedKeyInvalidError):
    """A room key was sealed to a user key that another of the user's devices published without sharing it."""

    code, status, title = "user-key-unreadable", 500, "Unreadable User Key"


class HistoryUnreadableError(VerificationError):
    """An epoch's link to the previous key is invalid. `extra` has that `epoch` and its `signer` (a public nkey)."""

    code, status, title = "history-unreadable", 500, "History Unreadable"


class FrameInvalidError(VerificationError):
    """A frame is malformed, has an invalid signature or sender, or cannot be decrypted."""

    code, status, title = "frame-invalid", 500, "Invalid Frame"


class DeviceUnknownError(FrameInvalidError):
    """A frame's signer is not in the directory: the frame is forged, or the server hides a new device."""

    code, status, title = "device-unknown", 500, "Unknown Device"


class EpochHiddenError(VerificationError):
    """A frame uses an epoch that is missing from the server's log. The server may be hiding a removal."""

    code, status, title = "epoch-hidden", 500, "Hidden Epoch"


class FrameReplayedError(VerificationError):
    """A frame was delivered twice or moved to another position in the stream."""

    code, status, title = "frame-replayed", 500, "Frame Replayed"


class FrameReorderedError(VerificationError):
    """A frame was delivered after later frames of the same session."""

    code, status, title = "frame-reordered", 500, "Frame Out of Order"


class OldEpochError(VerificationError):
    """A frame uses a room key from before a removal that its sender knew about."""

    code, status, title = "old-epoch", 500, "Outdated Epoch"


class SignalStaleError(VerificationError):
    """A signal's timestamp is outside the accepted window: it was delayed, or a clock is wrong."""

    code, status, title = "signal-stale", 500, "Stale Signal"


class BlobInvalidError(VerificationError):
    """A blob or its manifest was modified, truncated, extended or swapped."""

    code, status, title = "blob-invalid", 500, "Invalid Blob"


# Other local errors, never sent over HTTP


class UnrecognizedError(UnibusError):
    """A newer node sent an error code that this version does not know.

    `status` is the one that the node sent, and decides whether to retry. `extra` has the node's code as `problem`.
    """

    code, status, title = "unrecognized", 500, "Unrecognized Error"


class BackupInvalidError(UnibusError):
    """A backup is modified, truncated, inconsistent, or not signed by an admin of its bus."""

    code, status, title = "backup-invalid", 500, "Invalid Backup"


class UnreachableError(UnibusError):
    """The daemon cannot be reached or did not respond."""

    code, status, title = "unreachable", 503, "Server Unreachable"


class StartupError(UnibusError):
    """The daemon cannot start. The message says what to change."""

    code, status, title = "startup-failed", 500, "Startup Failed"


class ConfigurationError(StartupError):
    """The daemon's settings are invalid or do not fit its data directory, so another attempt would fail too."""

    code, status, title = "configuration-invalid", 500, "Invalid Configuration"


def _with_subclasses(base: type[UnibusError]) -> list[type[UnibusError]]:
    return [base, *(descendant for sub in base.__subclasses__() for descendant in _with_subclasses(sub))]


BY_CODE: Mapping[str, type[UnibusError]] = {error.code: error for error in _with_subclasses(UnibusError)}


def describe_os_error(error: OSError) -> str:
    """Return the OS error text in lower case, for use inside a message."""
    return (error.strerror or str(error)).lower()


def describe_errno(error: OSError) -> str:
    """Return the standard text for the errno, which asyncio replaces with its own in socket errors."""
    return os.strerror(error.errno).lower() if error.errno and error.errno > 0 else describe_os_error(error)


def is_disk_full(error: OSError) -> bool:
    """Return whether the error means a full disk, an exhausted disk quota or a file size limit."""
    return error.errno in {errno.ENOSPC, errno.EDQUOT, errno.EFBIG}


def is_rollback(error: BaseException) -> bool:
    """Return whether the server's logs lack records that were verified, which `unibus rollback accept` resolves.

    The class does not tell: a single sender can also cause a `LogRolledBackError` or a `LogForkedError`.
    """
    return isinstance(error, VerificationError) and error.extra.get("rollback") is True


def is_wrong_url(error: UnibusError) -> bool:
    """Return whether something responded at a node's URL, but with another protocol or as another web site."""
    return error.extra.get("wrong_url") is True


def describe_certificate_error(error: "SSLCertVerificationError", option: str) -> str:
    """Explain why a certificate was rejected and how to fix it; `option` is the flag that sets the CA."""
    hint = _CERTIFICATE_HINTS.get(error.verify_code, f"specify its certificate authority with {option}")
    return f"{error.verify_message.lower().rstrip('.')}; {hint}"


_CERTIFICATE_HINTS = {  # OpenSSL verify codes that trusting another CA would not fix
    9: "correct this machine's clock, or wait",
    10: "ask the operator to renew it, or correct this machine's clock",
    62: "connect with a host name or address listed in the certificate",
    64: "connect with a host name or address listed in the certificate",
}
