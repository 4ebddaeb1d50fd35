"""Chunked blob encryption. Each blob has its own random key, and its ID is the hash of the ciphertext.

    sealed = key commitment (32 bytes) | chunk 0 | chunk 1 | …
    chunk  = AES-256-GCM (RFC 5116) of 65,536 plaintext bytes (the last may be shorter), with a 16-byte tag
    nonce  = chunk index (11 bytes, big endian, from 0) | 0x01 for the last chunk, else 0x00
    id     = base64url of the SHA-256 of `sealed`

This is the STREAM construction (Hoang, Reyhanitabar, Rogaway and Vizár, 2015), which detects dropped, reordered, added
and truncated chunks. GCM is not key-committing: an attacker can craft chunks that decrypt differently under two keys.
The leading commitment makes the ID bind both key and content. An empty blob is one empty last chunk.

A key may encrypt at most 2^32 chunks (256 TiB) and must never be reused for different content; the caller guarantees
that.
"""

import hmac
from typing import Protocol, Self

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.utils import Buffer

from unibus._errors import BlobInvalidError
from unibus.crypto.encoding import transcript
from unibus.errors import InvalidInputError, TooLargeError

KEY_BYTES = 32
COMMITMENT_BYTES = 32
CHUNK_BYTES = 65_536
TAG_BYTES = 16
SEALED_CHUNK_BYTES = CHUNK_BYTES + TAG_BYTES
MAX_CHUNKS = 2**32
MAX_PLAINTEXT_BYTES = MAX_CHUNKS * CHUNK_BYTES


