"""Validation, rate limits and error replies of the ingest service. No I/O."""

import hashlib
import re
from dataclasses import dataclass

from unibus._errors import BrokerUnavailableError, StorageUnavailableError
from unibus._util.rate_limit import TokenBuckets
from unibus.crypto.encoding import b64u, dump_json
from unibus.errors import ForbiddenError, InvalidInputError, QuotaExceededError, RateLimitedError, TooLargeError
from unibus.model.subjects import inbox_prefix

FRAME_RATE = 1_500
"""Frames per second that one user may store through one node."""
FRAME_BURST = 10_000
"""Frames that one user may store through one node in a burst."""
BYTE_RATE = 256 << 20
BYTE_BURST = 5 * BYTE_RATE
FLOOD_RATE = 2_500
"""Rejected frames and delivery requests per second beyond which a user is disconnected.

A well-behaved client stays below this: a connection covers at most 500 rooms, and each retries once per `RETRY_AFTER`.
"""
FLOOD_BURST = 4_000
"""The burst allowed above `FLOOD_RATE`, and the most messages of one user that may wait for their handler."""
RETRY_AFTER = 0.25
"""Seconds that a rate-limited sender should wait."""
HEADER_BYTES = 64
"""Reserved for the deduplication header, which counts towards nats-server's `max_payload`."""
MAX_REPLY_LENGTH = 256
_FLOOD_UNIT_BYTES = 128 << 10
_MAX_TRACKED_USERS = 10_000
_SUBJECT_TOKEN = re.compile(r"[\w-]{1,64}", re.ASCII)
_LITERAL_SUBJECT = re.compile(r"[\w-]+(?:\.[\w-]+)+", re.ASCII)


@dataclass(frozen=True, slots=True)
class Rejection:
    """Why a frame was not acknowledged. Codes 429 and 503 are retryable; all others are final.

    With `pending`, the node is still trying to store the frame, so the sender need not retry.
    """

    code: int
    type: str
    description: str
    pending: bool = False

    def encode(self) -> bytes:
        """Return the reply, in the format of a JetStream PubAck error."""
        error: dict[str, object] = {"code": self.code, "type": self.type, "description": self.description}
        if self.type == RateLimitedError.code:
            error["retry_after"] = RETRY_AFTER
        if self.pending:
            error["pending"] = True
        return dump_json({"error": error})


NOT_A_WRITER = Rejection(403, ForbiddenError.code, "no write permission in this room: ask one of its owners")
DEVICE_REVOKED = Rejection(403, ForbiddenError.code, "the frame's device was revoked: send from another device")
STILL_PENDING = Rejection(
    503, BrokerUnavailableError.code, "the node is busy, and has not stored the frame yet", pending=True
)


def rate_limited(limit: str) -> Rejection:
    """Reject a frame because its sender exceeds `limit`."""
    return Rejection(429, RateLimitedError.code, f"rate limit exceeded: {limit}")


def unavailable(reason: str) -> Rejection:
    """Reject a frame because of a temporary problem on the node."""
    return Rejection(503, BrokerUnavailableError.code, reason)


def over_quota(error: QuotaExceededError | StorageUnavailableError) -> Rejection:
    """Reject a frame because its sender has stored too much, or the disk is nearly full."""
    return Rejection(507, error.code, error.message)


def is_valid_reply_subject(reply: str, user: str | None) -> bool:
    """Return whether `reply` is empty or a subject without wildcards in the inbox of `user`; None allows any inbox."""
    if not reply:
        return True
    prefix = "_INBOX" if user is None else f"{inbox_prefix(user)}."
    return len(reply) <= MAX_REPLY_LENGTH and reply.startswith(prefix) and bool(_LITERAL_SUBJECT.fullmatch(reply))


def is_valid_subject_token(token: str) -> bool:
    """Return whether `token` is safe between two dots of a NATS subject.

    Unless auth is enforced, nats-server lets clients put any token in a subject.
    """
    return bool(_SUBJECT_TOKEN.fullmatch(token))


def check_frame(room: str, size: int, max_payload: int) -> Rejection | None:
    """Check the room id from a frame's subject, and the frame's size in bytes."""
    if not is_valid_subject_token(room):
        return Rejection(400, InvalidInputError.code, "invalid room id in the subject")
    if size > (limit := max_payload - HEADER_BYTES):
        return Rejection(413, TooLargeError.code, f"frame of {size} bytes exceeds the limit of {limit} bytes")
    return None


def deduplication_id(subject: str, frame: bytes) -> str:
    """Derive a frame's `Nats-Msg-Id`. The subject names the sender, so nobody can use up another user's ids."""
    digest = hashlib.sha256(subject.encode() + b" ")
    digest.update(frame)
    return b64u(digest.digest()[:24])


class SenderRateLimiter:
    """Token buckets per user. Sizes are in bytes, and `now` is in seconds of a monotonic clock."""

    def __init__(self) -> None:
        self._frames = TokenBuckets(FRAME_RATE, FRAME_BURST, _MAX_TRACKED_USERS)
        self._kibibytes = TokenBuckets(BYTE_RATE >> 10, BYTE_BURST >> 10, _MAX_TRACKED_USERS)
        self._unstored = TokenBuckets(FLOOD_RATE, FLOOD_BURST, _MAX_TRACKED_USERS)

    def acquire(self, user: str, size: int, now: float) -> Rejection | None:
        """Take the tokens for one frame, or return the limit that it exceeds."""
        if self._frames.acquire_or_delay(user, now) > 0:
            return rate_limited(f"{FRAME_RATE} frames per second per user")
        if self._kibibytes.acquire_or_delay(user, now, size >> 10) > 0:
            return rate_limited(f"{BYTE_RATE >> 20} MiB per second per user")
        return None

    def try_acquire_unstored(self, user: str, size: int, now: float) -> bool:
        """Take the tokens for a rejected frame or a delivery request. Return False if `user` is flooding."""
        return self._unstored.acquire_or_delay(user, now, 1 + size // _FLOOD_UNIT_BYTES) == 0
