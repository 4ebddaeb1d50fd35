"""Encrypts the parts of an upload, and reproduces them after an interruption.

A part is identified by the running hash up to its end, so data is hashed once and the last hash is the blob id. A part
that differs from its journal entry is never returned. This module blocks; call it in a thread.
"""

from hashlib import sha256
from typing import NamedTuple

from unibus.client._blobs.resume import UploadJournal
from unibus.client._blobs.source import FIRST_PART_SIZE, PART_CHUNKS, PartSource, source_changed_error
from unibus.crypto.blobs import Hasher, chunk_count, sealed_size
from unibus.crypto.encoding import b64u
from unibus.errors import InvalidInputError

MAX_UNACKED_PARTS = 2
"""Parts that may await acknowledgement while the next one is being sent."""


class Part(NamedTuple):
    """A part's ciphertext, and the SHA-256 (base64url) of the blob up to the end of that part."""

    ciphertext: memoryview
    running_hash: str


class PartBuilder:
    """Builds the `count` parts of a blob, which have `size` ciphertext bytes in total."""

    def __init__(self, source: PartSource, journal: UploadJournal) -> None:
        self._source = source
        self._journal = journal
        self._hashes: dict[int, Hasher] = {0: sha256()}
        self.size = sealed_size(source.size)
        self.count = -(-chunk_count(source.size) // PART_CHUNKS)

    @property
    def recorded_count(self) -> int:
        """The number of parts in the journal, all of which may have been sent."""
        return len(self._journal.parts)

    @property
    def id(self) -> str | None:
        """The blob id, or None until all parts are in the journal."""
        return b64u(self._journal.parts[-1]) if self.recorded_count == self.count else None

    def compute_id(self) -> str:
        """Return the blob id, hashing any parts that are not in the journal yet."""
        self._hash_before(self.count)
        return b64u(self._journal.parts[-1])

    def matches_journal(self) -> bool:
        """Rebuild the recorded parts and return whether the source still matches them."""
        try:
            if self.recorded_count > self.count:
                return False
            self._hash_before(self.recorded_count)
        except InvalidInputError:
            return False
        return True

    def build(self, number: int, buffer: memoryview) -> Part:
        """Encrypt a part into the start of `buffer`.

        Raises:
            InvalidInputError: The source has changed.
        """
        hasher = self._hash_before(number).copy()
        ciphertext = buffer[: self._source.read_part(number, buffer, hasher)]
        digest = hasher.digest()
        if number == self.recorded_count:
            self._journal.add(digest)
        elif digest != self._journal.parts[number]:
            raise source_changed_error()
        # Keep the initial hash state, and the states of the parts that may have to be sent again.
        recent = range(number - MAX_UNACKED_PARTS - 1, number + 1)
        hashes = {index: state for index, state in self._hashes.items() if index == 0 or index in recent}
        self._hashes = hashes | {number + 1: hasher}
        return Part(ciphertext, b64u(digest))

    def _hash_before(self, number: int) -> Hasher:
        """Return the hash state before a part, rebuilding earlier parts if necessary."""
        start = max(index for index in self._hashes if index <= number)
        if start < number:
            buffer = memoryview(bytearray(FIRST_PART_SIZE))
            for earlier in range(start, number):
                self.build(earlier, buffer)
        return self._hashes[number]
