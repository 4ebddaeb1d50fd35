"""A compact set of stream sequence numbers."""

from collections import defaultdict

_CHUNK_BITS = 512


class SequenceSet:
    """A sparse bitmap: a million consecutive sequences take about 400 kB."""

    def __init__(self) -> None:
        self.chunks: defaultdict[int, int] = defaultdict(int)

    def add(self, sequence: int) -> None:
        """Add one sequence."""
        index, bit = divmod(sequence, _CHUNK_BITS)
        self.chunks[index] |= 1 << bit

    def count_missing_from(self, other: "SequenceSet") -> int:
        """Count the sequences that are in this set and not in `other`."""
        return sum((bits & ~other.chunks.get(index, 0)).bit_count() for index, bits in self.chunks.items())

    def __len__(self) -> int:
        return sum(bits.bit_count() for bits in self.chunks.values())
