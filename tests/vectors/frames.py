"""Vectors for frames: exact bytes for a fixed session and counter, and invalid frames."""

from dataclasses import asdict, replace

from tests.support import forging
from tests.support.builders import first_identity, user
from tests.vectors.keys import EPOCH, KEY
from unibus._errors import FrameInvalidError
from unibus.crypto import nkeys
from unibus.crypto.encoding import b64u
from unibus.crypto.frames import (
    HEADERS_FLAG,
    MAX_COUNTER,
    FrameContent,
    MessageWithHeaders,
    seal_frame,
)
from unibus.crypto.heads import Head
from unibus.crypto.roomkey import EpochRef
from unibus.model.headers import add_headers

Json = dict[str, object]
SESSION = bytes(range(16))
HEADS = Head(5, bytes([5] * 32)), Head(9, bytes([9] * 32))
REGIONS = {
    "version": 0,
    "epoch": 4,
    "sender": 5,
    "session": 37,
    "high half of the counter": 56,
    "counter": 60,
    "ciphertext": 61,
    "tag": -65,
    "signature": -1,
}


def frame_vectors() -> Json:
    """Build `frames.json`."""
    valid = [
        _valid_case("one message", 0, (b"hello",)),
        _valid_case("the same as the second frame of the session", 1, (b"hello",)),
        _valid_case("three messages, one of them empty", 2, (b"hello", b"", "wörld".encode())),
        _valid_case("the last frame of a session", MAX_COUNTER - 1, (b"",)),
        _valid_case("the second message has headers", 3, (b"a", add_headers({"content_type": "a/b"}, b"b"), b"c")),
    ]
    content = FrameContent(1_800_000_000_123, *HEADS, (b"hello",))
    frame = seal_frame(first_identity("ada").signing, KEY, EPOCH, SESSION, 0, content).data
    bob = seal_frame(first_identity("bob").signing, KEY, EPOCH, SESSION, 0, content).data
    invalid = [
        _invalid_case(f"a bit flipped in the {region}", _flip(frame, offset)) for region, offset in REGIONS.items()
    ]
    invalid += [
        _invalid_case("moved to another room", frame, replace(EPOCH, room="a" * 26)),
        _invalid_case("moved to another bus", frame, replace(EPOCH, bus=b64u(bytes(32)))),
        _invalid_case("read as of another epoch", frame, replace(EPOCH, number=3)),
        _invalid_case("another room key", frame, key=bytes(32)),
        _invalid_case("another sender's key in the header", frame[:5] + nkeys.decode_public(user("bob")) + frame[37:]),
        _invalid_case("another sender's signature on it", frame[:-64] + bob[-64:]),
        _invalid_case("truncated", frame[:-1]),
        _invalid_case("truncated to its header", frame[:61]),
        _invalid_case("one extra byte", frame + b"\0"),
        _invalid_case("empty input", b""),
    ]
    for comment, count, lengths, data in (
        ("no messages", 0, [], b""),
        ("lengths that add up to less", 1, [4], b"hello"),
        ("lengths that add up to more", 1, [6], b"hello"),
        ("a flagged length that adds up to more", 1, [HEADERS_FLAG | 6], b"hello"),
        ("more messages than lengths", 3, [5], b"hello"),
        ("a number of messages that overflows 32 bits", 2**32 - 1, [5], b"hello"),
    ):
        plaintext = forging.frame_plaintext(content, count, lengths, data)
        invalid.append(
            _invalid_case(f"validly signed and encrypted: {comment}", forging.frame(plaintext, KEY, EPOCH, SESSION))
        )
    plaintext = forging.frame_plaintext(content, 1, [5], b"hello")
    for comment, forged in (
        ("a future version", forging.frame(plaintext, KEY, EPOCH, SESSION, version=2)),
        ("a counter over 32 bits", forging.frame(plaintext, KEY, EPOCH, SESSION, counter=MAX_COUNTER)),
        ("a truncated plaintext", forging.frame(plaintext[:50], KEY, EPOCH, SESSION)),
    ):
        invalid.append(_invalid_case(f"validly signed and encrypted: {comment}", forged))
    return {
        "comment": "Frames are deterministic for the same inputs. Clients must reject those in `invalid`.",
        "frames": valid,
        "invalid": invalid,
    }


def _valid_case(comment: str, counter: int, messages: tuple[bytes, ...]) -> Json:
    content = FrameContent(1_800_000_000_123, *HEADS, messages)
    frame, frame_id = seal_frame(first_identity("ada").signing, KEY, EPOCH, SESSION, counter, content)
    return {
        "comment": comment,
        "seed": first_identity("ada").seed,
        **_epoch_fields(EPOCH, KEY),
        "session_hex": SESSION.hex(),
        "counter": counter,
        "sent_at_ms": content.sent_at,
        "room_head": {"sequence": HEADS[0].sequence, "hash": HEADS[0].hash},
        "directory_head": {"sequence": HEADS[1].sequence, "hash": HEADS[1].hash},
        "messages_hex": [message.hex() for message in messages],
        "with_headers": [index for index, message in enumerate(messages) if isinstance(message, MessageWithHeaders)],
        "frame_hex": frame.hex(),
        "id": frame_id,
    }


def _invalid_case(comment: str, frame: bytes, epoch: EpochRef = EPOCH, *, key: bytes = KEY) -> Json:
    return {"comment": comment, **_epoch_fields(epoch, key), "frame_hex": frame.hex(), "error": FrameInvalidError.code}


def _epoch_fields(epoch: EpochRef, key: bytes) -> Json:
    return {**asdict(epoch), "room_key_hex": key.hex()}


def _flip(frame: bytes, offset: int) -> bytes:
    changed = bytearray(frame)
    changed[offset] ^= 1
    return bytes(changed)
