"""Locate the cgroup2 hierarchy and remove cgroups that a test created."""

import time
from pathlib import Path

WAIT = 30.0  # seconds for a cgroup's last process to exit


def cgroups() -> Path:
    """Return the cgroup2 mount point."""
    for line in Path("/proc/self/mounts").read_text().splitlines():
        _, place, kind, *_ = line.split()
        if kind == "cgroup2":
            return Path(place)
    raise AssertionError("these tests need a mounted cgroup2")


def remove_cgroup(top: Path) -> None:
    """Remove a cgroup and its descendants, waiting for their processes to exit."""
    until = time.monotonic() + WAIT
    groups = sorted((path for path in top.rglob("*") if path.is_dir()), reverse=True)
    for group in (*groups, top):
        while not _removed(group):
            assert time.monotonic() < until, f"{group} still has processes"
            time.sleep(0.05)


def _removed(group: Path) -> bool:
    try:
        group.rmdir()
    except FileNotFoundError:
        return True
    except OSError:
        return False  # its last process is still exiting
    return True
