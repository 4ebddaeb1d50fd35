"""Detects a full message disk, which nats-server does not check for.

After a failed write the server stores nothing until it is restarted, even if space becomes available.
"""

import os
from pathlib import Path

from unibus.errors import describe_os_error

MIN_FREE_BYTES = 16 * 2**20
"""Free bytes below which the disk counts as full: enough for some of the largest frames."""


def space_problem(directory: Path) -> str:
    """Describe the problem if the disk under `directory` is full; otherwise return an empty string."""
    try:
        stats = os.statvfs(directory)
    except OSError as error:
        return f"cannot check the disk for messages: {describe_os_error(error)}"
    free = stats.f_bavail * stats.f_frsize
    return f"the disk for messages has {free >> 20} MiB left: free up disk space" if free < MIN_FREE_BYTES else ""
