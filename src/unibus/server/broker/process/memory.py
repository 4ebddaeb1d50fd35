"""Chooses nats-server's soft memory limit, from the machine's memory and the limits of the daemon's cgroup."""

import os
import re
from pathlib import Path, PurePosixPath

MIN_SOFT_LIMIT = 256 * 2**20
GO_THREADS = 8
"""nats-server's `GOMAXPROCS`, however many cores the machine has.

With two threads, a reader of a room that has a frame in every block of a large store makes nats-server grow to 2.4
times its soft limit. Go's collector then keeps the loaded blocks for many cycles, for an unknown reason. With eight
threads, nats-server stays below 1.5 times the limit.
"""
_BYTES = re.compile(r"^(\d+)$", re.MULTILINE)  # a file without a limit contains "max"
_INHERITED_BYTES = re.compile(r"^hierarchical_memory_limit (\d+)$", re.MULTILINE)
"""In cgroup v1, the smallest limit of a cgroup and its parents, including parents that a container cannot see."""


def find_soft_limit(root: Path = Path("/")) -> int:
    """Return the bytes above which nats-server collects garbage early: a third of the memory that the node may use.

    Only the garbage collector or ten idle seconds free a block that nats-server has read. Without a limit, a member who
    looks up frames in many blocks can fill the memory.

    Args:
        root: The directory that contains `proc` and `sys`.
    """
    machine_bytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    usable_bytes = min([machine_bytes, *_list_cgroup_limits(root)])
    return max(MIN_SOFT_LIMIT, usable_bytes // 3)


def _list_cgroup_limits(root: Path) -> list[int]:
    """Return the memory limits, in bytes, of this process's cgroup and its parents."""
    mount = root / "sys/fs/cgroup"
    limits: list[str] = []
    for line in _read_if_possible(root / "proc/self/cgroup").splitlines():
        _, controllers, name = line.split(":", 2)
        cgroup = PurePosixPath(name.lstrip("/"))
        # A container may have only its own cgroup mounted, which is then the last of these directories.
        for directory in (cgroup, *cgroup.parents):
            if not controllers:  # cgroup v2
                limits += _BYTES.findall(_read_if_possible(mount / directory / "memory.max"))
                limits += _BYTES.findall(_read_if_possible(mount / directory / "memory.high"))
            elif "memory" in controllers.split(","):
                limits += _INHERITED_BYTES.findall(_read_if_possible(mount / "memory" / directory / "memory.stat"))
    return [int(limit) for limit in limits]


def _read_if_possible(path: Path) -> str:
    try:
        return os.fsdecode(path.read_bytes())
    except OSError:
        return ""
