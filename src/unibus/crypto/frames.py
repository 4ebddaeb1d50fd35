"""The frame format: one NATS message carrying a batch of application messages, encrypted and signed together.

    offset size
    0      1    version, 1
    1      4    epoch
    5      32   Ed25519 public key of the sender's device
    37     16   session: random, new for every run of a sender and every epoch
    53     8    counter: 0, 1, 2 … within the session, below 2^32
    61     n    AES-256-GCM ciphertext and tag (RFC 5116)
    61+n   64   Ed25519 signature of the sender (RFC 8032), over a SHA-256 of the associated data and the ciphertext

Inside the ciphertext: `sent_at` (8, Unix milliseconds), the sender's head of the room log (4 + 32) and of the
directory (4 + 32), the number of messages (4), their lengths (4 each), their bytes. All numbers are big endian.
The top bit of a length marks a message that starts with headers (`model.headers`); only stored messages may have them.

The key is HKDF-SHA256 (RFC 5869) of the epoch's room key, salted with the session and bound to bus, room, epoch and
sender; the nonce is the counter. A session ends after 2^32 frames, so no nonce repeats. Bus and room are not
transmitted, but are part of the associated data and the signature, so a frame does not verify anywhere else. A skipped
counter means that a frame was withheld. Checking the sender's write permission is up to the caller.

A frame's id is the first 160 bits of the signed SHA-256, in hex.
"""

import struct
from dataclasses import dataclass
from functools import lru_cache
from hashlib import sha256
from typing import NamedTuple

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from unibus._errors import FrameInvalidError
from unibus.crypto import nkeys
from unibus.crypto.encoding import transcript
from unibus.crypto.heads import Head
from unibus.crypto.roomkey import EpochRef
from unibus.errors import TooLargeError

VERSION = 1
MAX_FRAME_BYTES = 1_000_000
MAX_COUNTER = 2**32
MAX_SESSION_BYTES = 2**40
"""Frame bytes after which a sender starts a new session, and so a new key."""
_HEADER = struct.Struct(">BI32s16sQ")
_METADATA = struct.Struct(">QI32sI32sI")
_TAG_BYTES = 16
_SIGNATURE_BYTES = 64
FRAME_OVERHEAD = _HEADER.size + _METADATA.size + _TAG_BYTES + _SIGNATURE_BYTES
MESSAGE_OVERHEAD = 4
HEADERS_FLAG = 1 << 31
_ID_BYTES = 20


class MessageWithHeaders(bytes):
    """A message that starts with headers. Other messages are plain `bytes`, and so pay nothing for the feature."""

    __slots__ = ()


@dataclass(frozen=True, slots=True)
class Purpose:
    """Domain separator for a frame's key, associated data and signature.

    Attributes:
        name: The kind of frame.
        context: What the frame belongs to, such as a blob ID. Authenticated but not transmitted.
    """

    name: str
    context: str | None = None

    def associated_data(self, epoch: EpochRef, header: bytes) -> bytes:
        """Build the AEAD associated data."""
        context = () if self.context is None else (self.context,)
        return transcript(f"unibus {self.name} v1", epoch.bus, epoch.room, header, *context)

    def signing_input(self, aad: bytes, ciphertext: bytes | memoryview) -> tuple[bytes, str]:
        """Build the bytes to sign and the frame's id. The input is prehashed, or Ed25519 would hash it twice."""
        hasher = sha256(aad)
        hasher.update(ciphertext)
        digest = hasher.digest()
        return transcript(f"unibus {self.name} signature v1", digest), digest[:_ID_BYTES].hex()


class FrameDecryptionError(FrameInvalidError):
    """A frame has a valid signature but cannot be decrypted with the room key."""


MESSAGE_PURPOSE = Purpose("frame")


def signal_purpose(recipient: str) -> Purpose:
    """Return the purpose that binds a signal to its recipient, which is a user or `all`."""
    return Purpose("signal", recipient)


class Envelope(NamedTuple):
    """The unencrypted part of a frame: epoch, signing device, session and counter. Not verified yet."""

    epoch: int
    device: nkeys.DeviceId
    session: bytes
    counter: int


class FrameContent(NamedTuple):
    """The encrypted part: when it was sent (Unix milliseconds), the heads that the sender knew, and the messages.

    `frame_id` is set by `open_frame`, and ignored when sealing.
    """

    sent_at: int
    room_head: Head
    directory_head: Head
    messages: tuple[bytes, ...]
    frame_id: str = ""


class SealedFrame(NamedTuple):
    """An encoded frame and its id."""

    data: bytes
    id: str


def _cipher(room_key: bytes, epoch: EpochRef, sender: str, session: bytes, purpose: str) -> AESGCM:
    """Derive the session cipher. Not cached: a module-level cache would keep keys after their client has closed."""
    info = epoch.bind(f"unibus {purpose} key v1", sender)
    return AESGCM(HKDF(SHA256(), length=32, salt=session, info=info).derive(room_key))


