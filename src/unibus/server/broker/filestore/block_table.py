"""Tracks which blocks have their index in nats-server's memory, and what the indexes cost. No I/O.

nats-server does not report its indexes, so the table infers them from when each block was last used. All times are Unix
seconds, because nats-server also expires an index by the wall clock.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from itertools import takewhile

from unibus.server.broker.filestore.block_files import BlockId

INDEX_LIFETIME = 120.0
"""Seconds after its last use at which nats-server drops a block's index (`defaultFssExpiration` in filestore.go)."""
BYTES_PER_ENTRY = 140
"""The memory for one subject in one block's index."""
_MIN_FRAME_BYTES = 128  # on disk, with its subject and its deduplication id
_TINY_BLOCK_BYTES = 32 << 10


@dataclass(slots=True)
class Block:
    """One block of the stream.

    Attributes:
        size: In bytes.
        used_at: When nats-server last used the block's index, or None if the index is not loaded.
        first_sequence: A sequence that selects this block, 0 if the block has no message, or None if that is unknown.
    """

    id: BlockId
    size: int
    used_at: float | None
    first_sequence: int | None = None


class BlockTable:
    """The blocks of the local replica, newest first."""

    def __init__(self) -> None:
        self.blocks: list[Block] = []
        self._listed_at: float | None = None

    @property
    def total_bytes(self) -> int:
        """The size of all blocks."""
        return sum(block.size for block in self.blocks)

    def update(self, sizes: Mapping[BlockId, int], now: float) -> None:
        """Record the blocks that exist at `now`, and expire the indexes that were not used in time.

        A block that nats-server has written since the previous update has its index.
        """
        known = {block.id: block for block in self.blocks}
        self.blocks = []
        for block_id, size in sorted(sizes.items(), reverse=True):
            block = known.get(block_id) or Block(block_id, size, self._listed_at)
            if block.first_sequence == 0 and size != block.size:
                block.first_sequence = None
            block.size = size
            if block.used_at is not None and now - block.used_at >= INDEX_LIFETIME:
                block.used_at = None
            self.blocks.append(block)
        self._listed_at = now

    def find_loaded_start(self) -> int | None:
        """Return the lowest known sequence from which every block's index is loaded, or None if there is none."""
        loaded = takewhile(lambda block: block.used_at is not None, self.blocks)
        return min((block.first_sequence for block in loaded if block.first_sequence), default=None)

    def count_unloaded_bytes(self, after: int = 0) -> int:
        """Return the most that nats-server must read for its indexes, to open a reader after the sequence `after`.

        For a reader in the older half of the blocks, nats-server first counts the frames from the oldest block on.
        """
        needed = self.blocks
        for position, block in enumerate(self.blocks[: len(self.blocks) // 2]):
            if block.first_sequence and block.first_sequence <= after:
                needed = self.blocks[: position + 1]
                break
        return sum(block.size for block in needed if block.used_at is None)


def estimate_memory(block_sizes: Iterable[int], frame_counts: Collection[int]) -> int:
    """Return an upper estimate of the indexes' memory in bytes, given the number of frames of each subject.

    A block's index has an entry for each subject in the block. Retention can leave thousands of tiny blocks, each of
    which has room for only a few subjects.
    """
    entries = 0
    other_blocks = 0
    for size in block_sizes:
        if size < _TINY_BLOCK_BYTES:
            entries += min(len(frame_counts), size // _MIN_FRAME_BYTES)
        else:
            other_blocks += 1
    entries += sum(min(frames, other_blocks) for frames in frame_counts)
    return entries * BYTES_PER_ENTRY
