"""Chunked blob encryption. Each blob has its own random key, and its ID is the hash of the ciphertext.

    sealed = key commitment (32 bytes) | chunk 0 | chunk 1 | …
    chunk  = AES-256-GCM (RFC 5116) of 65,536 plaintext bytes (the last may be shorter), with a 16-byte tag
    nonce  = chunk index (11 bytes, big endian, from 0) | 0x01 for the last chunk, else 0x00
    id     = base64url of the SHA-256 of `sealed`

This is the STREAM construction (Hoang, Reyhanitabar, Rogaway and Vizár, 2015), which detects dropped, reordered, added
and truncated chunks. GCM is not key-committing: an attacker can craft chunks that decrypt differently under two keys.
The leading commitment makes the ID bind both key and content. An empty blob is one empty last chunk.

A key may encrypt at most 2^32 chunks (256 TiB) and must never be reused for different content; the caller guarantees
that. The cipher is imported lazily because the daemon only needs the size functions.
"""

import hmac
from typing import TYPE_CHECKING

from unibus.crypto.encoding import transcript
from unibus.errors import BlobInvalidError, InvalidInputError, TooLargeError

if TYPE_CHECKING:
    from cryptography.utils import Buffer

KEY_BYTES = 32
COMMITMENT = 32
CHUNK = 65_536
TAG = 16
SEALED_CHUNK = CHUNK + TAG
MAX_CHUNKS = 2**32
MAX_PLAIN = MAX_CHUNKS * CHUNK


def chunks(size: int) -> int:
    """Return the number of chunks for `size` plaintext bytes.

    Raises:
        TooLargeError: The size exceeds what one key may encrypt.
    """
    if size > MAX_PLAIN:
        raise TooLargeError("blob exceeds 2^32 chunks (256 TiB): split it into several blobs")
    return max(1, -(-size // CHUNK))


def sealed_size(size: int) -> int:
    """Return the encrypted size of `size` plaintext bytes.

    Raises:
        TooLargeError: The size exceeds what one key may encrypt.
    """
    return COMMITMENT + size + TAG * chunks(size)


def opened_size(sealed: int) -> int:
    """Return how many plaintext bytes the first `encrypted_size` bytes of a blob hold."""
    whole, rest = divmod(max(0, sealed - COMMITMENT), SEALED_CHUNK)
    return whole * CHUNK + max(0, rest - TAG)


def commitment(key: bytes) -> bytes:
    """Compute the 32-byte key commitment, an HMAC-SHA-256 (RFC 2104) under `key`."""
    return hmac.digest(key, transcript("unibus blob commitment v1"), "sha256")


def _nonce(number: int, last: bool) -> bytes:
    return number.to_bytes(11, "big") + bytes([last])


class Sealer:
    """Encrypts a blob chunk by chunk into the caller's buffer, to avoid allocations."""

    def __init__(self, key: bytes) -> None:
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM

        self._cipher = AESGCM(key)
        self._commitment = commitment(key)

    def seal(self, number: int, plain: "Buffer", into: memoryview, *, last: bool) -> int:
        """Encrypt one chunk into the start of `output`. Chunk 0 is preceded by the key commitment.

        Returns:
            The number of bytes written.

        Raises:
            InvalidInputError: The chunk has the wrong size.
            TooLargeError: `index` exceeds the chunk limit.
        """
        size = len(plain)
        if size > CHUNK or (size < CHUNK and not last):
            raise InvalidInputError(f"invalid chunk size {size}: expected {CHUNK} bytes, or fewer in the last chunk")
        if number >= MAX_CHUNKS:
            raise TooLargeError("blob exceeds 2^32 chunks (256 TiB): split it into several blobs")
        begin = 0 if number else COMMITMENT
        into[:begin] = self._commitment[:begin]
        return begin + self._cipher.encrypt_into(_nonce(number, last), plain, None, into[begin : begin + size + TAG])


class Opener:
    """Decrypts a blob incrementally, starting at chunk `first_chunk`.

    The key commitment is checked before chunk 0. A chunk that could be the last is buffered until `finish`. Earlier
    output is authentic and in order, but only `finish` proves that it is complete.
    """

    def __init__(self, key: bytes, first: int = 0) -> None:
        from cryptography.exceptions import InvalidTag
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM

        self._cipher, self._invalid = AESGCM(key), InvalidTag  # avoids an import per chunk
        self._commitment = b"" if first else commitment(key)  # the bytes still expected
        self._number = first
        self._rest = bytearray(SEALED_CHUNK)
        self._kept = 0

    def update(self, data: "Buffer", into: memoryview) -> int:
        """Decrypt every chunk that cannot be the last one.

        Args:
            data: The next encrypted bytes.
            output: Receives the plaintext. Must fit `data` plus one chunk.

        Returns:
            The number of bytes written.

        Raises:
            BlobInvalidError: The data fails authentication.
        """
        view, size = self._after_commitment(memoryview(data)), 0
        while view:
            # Decrypt complete chunks without copying; buffer partial ones.
            if not self._kept and len(view) > SEALED_CHUNK:
                chunk, view = view[:SEALED_CHUNK], view[SEALED_CHUNK:]
            elif self._kept == SEALED_CHUNK:
                chunk, self._kept = memoryview(self._rest), 0
            else:
                piece = view[: SEALED_CHUNK - self._kept]
                self._rest[self._kept : self._kept + len(piece)] = piece
                self._kept, view = self._kept + len(piece), view[len(piece) :]
                continue
            size += self._open(chunk, into[size:], last=False)
        return size

    def finish(self, into: memoryview) -> int:
        """Decrypt the last chunk into `output` and return its size.

        Raises:
            BlobInvalidError: The blob was altered or truncated.
        """
        return self._open(memoryview(self._rest)[: self._kept], into, last=True)

    def _after_commitment(self, view: memoryview) -> memoryview:
        size = min(len(view), len(self._commitment))
        if view[:size] != self._commitment[:size]:
            raise BlobInvalidError("the blob was altered, or encrypted with another key than the one in its manifest")
        self._commitment = self._commitment[size:]
        return view[size:]

    def _open(self, sealed: memoryview, into: memoryview, *, last: bool) -> int:
        size = max(0, len(sealed) - TAG)
        if not self._try(sealed, into[:size], last=last):
            other = self._try(sealed, into[:size], last=not last)
            into[:size] = bytes(size)  # a failed decryption still writes unauthenticated plaintext
            if not other:
                raise BlobInvalidError(f"the blob was altered: chunk {self._number} failed authentication")
            raise BlobInvalidError(
                "the blob is truncated" if last else "the blob was extended: data follows its last chunk"
            )
        self._number += 1
        return size

    def _try(self, sealed: memoryview, into: memoryview, *, last: bool) -> bool:
        try:
            self._cipher.decrypt_into(_nonce(self._number, last), sealed, None, into)
        except self._invalid:
            return False
        return True
