"""How much disk space messages may take: what is free, less what everything else needs.

By default nats-server would take three quarters of what is free when it starts, which after a restart can be less than
it already stores. Must never let messages fill the disk, because records and blobs are on it too.

In a cluster, records are stored by nats-server as well. If it reached its own limit, no stream would have a leader any
more. So it is given a limit out of reach, and the daemon enforces the real one (`reserve`).
"""

import os
import shutil
from pathlib import Path

KEPT_FREE = 10
"""One part in so many of the disk stays free."""
LEAST = 64 << 20
_BEYOND = 1 << 60


def store_limit(total: int, free: int, used: int) -> int:
    """Bytes that messages may take on a disk of `total` bytes with `free` ones, when they take `used` now."""
    return max(LEAST, used + free - total // KEPT_FREE)


def measured_limit(directory: Path) -> int:
    """The same, for the disk of `directory`, which has the messages. Raises OSError."""
    disk = shutil.disk_usage(directory)
    return store_limit(disk.total, disk.free, _used(directory))


def out_of_reach(most: int) -> int:
    """The limit to give nats-server, which it never reaches, if it may really store `most` bytes."""
    return _BEYOND + most


def meant(told: int) -> int:
    """How many bytes a nats-server may really store that shows `told` as its limit."""
    return told - _BEYOND if told >= _BEYOND else told


def _used(directory: Path) -> int:
    used = 0
    for where, _, names in os.walk(directory):
        for name in names:
            used += Path(where, name).lstat().st_blocks * 512
    return used
