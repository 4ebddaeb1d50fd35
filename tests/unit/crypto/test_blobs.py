"""Chunked blob encryption and tamper detection."""

import hmac
from collections.abc import Callable, Sequence
from itertools import pairwise

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from hypothesis import given
from hypothesis import strategies as st

from tests.support.builders import flipped, seal_chunks
from tests.unit.crypto.two_keys import NONCE, chunk_of_two_keys
from unibus.crypto.blobs import (
    CHUNK,
    COMMITMENT,
    MAX_CHUNKS,
    MAX_PLAIN,
    SEALED_CHUNK,
    TAG,
    Opener,
    Sealer,
    chunks,
    commitment,
    opened_size,
    sealed_size,
)
from unibus.errors import BlobInvalidError, InvalidInputError, TooLargeError

KEY = bytes(range(32))
SIZES = [0, 1, CHUNK - 1, CHUNK, CHUNK + 1, 2 * CHUNK, 2 * CHUNK + 5]


def content(size: int) -> bytes:
    return (b"0123456789abcdef" * (size // 16 + 1))[:size]


def update(opener: Opener, data: bytes) -> bytes:
    into = memoryview(bytearray(len(data) + CHUNK))
    return bytes(into[: opener.update(data, into)])


def finish(opener: Opener) -> bytes:
    into = memoryview(bytearray(CHUNK))
    return bytes(into[: opener.finish(into)])


def opened(sealed: Sequence[bytes], key: bytes = KEY, first: int = 0) -> bytes:
    opener = Opener(key, first)
    return b"".join(update(opener, piece) for piece in sealed) + finish(opener)


@pytest.mark.parametrize("size", SIZES)
def test_what_was_sealed_opens(size: int) -> None:
    sealed = seal_chunks(KEY, content(size), 0, ends=True)
    assert len(sealed) == sealed_size(size)
    assert opened_size(len(sealed)) == size
    assert opened([sealed]) == content(size)


def test_the_form_is_the_documented_one() -> None:
    cipher, plain = AESGCM(KEY), content(CHUNK + 3)
    committed = hmac.digest(KEY, b"\0\0\0\x19unibus blob commitment v1", "sha256")
    first = cipher.encrypt(bytes(12), plain[:CHUNK], None)
    last = cipher.encrypt(bytes(10) + b"\x01\x01", plain[CHUNK:], None)
    assert seal_chunks(KEY, plain, 0, ends=True) == committed + first + last
    assert seal_chunks(KEY, b"", 0, ends=True) == committed + cipher.encrypt(bytes(11) + b"\x01", b"", None)


@given(size=st.sampled_from(SIZES), cuts=st.lists(st.integers(0, 3 * SEALED_CHUNK), max_size=5))
def test_however_it_arrives(size: int, cuts: list[int]) -> None:
    sealed = seal_chunks(KEY, content(size), 0, ends=True)
    edges = [0, *sorted(cuts), len(sealed)]
    assert opened([sealed[a:b] for a, b in pairwise(edges)]) == content(size)


def test_it_may_be_sealed_and_opened_from_a_chunk_on() -> None:
    plain = content(3 * CHUNK + 9)
    sealed = seal_chunks(KEY, plain[: 2 * CHUNK], 0, ends=False) + seal_chunks(KEY, plain[2 * CHUNK :], 2, ends=True)
    assert sealed == seal_chunks(KEY, plain, 0, ends=True)
    assert opened([sealed[COMMITMENT + SEALED_CHUNK :]], first=1) == plain[CHUNK:]


def test_a_chunk_that_two_keys_open_is_a_blob_of_one_of_them_only() -> None:
    other = bytes(32)
    chunk = chunk_of_two_keys(KEY, other)
    contents = [AESGCM(key).decrypt(NONCE, chunk, None) for key in (KEY, other)]
    assert contents[0] != contents[1]
    assert opened([commitment(KEY) + chunk]) == contents[0]
    for sealed, key in ((commitment(KEY) + chunk, other), (commitment(other) + chunk, KEY), (chunk, KEY)):
        with pytest.raises(BlobInvalidError, match="another key"):
            opened([sealed], key)


WHOLE = seal_chunks(KEY, content(3 * CHUNK), 0, ends=True)
HEAD, A, B, C = WHOLE[:COMMITMENT], *(WHOLE[COMMITMENT + n * SEALED_CHUNK :][:SEALED_CHUNK] for n in range(3))


@pytest.mark.parametrize(
    ("attack", "name"),
    [
        (lambda: flipped(WHOLE, 0), "another key"),
        (lambda: flipped(WHOLE, COMMITMENT - 1), "another key"),
        (lambda: flipped(WHOLE, COMMITMENT), "altered: chunk 0"),
        (lambda: flipped(WHOLE, COMMITMENT + SEALED_CHUNK + CHUNK), "altered: chunk 1"),
        (lambda: flipped(WHOLE, len(WHOLE) - 1), "altered: chunk 2"),
        (lambda: HEAD + A + B, "truncated"),
        (lambda: HEAD + A, "truncated"),
        (lambda: WHOLE[:-1], "altered"),
        (lambda: b"", "altered"),
        (lambda: HEAD[:-1], "altered"),
        (lambda: HEAD, "altered"),
        (lambda: WHOLE[COMMITMENT:], "another key"),
        (lambda: WHOLE + C, "extended"),
        (lambda: WHOLE + b"x", "extended"),
        (lambda: WHOLE + seal_chunks(KEY, b"more", 3, ends=True), "extended"),
        (lambda: HEAD + B + A + C, "altered: chunk 0"),
        (lambda: HEAD + A + C, "altered: chunk 1"),
        (lambda: HEAD + A + A + B + C, "altered: chunk 1"),
        (lambda: seal_chunks(bytes(32), content(3 * CHUNK), 0, ends=True), "another key"),
        (lambda: HEAD + seal_chunks(bytes(32), content(CHUNK), 0, ends=True)[COMMITMENT:], "altered: chunk 0"),
    ],
    ids=[
        *("first bit", "the commitment's last bit", "the first chunk's first bit", "a tag", "last bit"),
        *("without the last chunk", "only the first", "without the last byte"),
        *("nothing", "a part of the commitment", "only the commitment", "no commitment", "the last twice"),
        *("a byte more", "extra valid chunk", "swapped", "one left out", "one twice", "another key"),
        "another key behind the commitment",
    ],
)
def test_every_attack_has_its_name(attack: Callable[[], bytes], name: str) -> None:
    with pytest.raises(BlobInvalidError, match=name):
        opened([attack()])


def test_nothing_of_a_bad_chunk_comes_out() -> None:
    opener = Opener(KEY)
    assert update(opener, HEAD + A + b"x") == content(CHUNK)
    into = memoryview(bytearray(2 * CHUNK))
    with pytest.raises(BlobInvalidError):
        opener.update(flipped(B, 9)[1:] + b"y", into)
    assert not any(into)


def test_the_budget_of_a_key_is_kept() -> None:
    assert chunks(MAX_PLAIN) == MAX_CHUNKS == 2**32
    with pytest.raises(TooLargeError):
        chunks(MAX_PLAIN + 1)
    assert seal_chunks(KEY, b"x", MAX_CHUNKS - 1, ends=True)
    with pytest.raises(TooLargeError):
        seal_chunks(KEY, b"x", MAX_CHUNKS, ends=True)


def test_only_the_last_chunk_is_short() -> None:
    with pytest.raises(InvalidInputError):
        seal_chunks(KEY, b"x", 0, ends=False)


def test_no_chunk_is_longer() -> None:
    into = memoryview(bytearray(2 * SEALED_CHUNK))
    with pytest.raises(InvalidInputError):
        Sealer(KEY).seal(1, bytes(CHUNK + 1), into, last=True)


def test_what_has_no_whole_byte_of_content_yet_opens_to_none() -> None:
    assert {opened_size(size) for size in range(COMMITMENT + TAG + 1)} == {0}
