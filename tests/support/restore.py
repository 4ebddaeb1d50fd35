"""Restore a backup without waiting for the full cooldown."""

import time
from pathlib import Path

from unibus.crypto import httpsig
from unibus.server.backup.restore import Restored, restore


async def restored(backup: Path, data_dir: Path, *, ago: float = httpsig.WINDOW - 1) -> Restored:
    """Restore as if `ago` seconds in the past. By default, one second of cooldown remains."""
    return await restore(backup, data_dir, nats_server=None, clock=lambda: time.time() - ago, progress=lambda *_: None)
