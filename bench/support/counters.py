"""The kernel's counters for a group of processes. Unlike times and rates, they barely depend on other load."""

import re
import resource
import time
from collections.abc import Sequence
from pathlib import Path


def written_bytes(pids: Sequence[int]) -> int:
    """Return the bytes sent to storage, in whole pages and without the file system's journal."""
    return sum(_field(Path(f"/proc/{pid}/io").read_text(), r"\nwrite_bytes: ") for pid in pids)


def cpu_seconds(pids: Sequence[int]) -> float:
    """Return the CPU time of the threads that are still running."""
    threads = (thread for pid in pids for thread in Path(f"/proc/{pid}/task").iterdir())
    return sum(int((thread / "schedstat").read_text().split()[0]) for thread in threads) / 1e9


def total_cpu_seconds(pids: Sequence[int]) -> float:
    """Return the CPU time of the processes, and of the benchmark itself."""
    return cpu_seconds(pids) + time.process_time()


def children_cpu_seconds() -> float:
    """Return the CPU time of the child processes that have exited."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def _field(text: str, label: str) -> int:
    match = re.search(label + r"(\d+)", text)
    return int(match[1]) if match else 0
