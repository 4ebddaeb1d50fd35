"""Computes the storage limit for messages, which share their disk with records and blobs.

nats-server's default is three quarters of the space free at startup, which after a restart can be less than it already
stores.

In a cluster, nats-server stores the records too, and reaching its own limit would leave every stream without a leader.
So it gets an unreachable limit that encodes the real one, which the daemon enforces (see `reserve`).
"""

import os
import shutil
from pathlib import Path

FREE_SPACE_DIVISOR = 10
"""A tenth of the disk stays free."""
MIN_STORE_BYTES = 64 << 20
_UNREACHABLE_OFFSET = 1 << 60


def store_limit(total: int, free: int, used: int) -> int:
    """Return the limit for a disk with `total` and `free` bytes, on which messages take `used` bytes."""
    return max(MIN_STORE_BYTES, used + free - total // FREE_SPACE_DIVISOR)


def measure_limit(directory: Path) -> int:
    """Return the limit for the message store in `directory`.

    Raises:
        OSError: The directory cannot be read.
    """
    disk = shutil.disk_usage(directory)
    return store_limit(disk.total, disk.free, _disk_usage(directory))


def encode_limit(limit: int) -> int:
    """Encode the real limit as one that nats-server never reaches."""
    return _UNREACHABLE_OFFSET + limit


def decode_limit(server_limit: int) -> int:
    """Return the real limit, given the one that nats-server reports."""
    return server_limit - _UNREACHABLE_OFFSET if server_limit >= _UNREACHABLE_OFFSET else server_limit


def _disk_usage(directory: Path) -> int:
    used = 0
    for parent, _, names in os.walk(directory):
        for name in names:
            used += Path(parent, name).lstat().st_blocks * 512
    return used
