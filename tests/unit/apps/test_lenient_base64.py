"""Decoding the base64 of other programs."""

import base64

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from unibus.apps._lenient_base64 import decode_base64


@given(st.binary(max_size=50))
@example(b"\xfb\xff")  # "+/8=" and "-_8="
def test_both_alphabets_decode_with_and_without_padding(data: bytes) -> None:
    for encoded in (base64.b64encode(data).decode(), base64.urlsafe_b64encode(data).decode()):
        assert decode_base64(encoded) == data
        assert decode_base64(encoded.rstrip("=")) == data


@pytest.mark.parametrize(("text", "reason"), [("A", "number of data characters"), ("ÄA", "ASCII")])
def test_invalid_text_is_rejected(text: str, reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        decode_base64(text)
