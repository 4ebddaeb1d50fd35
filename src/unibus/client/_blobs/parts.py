"""Encrypts the parts of an upload, and reproduces them after an interruption.

A part is identified by the running hash up to its end, so data is hashed once and the last hash is the blob id. A part
that differs from its journal entry is never returned. This module blocks; call it in a thread.
"""

from hashlib import sha256
from typing import TYPE_CHECKING, NamedTuple

from unibus.client._blobs.resume import Notes
from unibus.client._blobs.source import FIRST_PART, PART_CHUNKS, Source, changed
from unibus.crypto.blobs import chunks, sealed_size
from unibus.crypto.encoding import b64u
from unibus.errors import InvalidInputError

if TYPE_CHECKING:
    from hashlib import _Hash


AHEAD = 2
"""Parts that may await acknowledgement while the next one is being sent."""


class Part(NamedTuple):
    """A part's ciphertext, and the SHA-256 (base64url) of the blob up to the end of that part."""

    sealed: memoryview
    through: str


class Parts:
    """Builds the `count` parts of a blob, which have `size` ciphertext bytes in total."""

    def __init__(self, source: Source, notes: Notes) -> None:
        self._source = source
        self._notes = notes
        self._hashes: dict[int, _Hash] = {0: sha256()}
        self.size = sealed_size(source.size)
        self.count = -(-chunks(source.size) // PART_CHUNKS)

    @property
    def noted(self) -> int:
        """The number of parts in the journal, all of which may have been sent."""
        return len(self._notes.parts)

    @property
    def id(self) -> str | None:
        """The blob id, or None until all parts are in the journal."""
        return b64u(self._notes.parts[-1]) if self.noted == self.count else None

    def whole(self) -> str:
        """Return the blob id, hashing any parts that are not in the journal yet."""
        self._hash(self.count)
        return b64u(self._notes.parts[-1])

    def recall(self) -> bool:
        """Rebuild the recorded parts and return whether the source still matches them."""
        try:
            if self.noted > self.count:
                return False
            self._hash(self.noted)
        except InvalidInputError:
            return False
        return True

    def make(self, number: int, into: memoryview) -> Part:
        """Encrypt a part into the start of `buffer`.

        Raises:
            InvalidInputError: The source has changed.
        """
        hasher = self._hash(number).copy()
        sealed = into[: self._source.part(number, into, hasher)]
        digest = hasher.digest()
        if number == self.noted:
            self._notes.add(digest)
        elif digest != self._notes.parts[number]:
            raise changed()
        # Keep the initial hash state, and the states of the parts that may have to be sent again.
        last = range(number - AHEAD - 1, number + 1)
        kept = {at: known for at, known in self._hashes.items() if at == 0 or at in last}
        self._hashes = kept | {number + 1: hasher}
        return Part(sealed, b64u(digest))

    def _hash(self, number: int) -> "_Hash":
        """Return the hash state before a part, rebuilding earlier parts if necessary."""
        known = max(at for at in self._hashes if at <= number)
        if known < number:
            into = memoryview(bytearray(FIRST_PART))
            for earlier in range(known, number):
                self.make(earlier, into)
        return self._hashes[number]
