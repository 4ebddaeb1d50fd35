"""Frame encryption, signatures and parsing."""

from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support import forging
from tests.support.builders import first_identity
from unibus._errors import FrameInvalidError
from unibus.crypto import nkeys
from unibus.crypto.encoding import b64u, transcript
from unibus.crypto.frames import (
    FRAME_OVERHEAD,
    MAX_COUNTER,
    MAX_FRAME_BYTES,
    MESSAGE_PURPOSE,
    FrameContent,
    open_frame,
    read_envelope,
    seal_frame,
)
from unibus.crypto.heads import Head
from unibus.crypto.identity import IdentityKeys
from unibus.crypto.roomkey import EpochRef
from unibus.errors import TooLargeError

ADA, BOB = first_identity("ada"), first_identity("bob")
EPOCH = EpochRef(b64u(b"\7" * 32), "a" * 26, 3)
KEY, SESSION = bytes(range(32)), bytes(range(16))
CONTENT = FrameContent(1_800_000_000_123, Head(5, b"\5" * 32), Head(9, b"\x09" * 32), (b"hello", b"", b"world"))


def seal(
    content: FrameContent = CONTENT,
    *,
    by: IdentityKeys = ADA,
    key: bytes = KEY,
    epoch: EpochRef = EPOCH,
    counter: int = 0,
) -> bytes:
    return seal_frame(by.signing, key, epoch, SESSION, counter, content).data


def read(frame: bytes, key: bytes = KEY, epoch: EpochRef = EPOCH) -> FrameContent:
    return open_frame(frame, read_envelope(frame), key, epoch)._replace(frame_id="")


FRAME = seal()


def forge(plaintext: bytes, *, version: int = 1, counter: int = 0) -> bytes:
    return forging.frame(plaintext, KEY, EPOCH, SESSION, version=version, counter=counter)


def inner(count: int, lengths: Sequence[int], data: bytes) -> bytes:
    return forging.frame_plaintext(CONTENT, count, lengths, data)


def test_round_trip() -> None:
    envelope = read_envelope(FRAME)
    assert (envelope.epoch, envelope.device, envelope.session, envelope.counter) == (3, ADA.device, SESSION, 0)
    assert read(FRAME) == CONTENT


def test_documented_format() -> None:
    assert forge(inner(3, [5, 0, 5], b"helloworld")) == FRAME


@given(st.lists(st.binary(max_size=50), min_size=1, max_size=20), st.integers(0, MAX_COUNTER - 1))
def test_arbitrary_messages_round_trip(messages: list[bytes], counter: int) -> None:
    content = CONTENT._replace(messages=tuple(messages))
    frame = seal(content, counter=counter)
    assert read(frame) == content
    assert len(frame) == FRAME_OVERHEAD + 4 * len(messages) + sum(map(len, messages))


@given(st.integers(0, len(FRAME) - 1), st.integers(1, 255))
def test_modified_byte_is_detected(offset: int, flip: int) -> None:
    with pytest.raises(FrameInvalidError):
        read(FRAME[:offset] + bytes([FRAME[offset] ^ flip]) + FRAME[offset + 1 :])


@given(st.integers(0, len(FRAME) - 1), st.binary(min_size=1, max_size=80))
def test_truncation_and_extension_are_detected(length: int, extra: bytes) -> None:
    for frame in (FRAME[:length], FRAME + extra, extra + FRAME):
        with pytest.raises(FrameInvalidError):
            read(frame)


@given(st.binary(max_size=400))
def test_random_bytes_are_rejected(data: bytes) -> None:
    for frame in (data, b"\1" + data, FRAME[:61] + data):
        with pytest.raises(FrameInvalidError):
            read(frame)


@pytest.mark.parametrize(
    "other_epoch",
    [replace(EPOCH, bus=b64u(b"\x08" * 32)), replace(EPOCH, room="b" * 26), replace(EPOCH, number=4)],
    ids=["bus", "room", "epoch"],
)
def test_frame_is_bound_to_bus_room_and_epoch(other_epoch: EpochRef) -> None:
    # An attacker may have both room keys, so the signature must catch this.
    with pytest.raises(FrameInvalidError, match="signature"):
        read(FRAME, KEY, other_epoch)


