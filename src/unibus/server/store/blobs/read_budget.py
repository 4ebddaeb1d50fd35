"""Bounds download memory by shrinking the block size as concurrency grows."""

from collections.abc import Iterator
from contextlib import contextmanager

BUDGET_BYTES = 16 * 2**20
"""Approximate total size of all readers' blocks."""


class ReadBudget:
    """Divides `BUDGET_BYTES` among the active readers."""

    def __init__(self) -> None:
        self._readers = 0

    @contextmanager
    def reserve(self, max_bytes: int, min_bytes: int) -> Iterator[int]:
        """Register a reader and yield the block size it should use."""
        self._readers += 1
        try:
            yield max(min_bytes, min(max_bytes, BUDGET_BYTES // self._readers))
        finally:
            self._readers -= 1
