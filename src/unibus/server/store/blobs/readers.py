"""Divides memory among those who read blobs: the more there are, the smaller their blocks."""

from collections.abc import Iterator
from contextlib import contextmanager

TOGETHER = 16 * 2**20
"""About how many bytes the blocks of all readers take together."""


class Readers:
    """Everybody who is reading a blob now."""

    def __init__(self) -> None:
        self._number = 0

    @contextmanager
    def one(self, most: int, least: int) -> Iterator[int]:
        """Enter this to read a blob: it gives how many bytes to read at once, from `least` to `most`."""
        self._number += 1
        try:
            yield max(least, min(most, TOGETHER // self._number))
        finally:
            self._number -= 1