def chunk_count(size: int) -> int:
    """Return the number of chunks for `size` plaintext bytes.

    Raises:
        TooLargeError: The size exceeds what one key may encrypt.
    """
    if size > MAX_PLAINTEXT_BYTES:
        raise TooLargeError("blob exceeds 2^32 chunks (256 TiB): split it into several blobs")
    return max(1, -(-size // CHUNK_BYTES))


def sealed_size(size: int) -> int:
    """Return the encrypted size of `size` plaintext bytes.

    Raises:
        TooLargeError: The size exceeds what one key may encrypt.
    """
    return COMMITMENT_BYTES + size + TAG_BYTES * chunk_count(size)


def plaintext_size(encrypted_size: int) -> int:
    """Return how many plaintext bytes the first `encrypted_size` bytes of a blob hold."""
    full_chunks, remainder = divmod(max(0, encrypted_size - COMMITMENT_BYTES), SEALED_CHUNK_BYTES)
    return full_chunks * CHUNK_BYTES + max(0, remainder - TAG_BYTES)


class Hasher(Protocol):
    """The running SHA-256 of a blob's ciphertext. `hashlib` has no public type for it."""

    def update(self, data: bytes | memoryview, /) -> None:
        """Add `data` to the hash."""

    def digest(self) -> bytes:
        """Return the hash of the data so far."""

    def copy(self) -> Self:
        """Return an independent copy."""


def commitment(key: bytes) -> bytes:
    """Compute the 32-byte key commitment, an HMAC-SHA-256 (RFC 2104) under `key`."""
    return hmac.digest(key, transcript("unibus blob commitment v1"), "sha256")


def _nonce(index: int, *, last: bool) -> bytes:
    return index.to_bytes(11, "big") + bytes([last])


class BlobEncryptor:
    """Encrypts a blob chunk by chunk into the caller's buffer, to avoid allocations."""

    def __init__(self, key: bytes) -> None:

        self._cipher = AESGCM(key)
        self._commitment = commitment(key)

    def encrypt_chunk(self, index: int, plaintext: Buffer, output: memoryview, *, last: bool) -> int:
        """Encrypt one chunk into the start of `output`. Chunk 0 is preceded by the key commitment.

        Returns:
            The number of bytes written.

        Raises:
            InvalidInputError: The chunk has the wrong size.
            TooLargeError: `index` exceeds the chunk limit.
        """
        size = len(plaintext)
        if size > CHUNK_BYTES or (size < CHUNK_BYTES and not last):
            raise InvalidInputError(
                f"invalid chunk size {size}: expected {CHUNK_BYTES} bytes, or fewer in the last chunk"
            )
        if index >= MAX_CHUNKS:
            raise TooLargeError("blob exceeds 2^32 chunks (256 TiB): split it into several blobs")
        offset = 0 if index else COMMITMENT_BYTES
        output[:offset] = self._commitment[:offset]
        return offset + self._cipher.encrypt_into(
            _nonce(index, last=last), plaintext, None, output[offset : offset + size + TAG_BYTES]
        )


class BlobDecryptor:
    """Decrypts a blob incrementally, starting at chunk `first_chunk`.

    The key commitment is checked before chunk 0. A chunk that could be the last is buffered until `finish`. Earlier
    output is authentic and in order, but only `finish` proves that it is complete.
    """

    def __init__(self, key: bytes, first_chunk: int = 0) -> None:

        self._cipher = AESGCM(key)
        self._commitment = b"" if first_chunk else commitment(key)  # the bytes still expected
        self._index = first_chunk
        self._buffer = bytearray(SEALED_CHUNK_BYTES)
        self._buffered = 0

    def update(self, data: Buffer, output: memoryview) -> int:
        """Decrypt every chunk that cannot be the last one into `output`, and return the number of bytes written.

        `output` must fit `data` plus one chunk.

        Raises:
            BlobInvalidError: The data fails authentication.
        """
        view = self._consume_commitment(memoryview(data))
        size = 0
        while view:
            # Decrypt complete chunks without copying; buffer partial ones.
            if not self._buffered and len(view) > SEALED_CHUNK_BYTES:
                chunk = view[:SEALED_CHUNK_BYTES]
                view = view[SEALED_CHUNK_BYTES:]
            elif self._buffered == SEALED_CHUNK_BYTES:
                chunk = memoryview(self._buffer)
                self._buffered = 0
            else:
                piece = view[: SEALED_CHUNK_BYTES - self._buffered]
                self._buffer[self._buffered : self._buffered + len(piece)] = piece
                self._buffered += len(piece)
                view = view[len(piece) :]
                continue
            size += self._decrypt(chunk, output[size:], last=False)
        return size

    def finish(self, output: memoryview) -> int:
        """Decrypt the last chunk into `output` and return its size.

        Raises:
            BlobInvalidError: The blob was altered or truncated.
        """
        return self._decrypt(memoryview(self._buffer)[: self._buffered], output, last=True)

    def _consume_commitment(self, view: memoryview) -> memoryview:
        size = min(len(view), len(self._commitment))
        if view[:size] != self._commitment[:size]:
            raise BlobInvalidError("the blob was altered, or encrypted with another key than the one in its manifest")
        self._commitment = self._commitment[size:]
        return view[size:]

    def _decrypt(self, sealed: memoryview, output: memoryview, *, last: bool) -> int:
        size = max(0, len(sealed) - TAG_BYTES)
        if not self._try_decrypt(sealed, output[:size], last=last):
            wrong_last_flag = self._try_decrypt(sealed, output[:size], last=not last)
            output[:size] = bytes(size)  # a failed decryption still writes unauthenticated plaintext
            if not wrong_last_flag:
                raise BlobInvalidError(f"the blob was altered: chunk {self._index} failed authentication")
            raise BlobInvalidError(
                "the blob is truncated" if last else "the blob was extended: data follows its last chunk"
            )
        self._index += 1
        return size

    def _try_decrypt(self, sealed: memoryview, output: memoryview, *, last: bool) -> bool:
        try:
            self._cipher.decrypt_into(_nonce(self._index, last=last), sealed, None, output)
        except InvalidTag:
            return False
        return True
