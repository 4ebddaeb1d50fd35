"""The free space that a node keeps for revocations, and temporary files that stay clear of it."""

import errno
import shutil
import tempfile
from pathlib import Path
from typing import Any, BinaryIO, cast

MEMORY_BYTES = 2**18
LOW_SPACE_DIVISOR = 10
"""Space is low when less than a tenth of the capacity is free."""
LOW_SPACE_BYTES = 1 << 30
"""Space is also low below this many free bytes, which one user can send in four seconds. At most half the capacity."""


def reserve_size(total: int) -> int:
    """Return the reserve of a disk of `total` bytes: a twentieth, from 32 to 256 MiB, but at most a quarter."""
    return min(max(total // 20, 32 << 20), 256 << 20, total // 4)


def low_space_threshold(capacity: int) -> int:
    """Return the number of free bytes below which a node's message quota applies."""
    return min(max(capacity // LOW_SPACE_DIVISOR, LOW_SPACE_BYTES), capacity // 2)


def require_spare_space(directory: Path, size: int) -> None:
    """Raise OSError if writing `size` bytes would leave less than twice the reserve."""
    disk = shutil.disk_usage(directory)
    if disk.free - size < 2 * reserve_size(disk.total):
        raise OSError(errno.ENOSPC, "the server is low on disk space")


def open_buffer(memory_bytes: int = MEMORY_BYTES, directory: Path | None = None) -> BinaryIO:
    """Open an unnamed file for an upload or a download, which a client can keep open for as long as it likes.

    A node on the same disk would refuse all messages meanwhile. So a write raises OSError once it would leave less than
    twice the reserve.

    Args:
        memory_bytes: Up to this size, it stays in memory and needs no free space.
        directory: Where it is beyond that, by default $TMPDIR.
    """
    return cast("BinaryIO", _Buffer(memory_bytes, directory))


class _Buffer(tempfile.SpooledTemporaryFile[bytes]):
    def __init__(self, memory_bytes: int, directory: Path | None) -> None:
        super().__init__(memory_bytes, dir=None if directory is None else str(directory))
        self._memory_bytes = memory_bytes
        self._directory = directory

    def write(self, data: Any) -> int:
        if self.tell() + len(data) > self._memory_bytes:
            require_spare_space(self._directory or Path(tempfile.gettempdir()), len(data))
        return super().write(data)
