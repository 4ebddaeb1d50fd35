"""Frames: what one NATS message of a room carries. One or more application messages, encrypted once, signed once.

    offset size
    0      1    version, 1
    1      4    epoch
    5      32   sender's Ed25519 public key
    37     16   session: random, new for every run of a sender and every epoch
    53     8    counter: 0, 1, 2 … within the session, below 2^32
    61     n    AES-256-GCM ciphertext and tag (RFC 5116)
    61+n   64   Ed25519 signature of the sender (RFC 8032), over a SHA-256 of all that is bound and the ciphertext

Inside the ciphertext: `sent_at` (8, Unix milliseconds), the sender's head of the room log (4 + 32) and of the
directory (4 + 32), the number of messages (4), their lengths (4 each), their bytes. All numbers are big endian.

The key is HKDF-SHA256 (RFC 5869) of the epoch's room key, salted with the session and bound to bus, room, epoch and
sender; the nonce is the counter. A session's key is thus used once per counter value, and a session ends at 2^32
frames, which is the nonce budget. Bus and room are not in the frame: they are in the associated data and under the
signature, so a frame moved elsewhere does not verify. A skipped counter means that a frame was withheld.
Never decides whether the sender may write: `client` does.
"""

import struct
from dataclasses import dataclass
from functools import lru_cache
from hashlib import sha256
from typing import TYPE_CHECKING, NamedTuple

from unibus.crypto import nkeys
from unibus.crypto.encoding import further, transcript
from unibus.crypto.heads import Head
from unibus.crypto.roomkey import EpochRef
from unibus.errors import FrameInvalidError, TooLargeError

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

VERSION = 1
MAX_FRAME = 1_000_000
MAX_COUNTER = 2**32
SESSION_BYTES = 2**40
"""How much one session's key should encrypt, in bytes of frames: its sender begins another session before more."""
_HEADER = struct.Struct(">BI32s16sQ")
_INNER = struct.Struct(">QI32sI32sI")
OVERHEAD = _HEADER.size + _INNER.size + 16 + 64
PER_MESSAGE = 4


@dataclass(frozen=True, slots=True)
class Purpose:
    """What a frame is used for. Key, associated data and signature depend on it, so a frame cannot be used for another.

    `about` names what the frame belongs to, such as a blob. It is authenticated, but not part of the frame.
    """

    name: str
    about: str | None = None

    def bind(self, epoch: EpochRef, header: bytes) -> bytes:
        """The data that is authenticated in addition to the ciphertext, see `encoding.transcript`."""
        bound = _begun(f"unibus {self.name} v1", epoch.bus, epoch.room) + further(header)
        return bound if self.about is None else bound + further(self.about.encode())

    def signed(self, bound: bytes, sealed: bytes | memoryview) -> bytes:
        """What is signed: a digest, because Ed25519 reads its input twice, and slowly."""
        digest = sha256(bound)
        digest.update(sealed)
        return _begun(f"unibus {self.name} signature v1") + further(digest.digest())


_begun = lru_cache(maxsize=4096)(transcript)


class OtherKey(FrameInvalidError):
    """A frame that its sender did sign, and that the room's key does not open."""


MESSAGES = Purpose("frame")


@lru_cache(maxsize=4096)
def signal_purpose(to: str) -> Purpose:
    """Signals to `to`: one user, or all. They cannot be used as messages, nor as signals to others."""
    return Purpose("signal", to)


class Envelope(NamedTuple):
    """The unencrypted part of a frame: epoch, sender (`U…`), session and counter. Not verified yet."""

    epoch: int
    sender: str
    session: bytes
    counter: int


class Content(NamedTuple):
    """The encrypted part: when it was sent (Unix milliseconds), the heads that the sender knew, and the messages."""

    sent_at: int
    room_head: Head
    directory_head: Head
    messages: tuple[bytes, ...]


def _cipher(room_key: bytes, epoch: EpochRef, sender: str, session: bytes, purpose: str) -> "AESGCM":
    """Derive the session cipher. Not cached: a module-level cache would keep keys after their client has closed."""
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM
    from cryptography.hazmat.primitives.hashes import SHA256
    from cryptography.hazmat.primitives.kdf.hkdf import HKDF

    info = epoch.bind(f"unibus {purpose} key v1", sender)
    return AESGCM(HKDF(SHA256(), length=32, salt=session, info=info).derive(room_key))


