"""Counts how many bytes of blobs each user and the whole bus store, and enforces their quotas. Pure.

An upload counts in full from its beginning, so two that begin at the same time cannot both take the last space.
"""

from collections import Counter
from dataclasses import dataclass

from unibus.errors import QuotaExceededError, TooLargeError, UploadConflictError
from unibus.server.store.blobs.interface import Place

OVERHEAD = 3 * 16_384
"""Bytes that each blob counts in addition to its own, so that very many tiny ones are not free.

On disk each is a directory and two files, and most file systems have one inode for every 16 KiB."""

OTHERS = 8
"""Nodes of a cluster beside this one, at most."""


@dataclass(frozen=True, slots=True)
class BlobLimits:
    """The most bytes of one blob, of all blobs of one user, and of all blobs."""

    blob: int = 10 << 30
    user: int = 10 << 30
    total: int = 100 << 30


class Ledger:
    """What counts towards the quotas, by place."""

    def __init__(self, limits: BlobLimits) -> None:
        self._limits = limits
        self._sizes: dict[Place, int] = {}
        self._by_owner: Counter[str] = Counter()
        self.total = 0
        self._begun: Counter[str] = Counter()  # here since the last count, by owner

    def places(self) -> set[Place]:
        """Everything that is counted."""
        return set(self._sizes)

    def note(self, place: Place, size: int) -> None:
        """Count something that exists, even if it exceeds a quota."""
        self.release(place)
        cost = size + OVERHEAD
        self._sizes[place] = cost
        self._by_owner[place.owner] += cost
        self.total += cost

    def reserve(self, place: Place, size: int) -> bool:
        """Count a new upload; False if it is counted already.

        Raises TooLargeError, QuotaExceededError, UploadConflictError if it was begun with another size.
        """
        if size > self._limits.blob:
            raise TooLargeError(f"a blob has at most {self._limits.blob} bytes here", limit=self._limits.blob)
        cost = size + OVERHEAD
        if place in self._sizes:
            if self._sizes[place] != cost:
                raise UploadConflictError("this upload was begun with another size: give it up first", offset=0)
            return False
        if self._by_owner[place.owner] + cost > self._limits.user:
            left = max(0, self._limits.user - self._by_owner[place.owner])
            raise QuotaExceededError(
                f"blob quota exceeded ({left} bytes left): delete some of your blobs", remaining=left
            )
        if self.total + cost > self._limits.total:
            raise QuotaExceededError("the bus may store no more blobs: delete some, or ask its operator for more room")
        self.note(place, size)
        return True

    def counting(self) -> None:
        """What all nodes have taken in up to now is about to be noted."""
        self._begun.clear()

    def unsure(self, place: Place) -> bool:
        """Whether, with the upload that begins here, it is time to count again what all nodes have taken in.

        That is when a limit would be exceeded if each of the others had taken in as much since the last count.
        """
        self._begun[place.owner] += self._sizes[place]
        left = self._limits.user - self._by_owner[place.owner], self._limits.total - self.total
        return self._begun[place.owner] * OTHERS > left[0] or self._begun.total() * OTHERS > left[1]

    def release(self, place: Place) -> None:
        """Count it no longer. Safe to call twice."""
        cost = self._sizes.pop(place, 0)
        self.total -= cost
        self._by_owner[place.owner] -= cost
        if not self._by_owner[place.owner]:
            del self._by_owner[place.owner]
