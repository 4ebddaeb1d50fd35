"""Blobs as they leave the client: one random key a blob, its bytes in sealed chunks, its id the hash of all that.

    sealed = commitment to the key (32 bytes) | chunk 0 | chunk 1 | …
    chunk  = AES-256-GCM (RFC 5116) of 65,536 plaintext bytes, the last of fewer or as many; tag of 16 bytes
    nonce  = chunk's number (11 bytes, big endian, from 0) | 0x01 in the last chunk, else 0x00
    id     = base64url of the SHA-256 of `sealed`

The chunks are the STREAM construction (Hoang, Reyhanitabar, Rogaway and Vizár, 2015): one left out, moved, added or cut
off does not open. But who chooses two keys can make chunks that open under both, to two contents. So the commitment
comes first, and the id fixes key and content. An empty blob is one empty last chunk. The budget is 2^32 chunks a key,
256 TiB. A key must never seal two different contents: `client._blobs.blobs` shows how it keeps that. Does no I/O.

What opens and seals is loaded when it is first done: a daemon does neither.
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
    """How many chunks `size` plaintext bytes make. Raises TooLargeError beyond the budget of one key."""
    if size > MAX_PLAIN:
        raise TooLargeError("a blob has at most 2^32 chunks, 256 TiB: store it in pieces")
    return max(1, -(-size // CHUNK))


def sealed_size(size: int) -> int:
    """How many bytes `size` plaintext bytes become. Raises as `chunks`."""
    return COMMITMENT + size + TAG * chunks(size)


def opened_size(sealed: int) -> int:
    """How many plaintext bytes are in the first `sealed` bytes of a blob; of all, what `sealed_size` was given."""
    whole, rest = divmod(max(0, sealed - COMMITMENT), SEALED_CHUNK)
    return whole * CHUNK + max(0, rest - TAG)


def commitment(key: bytes) -> bytes:
    """32 bytes that fix `key` without telling it: HMAC-SHA-256 (RFC 2104) under the key."""
    return hmac.digest(key, transcript("unibus blob commitment v1"), "sha256")


def _nonce(number: int, last: bool) -> bytes:
    return number.to_bytes(11, "big") + bytes([last])


class Sealer:
    """Encrypts a blob's chunks one by one, into existing memory: allocating new memory would take longer."""

    def __init__(self, key: bytes) -> None:
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM

        self._cipher = AESGCM(key)
        self._commitment = commitment(key)

    def seal(self, number: int, plain: "Buffer", into: memoryview, *, last: bool) -> int:
        """Seal chunk `number` to the beginning of `into`, chunk 0 behind the commitment; how many bytes it became.

        Raises InvalidInputError for bytes that cannot be that chunk, TooLargeError beyond the budget.
        """
        size = len(plain)
        if size > CHUNK or (size < CHUNK and not last):
            raise InvalidInputError("only a blob's last chunk may be short, and none is longer")
        if number >= MAX_CHUNKS:
            raise TooLargeError("a blob has at most 2^32 chunks, 256 TiB: store it in pieces")
        begin = 0 if number else COMMITMENT
        into[:begin] = self._commitment[:begin]
        return begin + self._cipher.encrypt_into(_nonce(number, last), plain, None, into[begin : begin + size + TAG])


class Opener:
    """Decrypts a blob's chunks as they arrive, from chunk `first` on, and names what is wrong with them.

    Before chunk 0 it expects the commitment, which must match the key. What may be the last chunk is held back until
    `finish`. Everything given out before is authentic and in its place, but only after `finish` is it known to be
    complete.
    """

    def __init__(self, key: bytes, first: int = 0) -> None:
        from cryptography.exceptions import InvalidTag
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM

        self._cipher, self._invalid = AESGCM(key), InvalidTag  # to import it for each chunk would take its time
        self._commitment = b"" if first else commitment(key)  # what has yet to come of it
        self._number = first
        self._rest = bytearray(SEALED_CHUNK)
        self._kept = 0

    def update(self, data: "Buffer", into: memoryview) -> int:
        """Open all chunks that cannot be the last to the beginning of `into`; how many bytes they are.

        `into` has room for `data` and one chunk more. Raises BlobInvalidError.
        """
        view, size = self._after_commitment(memoryview(data)), 0
        while view:
            # A chunk that came in one piece is opened where it lies; of others the pieces are put together first.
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
        """Open the last chunk to the beginning of `into`; how many bytes it is. Raises BlobInvalidError."""
        return self._open(memoryview(self._rest)[: self._kept], into, last=True)

    def _after_commitment(self, view: memoryview) -> memoryview:
        size = min(len(view), len(self._commitment))
        if view[:size] != self._commitment[:size]:
            raise BlobInvalidError("the blob was altered, or sealed with another key than its manifest names")
        self._commitment = self._commitment[size:]
        return view[size:]

    def _open(self, sealed: memoryview, into: memoryview, *, last: bool) -> int:
        size = max(0, len(sealed) - TAG)
        if not self._try(sealed, into[:size], last=last):
            other = self._try(sealed, into[:size], last=not last)
            into[:size] = bytes(size)  # what does not open leaves its bytes there all the same
            if not other:
                raise BlobInvalidError(f"the blob was altered: its chunk {self._number} is not what was stored there")
            raise BlobInvalidError(
                "the blob is cut short" if last else "the blob goes on after its end: it was extended"
            )
        self._number += 1
        return size

    def _try(self, sealed: memoryview, into: memoryview, *, last: bool) -> bool:
        try:
            self._cipher.decrypt_into(_nonce(self._number, last), sealed, None, into)
        except self._invalid:
            return False
        return True
