"""Accounting for per-user and bus-wide blob quotas.

An upload reserves its full size when it starts, so concurrent uploads cannot overcommit.
"""

from collections import Counter
from dataclasses import dataclass

from unibus.errors import QuotaExceededError, TooLargeError, UploadConflictError
from unibus.server.store.blobs.interface import Place

OVERHEAD = 3 * 16_384
"""Bytes charged per blob on top of its size, so that tiny blobs cannot exhaust inodes.

Each blob is a directory and two files, and most file systems have one inode per 16 KiB.
"""

OTHERS = 8


@dataclass(frozen=True, slots=True)
class BlobLimits:
    """Size limits in bytes: per blob, per user and for the whole bus."""

    blob: int = 10 << 30
    user: int = 10 << 30
    total: int = 100 << 30


class Ledger:
    """Tracks the quota usage of each blob and upload."""

    def __init__(self, limits: BlobLimits) -> None:
        self._limits = limits
        self._sizes: dict[Place, int] = {}
        self._by_owner: Counter[str] = Counter()
        self.total = 0
        self._begun: Counter[str] = Counter()  # bytes reserved on this node since the last recount, by owner

    def places(self) -> set[Place]:
        """Return the keys of all tracked blobs and uploads."""
        return set(self._sizes)

    def note(self, place: Place, size: int) -> None:
        """Track existing data, even if it exceeds a quota."""
        self.release(place)
        cost = size + OVERHEAD
        self._sizes[place] = cost
        self._by_owner[place.owner] += cost
        self.total += cost

    def reserve(self, place: Place, size: int) -> bool:
        """Reserve space for an upload.

        Returns:
            False if it was already reserved.

        Raises:
            TooLargeError: The blob exceeds the size limit.
            QuotaExceededError: The user's or the bus's quota would be exceeded.
            UploadConflictError: The upload was started with a different size.
        """
        if size > self._limits.blob:
            raise TooLargeError(
                f"the blob exceeds this bus's limit of {self._limits.blob} bytes", limit=self._limits.blob
            )
        cost = size + OVERHEAD
        if place in self._sizes:
            if self._sizes[place] != cost:
                raise UploadConflictError("this upload was started with another size: abort it first", offset=0)
            return False
        if self._by_owner[place.owner] + cost > self._limits.user:
            left = max(0, self._limits.user - self._by_owner[place.owner])
            raise QuotaExceededError(
                f"blob quota exceeded ({left} bytes left): delete some of your blobs", remaining=left
            )
        if self.total + cost > self._limits.total:
            raise QuotaExceededError("the bus's blob quota is exceeded: delete blobs, or ask the operator to raise it")
        self.note(place, size)
        return True

    def counting(self) -> None:
        """Reset the local reservation counters before a cluster-wide recount."""
        self._begun.clear()

    def unsure(self, place: Place) -> bool:
        """Count a new local upload and return whether a cluster-wide recount is due.

        It is due if a quota would be exceeded had every other node accepted as much since the last recount.
        """
        self._begun[place.owner] += self._sizes[place]
        left = self._limits.user - self._by_owner[place.owner], self._limits.total - self.total
        return self._begun[place.owner] * OTHERS > left[0] or self._begun.total() * OTHERS > left[1]

    def release(self, place: Place) -> None:
        """Release a blob's or upload's space. Idempotent."""
        cost = self._sizes.pop(place, 0)
        self.total -= cost
        self._by_owner[place.owner] -= cost
        if not self._by_owner[place.owner]:
            del self._by_owner[place.owner]
