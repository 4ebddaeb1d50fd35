"""Restore a backup without waiting for the full cooldown."""

import time
from pathlib import Path

from unibus.crypto import httpsig
from unibus.server.backup.restore import Restored, restore


async def restored(backup: Path, data_dir: Path, *, ago: float = httpsig.WINDOW - 1) -> Restored:
    """Put a backup back, as if that had been done `ago` seconds before now: requests are taken again a second later."""
    return await restore(backup, data_dir, nats_server=None, clock=lambda: time.time() - ago, progress=lambda *_: None)
