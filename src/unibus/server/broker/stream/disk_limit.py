"""Computes the storage limit for messages, which share their disk with records and blobs.

nats-server's default is three quarters of the space free at startup, which after a restart can be less than it already
stores.

In a cluster, nats-server stores the records too, and reaching its own limit would leave every stream without a leader.
So it gets an unreachable limit that encodes the real one, which the daemon enforces (see `reserve`).
"""

import os
import shutil
from pathlib import Path

KEPT_FREE = 10
"""A tenth of the disk stays free."""
LEAST = 64 << 20
_BEYOND = 1 << 60


def store_limit(total: int, free: int, used: int) -> int:
    """Return the limit for a disk with `total` and `free` bytes, on which messages take `used` bytes."""
    return max(LEAST, used + free - total // KEPT_FREE)


def measured_limit(directory: Path) -> int:
    """Return the limit for the message store in `directory`.

    Raises:
        OSError: The directory cannot be read.
    """
    disk = shutil.disk_usage(directory)
    return store_limit(disk.total, disk.free, _used(directory))


def out_of_reach(most: int) -> int:
    """Encode the real limit as one that nats-server never reaches."""
    return _BEYOND + most


def meant(told: int) -> int:
    """Return the real limit, given the one that nats-server reports."""
    return told - _BEYOND if told >= _BEYOND else told


def _used(directory: Path) -> int:
    used = 0
    for where, _, names in os.walk(directory):
        for name in names:
            used += Path(where, name).lstat().st_blocks * 512
    return used