def seal_frame(
    key: nkeys.SigningKey,
    room_key: bytes,
    epoch: EpochRef,
    session: bytes,
    counter: int,
    content: FrameContent,
    purpose: Purpose = MESSAGE_PURPOSE,
) -> SealedFrame:
    """Encrypt and sign a frame.

    Args:
        key: The sender's signing key.
        room_key: The room key of `epoch`.
        epoch: The bus, room and epoch to bind the frame to.
        session: The 16-byte random session ID.
        counter: The nonce. Must be unique within the session.
        content: The messages and their metadata.
        purpose: The domain separator.

    Returns:
        The encoded frame and its id.

    Raises:
        TooLargeError: The messages do not fit in one frame, or the counter is exhausted.
    """
    if counter >= MAX_COUNTER:
        raise TooLargeError("session limit of 2^32 frames reached: start a new session")
    plaintext = _encode_content(content)
    if len(plaintext) + _HEADER.size + _TAG_BYTES + _SIGNATURE_BYTES > MAX_FRAME_BYTES:
        raise TooLargeError(f"a frame may be at most {MAX_FRAME_BYTES} bytes: send a smaller batch")
    header = _HEADER.pack(VERSION, epoch.number, nkeys.decode_public(key.public), session, counter)
    aad = purpose.associated_data(epoch, header)
    cipher = _cipher(room_key, epoch, key.public, session, purpose.name)
    ciphertext = cipher.encrypt(counter.to_bytes(12, "big"), plaintext, aad)
    signing_input, frame_id = purpose.signing_input(aad, ciphertext)
    return SealedFrame(b"".join((header, ciphertext, key.sign(signing_input))), frame_id)


def _encode_content(content: FrameContent) -> bytes:
    messages = content.messages
    metadata = _METADATA.pack(
        content.sent_at,
        content.room_head.sequence,
        content.room_head.digest,
        content.directory_head.sequence,
        content.directory_head.digest,
        len(messages),
    )
    lengths = map(_flagged_length if MessageWithHeaders in map(type, messages) else len, messages)
    return b"".join((metadata, struct.pack(f">{len(messages)}I", *lengths), *messages))


def _flagged_length(message: bytes) -> int:
    return len(message) | HEADERS_FLAG if isinstance(message, MessageWithHeaders) else len(message)


def read_envelope(frame: bytes) -> Envelope:
    """Parse a frame's header without verifying it.

    Raises:
        FrameInvalidError: The length or version is invalid.
    """
    if not FRAME_OVERHEAD <= len(frame) <= MAX_FRAME_BYTES:
        raise FrameInvalidError(
            f"invalid frame length: {len(frame)} bytes, expected {FRAME_OVERHEAD} to {MAX_FRAME_BYTES}"
        )
    version, epoch, sender, session, counter = _HEADER.unpack_from(frame)
    if version != VERSION:
        raise FrameInvalidError(f"unsupported frame version {version}: a newer unibus may be required")
    return Envelope(epoch, _device_id(sender), session, counter)


@lru_cache(maxsize=4096)
def _device_id(public_key: bytes) -> nkeys.DeviceId:
    return nkeys.DeviceId(nkeys.encode_public("U", public_key))


def _ciphertext(frame: bytes) -> memoryview:
    return memoryview(frame)[_HEADER.size : -_SIGNATURE_BYTES]


def verify_frame(
    frame: bytes, envelope: Envelope, epoch: EpochRef, purpose: Purpose = MESSAGE_PURPOSE
) -> tuple[bytes, str]:
    """Verify a frame's signature, and return its associated data and id. This does not need the room key.

    Raises:
        FrameInvalidError: The signature is invalid for this epoch and purpose.
    """
    aad = purpose.associated_data(epoch, frame[: _HEADER.size])
    signing_input, frame_id = purpose.signing_input(aad, _ciphertext(frame))
    signature = frame[-_SIGNATURE_BYTES:]
    if envelope.epoch != epoch.number or not nkeys.verify(envelope.device.nkey, signing_input, signature):
        raise FrameInvalidError("invalid frame signature: the frame was altered or belongs to another room")
    return aad, frame_id


def open_frame(
    frame: bytes, envelope: Envelope, room_key: bytes, epoch: EpochRef, purpose: Purpose = MESSAGE_PURPOSE
) -> FrameContent:
    """Verify, decrypt and parse a frame whose `envelope` came from `read_envelope`.

    Raises:
        FrameDecryptionError: The frame was encrypted with a different key.
        FrameInvalidError: The signature, counter or content is invalid.
    """
    aad, frame_id = verify_frame(frame, envelope, epoch, purpose)
    if envelope.counter >= MAX_COUNTER:
        raise FrameInvalidError(
            f"frame counter {envelope.counter} exceeds 32 bits: invalid, or in a pre-release format"
        )
    cipher = _cipher(room_key, epoch, envelope.device.nkey, envelope.session, purpose.name)
    try:
        plaintext = cipher.decrypt(envelope.counter.to_bytes(12, "big"), _ciphertext(frame), aad)
    except InvalidTag as error:
        raise FrameDecryptionError("cannot decrypt the frame with the room key") from error
    return _parse_content(plaintext, purpose, frame_id)


def _parse_content(plaintext: bytes, purpose: Purpose, frame_id: str) -> FrameContent:
    sent_at, room_seq, room_digest, dir_seq, dir_digest, count = _METADATA.unpack_from(plaintext)
    start = _METADATA.size + MESSAGE_OVERHEAD * count
    if count == 0 or start > len(plaintext):
        raise FrameInvalidError(
            f"invalid number of messages in frame: {count}, expected at least 1 and no more than fit in the frame"
        )
    lengths = struct.unpack_from(f">{count}I", plaintext, _METADATA.size)
    if start + sum(lengths) == len(plaintext):
        messages = tuple([plaintext[start : (start := start + length)] for length in lengths])
    elif purpose == MESSAGE_PURPOSE and start + sum(length & ~HEADERS_FLAG for length in lengths) == len(plaintext):
        parts = [(length, plaintext[start : (start := start + (length & ~HEADERS_FLAG))]) for length in lengths]
        messages = tuple(MessageWithHeaders(part) if length & HEADERS_FLAG else part for length, part in parts)
    else:
        raise FrameInvalidError("message lengths do not add up to the frame size")
    return FrameContent(sent_at, Head(room_seq, room_digest), Head(dir_seq, dir_digest), messages, frame_id)
