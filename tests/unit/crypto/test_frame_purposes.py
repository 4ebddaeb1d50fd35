"""Domain separation between frame purposes."""

import pytest

from tests.support.builders import identity
from unibus._errors import FrameInvalidError
from unibus.crypto.frames import (
    MESSAGE_PURPOSE,
    FrameContent,
    Purpose,
    open_frame,
    read_envelope,
    seal_frame,
    verify_frame,
)
from unibus.crypto.heads import Head
from unibus.crypto.roomkey import EpochRef

KEY, SESSION, REF = bytes([1]) * 32, bytes([2]) * 16, EpochRef("b" * 43, "r" * 26, 1)
CONTENT = FrameContent(1, Head(1, bytes(32)), Head(1, bytes(32)), (b"hello",))
MANIFEST, OTHER = Purpose("blob manifest", "A" * 43), Purpose("blob manifest", "B" * 42 + "A")
PURPOSES = [MESSAGE_PURPOSE, MANIFEST, OTHER, Purpose("blob manifest")]


def seal(purpose: Purpose) -> bytes:
    return seal_frame(identity("ada").signing, KEY, REF, SESSION, 0, CONTENT, purpose).data


@pytest.mark.parametrize("sealed_for", PURPOSES, ids=str)
@pytest.mark.parametrize("opened_for", PURPOSES, ids=str)
def test_frame_opens_only_for_its_purpose(sealed_for: Purpose, opened_for: Purpose) -> None:
    frame = seal(sealed_for)
    envelope = read_envelope(frame)
    if sealed_for == opened_for:
        assert open_frame(frame, envelope, KEY, REF, opened_for)._replace(frame_id="") == CONTENT
        return
    for attempt in (
        lambda: open_frame(frame, envelope, KEY, REF, opened_for),
        lambda: verify_frame(frame, envelope, REF, opened_for),
    ):
        with pytest.raises(FrameInvalidError, match="signature"):
            attempt()


def test_purposes_do_not_share_a_key() -> None:
    # Both use the same session and counter, so a shared key would reuse a nonce.
    message, manifest = seal(MESSAGE_PURPOSE), seal(MANIFEST)
    start, stop = 61, -64 - 16
    assert message[start:stop] != manifest[start:stop]
