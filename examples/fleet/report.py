"""Publish this machine's free disk space. During an outage, the report waits in a spool for the next run."""

import shutil
import time
from pathlib import Path

import unibus.sync

free_gb = shutil.disk_usage("/").free // 10**9
profile = unibus.profiles.resolve_profile()
with unibus.sync.spool("fleet", Path.home() / f"{profile.name}.spool") as spool:
    spool.send({"time": int(time.time()), "free_gb": free_gb})
