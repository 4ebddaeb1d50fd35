"""Locate the cgroup2 hierarchy and remove cgroups that a test created."""

import time
from pathlib import Path

TIMEOUT = 30.0  # seconds for a cgroup's last process to exit


def cgroup_root() -> Path:
    """Return the cgroup2 mount point."""
    for line in Path("/proc/self/mounts").read_text().splitlines():
        _, mount_point, filesystem, *_ = line.split()
        if filesystem == "cgroup2":
            return Path(mount_point)
    raise AssertionError("these tests need a mounted cgroup2")


def remove_cgroup(top: Path) -> None:
    """Remove a cgroup and its descendants, waiting for their processes to exit."""
    deadline = time.monotonic() + TIMEOUT
    groups = sorted((path for path in top.rglob("*") if path.is_dir()), reverse=True)
    for group in (*groups, top):
        while not _try_remove(group):
            assert time.monotonic() < deadline, f"{group} still has processes"
            time.sleep(0.05)


def _try_remove(group: Path) -> bool:
    try:
        group.rmdir()
    except FileNotFoundError:
        return True
    except OSError:
        return False  # its last process is still exiting
    return True
