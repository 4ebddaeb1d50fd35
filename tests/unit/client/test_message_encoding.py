"""Validation of the arguments of `Room.send`."""

from typing import Any

import pytest

from tests.support.builders import identity
from tests.vectors.frames import HEADS, SESSION
from tests.vectors.keys import EPOCH, KEY
from unibus._errors import FrameInvalidError
from unibus.client.messages import Position, encode_message
from unibus.crypto.frames import FrameContent, open_frame, read_envelope, seal_frame, signal_purpose
from unibus.errors import InvalidInputError, TooLargeError


@pytest.mark.parametrize(
    "arguments",
    [
        {"data": {"a": object()}},
        {"data": [float("nan")]},
        {"data": {"a": "\ud800"}},
        {"content_type": "text"},
        {"reply_to": "yesterday"},
        {"reply_to": "17.0"},
        {"reply_to": Position(17, 0)},
        {"headers": {"priority": 5}},
        {"headers": {"title": "\ud800"}},
    ],
)
def test_invalid_arguments(arguments: dict[str, Any]) -> None:
    with pytest.raises(InvalidInputError):
        encode_message(arguments.pop("data", "hello"), **arguments)


def test_header_size_is_limited() -> None:
    with pytest.raises(TooLargeError, match="headers are at most 16384 bytes"):
        encode_message("", headers=dict.fromkeys("ab", "x" * 9000))


def test_empty_headers_add_nothing() -> None:
    assert encode_message("hello", headers={}, reply_to=None) == b"hello"


def test_signal_cannot_have_headers() -> None:
    content, purpose = FrameContent(0, *HEADS, (encode_message({}),)), signal_purpose("all")
    frame = seal_frame(identity("ada").signing, KEY, EPOCH, SESSION, 0, content, purpose).data
    with pytest.raises(FrameInvalidError, match="lengths"):
        open_frame(frame, read_envelope(frame), KEY, EPOCH, purpose)
