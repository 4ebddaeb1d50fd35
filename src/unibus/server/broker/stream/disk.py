"""The disk that messages share with records and blobs: the storage limit, and whether the disk is full.

nats-server's default limit is three quarters of the space free at startup, which after a restart can be less than it
already stores. Our limit depends only on the disk's size, because the limit cannot change until the next restart. The
message quota and the reserve follow the free space.
"""

import contextlib
import os
import shutil
from pathlib import Path

from unibus._errors import describe_os_error

FREE_SPACE_DIVISOR = 10
"""The store leaves a tenth of the disk to other data."""
MIN_STORE_BYTES = 64 << 20
MIN_FREE_BYTES = 16 * 2**20
"""Free bytes below which the disk counts as full: enough for some of the largest frames."""


def describe_space_problem(directory: Path) -> str:
    """Describe the problem if the disk under `directory` is full; otherwise return an empty string.

    nats-server does not check this, and after a failed write it stores nothing until it is restarted.
    """
    try:
        stats = os.statvfs(directory)
    except OSError as error:
        return f"cannot check the disk for messages: {describe_os_error(error)}"
    free = stats.f_bavail * stats.f_frsize
    return f"the disk for messages has {free >> 20} MiB left: free up disk space" if free < MIN_FREE_BYTES else ""


def store_limit(total: int) -> int:
    """Return the limit for a disk of `total` bytes."""
    return max(MIN_STORE_BYTES, total - total // FREE_SPACE_DIVISOR)


def measure_limit(directory: Path) -> int:
    """Return the limit for the message store in `directory`.

    Raises:
        OSError: The directory cannot be read.
    """
    return store_limit(shutil.disk_usage(directory).total)


def disk_usage(directory: Path) -> int:
    """Return the bytes that the files in `directory` take on disk."""
    used = 0
    for parent, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(FileNotFoundError):  # nats-server may be running
                used += Path(parent, name).lstat().st_blocks * 512
    return used
