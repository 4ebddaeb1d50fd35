"""Describe the hardware and software versions of a run."""

import os
import platform
import time
from importlib.metadata import version
from pathlib import Path
from statistics import median

from unibus import __version__
from unibus.server.broker.process import binary

SYNCS = 50


async def describe_machine(directory: Path) -> dict[str, object]:
    return {
        "cores": len(os.sched_getaffinity(0)),
        "machine": platform.machine(),
        "system": platform.system(),
        "python": platform.python_version(),
        "unibus": __version__,  # an editable installation's metadata can be outdated
        "nats-server": await binary.check_version(binary.find(None)),
        "nats-py": version("nats-py"),
        "aiohttp": version("aiohttp"),
        "fsync": f"{_median_fsync_seconds(directory) * 1000:.2f} ms",
    }


def _median_fsync_seconds(directory: Path) -> float:
    durations = []
    with (directory / "sync").open("wb", buffering=0) as file:
        for _ in range(SYNCS):
            file.write(bytes(4096))
            started = time.perf_counter()
            os.fsync(file.fileno())
            durations.append(time.perf_counter() - started)
    return median(durations)
