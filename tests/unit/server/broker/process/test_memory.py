"""nats-server's soft memory limit follows the cgroup's limit."""

import os
from pathlib import Path

import pytest

from unibus.server.broker.process.memory import MIN_SOFT_LIMIT, find_soft_limit

LIMIT = 900 * 2**20
V1_UNLIMITED = 9223372036854771712
MACHINE_BYTES = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")


def v1_stat(limit: int) -> str:
    return f"cache 4096\nhierarchical_memory_limit {limit}\nhierarchical_memsw_limit {V1_UNLIMITED}"


def create_cgroups(root: Path, membership: str, files: dict[str, object]) -> None:
    contents = {"proc/self/cgroup": membership} | {f"sys/fs/cgroup/{name}": text for name, text in files.items()}
    for name, text in contents.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(f"{text}\n")


@pytest.mark.parametrize(
    ("membership", "files"),
    [
        pytest.param("0::/", {"memory.max": LIMIT, "memory.high": "max"}, id="v2 container"),
        pytest.param("0::/a/b", {"a/b/memory.max": LIMIT, "a/memory.max": 2 * LIMIT}, id="v2 service"),
        pytest.param("0::/a/b", {"a/b/memory.max": "max", "a/memory.max": LIMIT}, id="v2 parent"),
        pytest.param("0::/a:b", {"a:b/memory.max": 2 * LIMIT, "a:b/memory.high": LIMIT}, id="v2 throttled"),
        pytest.param("4:memory:/docker/a\n0::/", {"memory/memory.stat": v1_stat(LIMIT)}, id="v1 container"),
        pytest.param(
            "5:cpu,cpuacct:/other\n4:memory:/a",
            {
                "memory/a/memory.stat": v1_stat(LIMIT),
                "memory/other/memory.stat": v1_stat(1),
                "memory/memory.stat": v1_stat(V1_UNLIMITED),
            },
            id="v1 service",
        ),
    ],
)
def test_soft_limit_is_a_third_of_the_smallest_limit(tmp_path: Path, membership: str, files: dict[str, object]) -> None:
    create_cgroups(tmp_path, membership, files)
    assert find_soft_limit(tmp_path) == LIMIT // 3


def test_machine_counts_without_a_smaller_limit(tmp_path: Path) -> None:
    assert find_soft_limit(tmp_path) == MACHINE_BYTES // 3
    create_cgroups(tmp_path, "4:memory:/", {"memory/memory.stat": v1_stat(V1_UNLIMITED)})
    assert find_soft_limit(tmp_path) == MACHINE_BYTES // 3


def test_soft_limit_has_a_minimum(tmp_path: Path) -> None:
    create_cgroups(tmp_path, "0::/", {"memory.max": 2 * MIN_SOFT_LIMIT})
    assert find_soft_limit(tmp_path) == MIN_SOFT_LIMIT