def seal_frame(
    key: nkeys.SigningKey,
    room_key: bytes,
    epoch: EpochRef,
    session: bytes,
    counter: int,
    content: Content,
    purpose: Purpose = MESSAGES,
) -> bytes:
    """The frame's bytes.

    Raises TooLargeError when the messages do not fit into one frame or the session is used up.
    """
    if counter >= MAX_COUNTER:
        raise TooLargeError("this session has sent its 2^32 frames: begin another")
    messages = content.messages
    facts = _INNER.pack(
        content.sent_at,
        content.room_head.sequence,
        content.room_head.digest,
        content.directory_head.sequence,
        content.directory_head.digest,
        len(messages),
    )
    inner = b"".join((facts, struct.pack(f">{len(messages)}I", *map(len, messages)), *messages))
    if len(inner) + _HEADER.size + 80 > MAX_FRAME:
        raise TooLargeError(f"a frame is at most {MAX_FRAME} bytes: send less at once")
    header = _HEADER.pack(VERSION, epoch.number, nkeys.decode_public(key.public), session, counter)
    bound = purpose.bind(epoch, header)
    cipher = _cipher(room_key, epoch, key.public, session, purpose.name)
    sealed = cipher.encrypt(counter.to_bytes(12, "big"), inner, bound)
    return b"".join((header, sealed, key.sign(purpose.signed(bound, sealed))))


def read_envelope(frame: bytes) -> Envelope:
    """The frame's header. Raises FrameInvalidError for what cannot be a frame."""
    if not OVERHEAD <= len(frame) <= MAX_FRAME:
        raise FrameInvalidError("a frame of this length cannot be")
    version, epoch, sender, session, counter = _HEADER.unpack_from(frame)
    if version != VERSION:
        raise FrameInvalidError(f"a frame of version {version}: a newer unibus may know it")
    return Envelope(epoch, _sender_text(sender), session, counter)


@lru_cache(maxsize=4096)
def _sender_text(sender: bytes) -> str:
    return nkeys.encode_public("U", sender)


def _sealed(frame: bytes) -> memoryview:
    return memoryview(frame)[_HEADER.size : -64]


def verify_frame(frame: bytes, envelope: Envelope, epoch: EpochRef, purpose: Purpose = MESSAGES) -> bytes:
    """Check the signature, which takes no key; returns the authenticated data.

    `envelope` comes from `read_envelope`. Raises FrameInvalidError.
    """
    bound = purpose.bind(epoch, frame[: _HEADER.size])
    signed = purpose.signed(bound, _sealed(frame))
    if envelope.epoch != epoch.number or not nkeys.verify(envelope.sender, signed, frame[-64:]):
        raise FrameInvalidError("a frame whose signature does not hold: it was altered, or made for another room")
    return bound


def open_frame(
    frame: bytes, envelope: Envelope, room_key: bytes, epoch: EpochRef, purpose: Purpose = MESSAGES
) -> Content:
    """Verify, decrypt and parse a frame. `envelope` comes from `read_envelope`. Raises FrameInvalidError, OtherKey."""
    from cryptography.exceptions import InvalidTag

    bound = verify_frame(frame, envelope, epoch, purpose)
    if envelope.counter >= MAX_COUNTER:
        raise FrameInvalidError(
            f"frame counter {envelope.counter} exceeds 32 bits: invalid, or in a pre-release format"
        )
    cipher = _cipher(room_key, epoch, envelope.sender, envelope.session, purpose.name)
    try:
        inner = cipher.decrypt(envelope.counter.to_bytes(12, "big"), _sealed(frame), bound)
    except InvalidTag as error:
        raise OtherKey("a frame that the room's key does not open") from error
    return _take_apart(inner)


def _take_apart(inner: bytes) -> Content:
    sent_at, room_seq, room_digest, dir_seq, dir_digest, count = _INNER.unpack_from(inner)
    start = _INNER.size + PER_MESSAGE * count
    if count == 0 or start > len(inner):
        raise FrameInvalidError("a frame whose number of messages is wrong")
    lengths = struct.unpack_from(f">{count}I", inner, _INNER.size)
    if start + sum(lengths) != len(inner):
        raise FrameInvalidError("a frame whose lengths do not add up")
    messages = tuple([inner[start : (start := start + length)] for length in lengths])
    return Content(sent_at, Head(room_seq, room_digest), Head(dir_seq, dir_digest), messages)