def test_wrong_key_and_forged_sender_are_rejected() -> None:
    with pytest.raises(FrameInvalidError, match="room key"):
        read(FRAME, bytes(32))
    # Bob has the room key, and swaps the sender between his frame and Ada's.
    bob = seal(by=BOB)
    for head, tail in ((FRAME, bob), (bob, FRAME)):
        with pytest.raises(FrameInvalidError, match="signature"):
            read(head[:61] + tail[61:])
        with pytest.raises(FrameInvalidError):
            read(head[:-64] + tail[-64:])


def test_re_signed_frame_does_not_decrypt() -> None:
    # Bob, without the room key, signs Ada's ciphertext as his own: the key is bound to the sender.
    header = forging.FRAME_HEADER.pack(1, 3, nkeys.decode_public(BOB.device.nkey), SESSION, 0)
    aad = transcript("unibus frame v1", EPOCH.bus, EPOCH.room, header)
    stolen = header + FRAME[61:-64] + BOB.signing.sign(MESSAGE_PURPOSE.signing_input(aad, FRAME[61:-64])[0])
    with pytest.raises(FrameInvalidError, match="room key"):
        read(stolen)


@pytest.mark.parametrize(
    "frame",
    [
        forge(inner(0, [], b"")),
        forge(inner(1, [6], b"hello")),
        forge(inner(1, [4], b"hello")),
        forge(inner(2, [5], b"hello")),
        forge(inner(2**32 - 1, [5], b"hello")),
        forge(inner(2, [2**32 - 1, 6], b"hello")),
        forge(inner(1, [5], b"hello")[:60]),
        forge(b""),
        forge(inner(1, [5], b"hello"), version=2),
        forge(inner(1, [5], b"hello"), version=0),
        forge(inner(1, [5], b"hello"), counter=MAX_COUNTER),
        forge(inner(1, [5], b"hello"), counter=2**64 - 1),
    ],
    ids=[
        "none",
        "short",
        "long",
        "missing",
        "huge count",
        "overflow",
        "truncated",
        "empty",
        "v2",
        "v0",
        "counter over budget",
        "largest counter",
    ],
)
def test_malformed_signed_frame_is_rejected(frame: bytes) -> None:
    with pytest.raises(FrameInvalidError):
        read(frame)


def test_small_order_sender_is_rejected() -> None:
    # A lenient verifier accepts this signature for any message under the identity point.
    header = forging.FRAME_HEADER.pack(1, 3, b"\1" + bytes(31), SESSION, 0)
    with pytest.raises(FrameInvalidError, match="signature"):
        read(header + FRAME[61:-64] + b"\1" + bytes(63))


def test_keystream_is_never_reused() -> None:
    frames = [seal(counter=counter) for counter in range(4)]
    frames.append(seal_frame(ADA.signing, KEY, EPOCH, bytes(16), 0, CONTENT).data)
    frames.append(seal(by=BOB))
    frames.append(seal(epoch=replace(EPOCH, number=4)))
    for first, second in pairwise(sorted(frame[61:-64] for frame in frames)):
        assert first[:16] != second[:16]


def test_size_and_counter_limits() -> None:
    capacity = MAX_FRAME_BYTES - FRAME_OVERHEAD - 4
    largest = seal(CONTENT._replace(messages=(bytes(capacity),)))
    assert len(largest) == MAX_FRAME_BYTES
    assert read(largest).messages == (bytes(capacity),)
    with pytest.raises(TooLargeError, match="smaller batch"):
        seal(CONTENT._replace(messages=(bytes(capacity + 1),)))
    with pytest.raises(TooLargeError, match="start a new session"):
        seal(counter=MAX_COUNTER)
    with pytest.raises(FrameInvalidError, match="length"):
        read_envelope(bytes(MAX_FRAME_BYTES + 1))
