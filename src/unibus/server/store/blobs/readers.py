"""Bounds download memory by shrinking the block size as concurrency grows."""

from collections.abc import Iterator
from contextlib import contextmanager

TOGETHER = 16 * 2**20
"""Approximate total size of all readers' blocks."""


class Readers:
    """Divides `BUDGET_BYTES` among the active readers."""

    def __init__(self) -> None:
        self._number = 0

    @contextmanager
    def one(self, most: int, least: int) -> Iterator[int]:
        """Register a reader and yield the block size it should use."""
        self._number += 1
        try:
            yield max(least, min(most, TOGETHER // self._number))
        finally:
            self._number -= 1
