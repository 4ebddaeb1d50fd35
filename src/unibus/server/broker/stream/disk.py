"""Whether the disk that messages are on is full. nats-server does not check: it only fails.

After a failed write it stores nothing more, even when there is space again, until it is restarted.
"""

import os
from pathlib import Path

from unibus.errors import reason_of

SPACE = 16 * 2**20
"""Free bytes below which the disk counts as full: enough for some of the largest frames."""


def shortage(directory: Path) -> str:
    """What to tell people if the disk under `directory` is full; else empty."""
    try:
        facts = os.statvfs(directory)
    except OSError as error:
        return f"the disk for messages cannot be looked at: {reason_of(error)}"
    free = facts.f_bavail * facts.f_frsize
    return f"the disk for messages has {free >> 20} MiB left: make room on it" if free < SPACE else ""
