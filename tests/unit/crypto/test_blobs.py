"""Chunked blob encryption and tamper detection."""

import hmac
from collections.abc import Callable, Sequence
from itertools import pairwise

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from hypothesis import given
from hypothesis import strategies as st

from tests.support.builders import seal_chunks, with_flipped_bit
from tests.support.gcm_collision import NONCE, colliding_chunk
from unibus._errors import BlobInvalidError
from unibus.crypto.blobs import (
    CHUNK_BYTES,
    COMMITMENT_BYTES,
    MAX_CHUNKS,
    MAX_PLAINTEXT_BYTES,
    SEALED_CHUNK_BYTES,
    TAG_BYTES,
    BlobDecryptor,
    BlobEncryptor,
    chunk_count,
    commitment,
    plaintext_size,
    sealed_size,
)
from unibus.errors import InvalidInputError, TooLargeError

KEY = bytes(range(32))
SIZES = [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1, 2 * CHUNK_BYTES, 2 * CHUNK_BYTES + 5]


def content(size: int) -> bytes:
    return (b"0123456789abcdef" * (size // 16 + 1))[:size]


def update(decryptor: BlobDecryptor, data: bytes) -> bytes:
    output = memoryview(bytearray(len(data) + CHUNK_BYTES))
    return bytes(output[: decryptor.update(data, output)])


def finish(decryptor: BlobDecryptor) -> bytes:
    output = memoryview(bytearray(CHUNK_BYTES))
    return bytes(output[: decryptor.finish(output)])


def decrypt(sealed: Sequence[bytes], key: bytes = KEY, first: int = 0) -> bytes:
    decryptor = BlobDecryptor(key, first)
    return b"".join(update(decryptor, piece) for piece in sealed) + finish(decryptor)


@pytest.mark.parametrize("size", SIZES)
def test_round_trip(size: int) -> None:
    sealed = seal_chunks(KEY, content(size), 0, final=True)
    assert len(sealed) == sealed_size(size)
    assert plaintext_size(len(sealed)) == size
    assert decrypt([sealed]) == content(size)


def test_documented_format() -> None:
    cipher, plaintext = AESGCM(KEY), content(CHUNK_BYTES + 3)
    key_commitment = hmac.digest(KEY, b"\0\0\0\x19unibus blob commitment v1", "sha256")
    first = cipher.encrypt(bytes(12), plaintext[:CHUNK_BYTES], None)
    last = cipher.encrypt(bytes(10) + b"\x01\x01", plaintext[CHUNK_BYTES:], None)
    assert seal_chunks(KEY, plaintext, 0, final=True) == key_commitment + first + last
    assert seal_chunks(KEY, b"", 0, final=True) == key_commitment + cipher.encrypt(bytes(11) + b"\x01", b"", None)


@given(size=st.sampled_from(SIZES), cuts=st.lists(st.integers(0, 3 * SEALED_CHUNK_BYTES), max_size=5))
def test_arbitrary_input_boundaries(size: int, cuts: list[int]) -> None:
    sealed = seal_chunks(KEY, content(size), 0, final=True)
    edges = [0, *sorted(cuts), len(sealed)]
    assert decrypt([sealed[a:b] for a, b in pairwise(edges)]) == content(size)


def test_resume_from_chunk() -> None:
    plaintext = content(3 * CHUNK_BYTES + 9)
    sealed = seal_chunks(KEY, plaintext[: 2 * CHUNK_BYTES], 0, final=False) + seal_chunks(
        KEY, plaintext[2 * CHUNK_BYTES :], 2, final=True
    )
    assert sealed == seal_chunks(KEY, plaintext, 0, final=True)
    assert decrypt([sealed[COMMITMENT_BYTES + SEALED_CHUNK_BYTES :]], first=1) == plaintext[CHUNK_BYTES:]


def test_commitment_defeats_two_key_ciphertext() -> None:
    other = bytes(32)
    chunk = colliding_chunk(KEY, other)
    contents = [AESGCM(key).decrypt(NONCE, chunk, None) for key in (KEY, other)]
    assert contents[0] != contents[1]
    assert decrypt([commitment(KEY) + chunk]) == contents[0]
    for sealed, key in ((commitment(KEY) + chunk, other), (commitment(other) + chunk, KEY), (chunk, KEY)):
        with pytest.raises(BlobInvalidError, match="another key"):
            decrypt([sealed], key)


SEALED = seal_chunks(KEY, content(3 * CHUNK_BYTES), 0, final=True)
HEAD, A, B, C = (
    SEALED[:COMMITMENT_BYTES],
    *(SEALED[COMMITMENT_BYTES + n * SEALED_CHUNK_BYTES :][:SEALED_CHUNK_BYTES] for n in range(3)),
)


@pytest.mark.parametrize(
    ("attack", "message"),
    [
        (lambda: with_flipped_bit(SEALED, 0), "another key"),
        (lambda: with_flipped_bit(SEALED, COMMITMENT_BYTES - 1), "another key"),
        (lambda: with_flipped_bit(SEALED, COMMITMENT_BYTES), "altered: chunk 0"),
        (lambda: with_flipped_bit(SEALED, COMMITMENT_BYTES + SEALED_CHUNK_BYTES + CHUNK_BYTES), "altered: chunk 1"),
        (lambda: with_flipped_bit(SEALED, len(SEALED) - 1), "altered: chunk 2"),
        (lambda: HEAD + A + B, "truncated"),
        (lambda: HEAD + A, "truncated"),
        (lambda: SEALED[:-1], "altered"),
        (lambda: b"", "altered"),
        (lambda: HEAD[:-1], "altered"),
        (lambda: HEAD, "altered"),
        (lambda: SEALED[COMMITMENT_BYTES:], "another key"),
        (lambda: SEALED + C, "extended"),
        (lambda: SEALED + b"x", "extended"),
        (lambda: SEALED + seal_chunks(KEY, b"more", 3, final=True), "extended"),
        (lambda: HEAD + B + A + C, "altered: chunk 0"),
        (lambda: HEAD + A + C, "altered: chunk 1"),
        (lambda: HEAD + A + A + B + C, "altered: chunk 1"),
        (lambda: seal_chunks(bytes(32), content(3 * CHUNK_BYTES), 0, final=True), "another key"),
        (
            lambda: HEAD + seal_chunks(bytes(32), content(CHUNK_BYTES), 0, final=True)[COMMITMENT_BYTES:],
            "altered: chunk 0",
        ),
    ],
    ids=[
        *("first bit", "the commitment's last bit", "the first chunk's first bit", "a tag", "last bit"),
        *("without the last chunk", "only the first", "without the last byte"),
        *("nothing", "a part of the commitment", "only the commitment", "no commitment", "the last twice"),
        *("a byte more", "extra valid chunk", "swapped", "one left out", "one twice", "another key"),
        "another key behind the commitment",
    ],
)
def test_tampering_is_detected(attack: Callable[[], bytes], message: str) -> None:
    with pytest.raises(BlobInvalidError, match=message):
        decrypt([attack()])


def test_unauthenticated_plaintext_is_wiped() -> None:
    decryptor = BlobDecryptor(KEY)
    assert update(decryptor, HEAD + A + b"x") == content(CHUNK_BYTES)
    output = memoryview(bytearray(2 * CHUNK_BYTES))
    with pytest.raises(BlobInvalidError):
        decryptor.update(with_flipped_bit(B, 9)[1:] + b"y", output)
    assert not any(output)


def test_chunk_limit() -> None:
    assert chunk_count(MAX_PLAINTEXT_BYTES) == MAX_CHUNKS == 2**32
    with pytest.raises(TooLargeError):
        chunk_count(MAX_PLAINTEXT_BYTES + 1)
    assert seal_chunks(KEY, b"x", MAX_CHUNKS - 1, final=True)
    with pytest.raises(TooLargeError):
        seal_chunks(KEY, b"x", MAX_CHUNKS, final=True)


def test_short_inner_chunk_is_rejected() -> None:
    with pytest.raises(InvalidInputError):
        seal_chunks(KEY, b"x", 0, final=False)


def test_oversized_chunk_is_rejected() -> None:
    output = memoryview(bytearray(2 * SEALED_CHUNK_BYTES))
    with pytest.raises(InvalidInputError):
        BlobEncryptor(KEY).encrypt_chunk(1, bytes(CHUNK_BYTES + 1), output, last=True)


def test_plaintext_size_of_short_prefix_is_zero() -> None:
    assert {plaintext_size(size) for size in range(COMMITMENT_BYTES + TAG_BYTES + 1)} == {0}
