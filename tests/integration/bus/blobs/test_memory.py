"""Transfer large blobs through a daemon limited to 200 MB.

RLIMIT_DATA caps heap, stacks and private mappings; peak resident memory is checked as well.
"""

import asyncio
import hashlib
import os
import re
import resource
from pathlib import Path

import pytest

from tests.support.bus import RunningBus
from tests.support.daemon import spawn

pytestmark = pytest.mark.slow

MAX_MEMORY = 200_000_000


def write_random_file(path: Path, size: int) -> str:
    """Write `size` random bytes and return their SHA-256."""
    block, hasher = os.urandom(2**20), hashlib.sha256()
    with path.open("wb") as file:
        for number in range(size // len(block)):
            data = number.to_bytes(8, "big") + block[8:]
            file.write(data)
            hasher.update(data)
    return hasher.hexdigest()


def peak_rss(pid: int) -> int:
    """Return the peak resident set size in bytes (VmHWM in proc(5))."""
    match = re.search(r"VmHWM:\s+(\d+) kB", Path(f"/proc/{pid}/status").read_text())
    assert match is not None
    return int(match[1]) * 1024


async def measure_round_trip(node: RunningBus, tmp_path: Path, size: int) -> int:
    """Upload and download `size` bytes, and return the daemon's peak memory."""
    daemon = await node.launch("--blob-quota-per-user", "20G", launcher=spawn)
    resource.prlimit(daemon.process.pid, resource.RLIMIT_DATA, (MAX_MEMORY, MAX_MEMORY))
    await node.bootstrap("bob")
    source, target = tmp_path / "source", tmp_path / "target"
    digest = await asyncio.to_thread(write_random_file, source, size)
    async with node.connect_as("ada") as ada, node.connect_as("bob") as bob:
        room = await ada.create_room("ops")
        await room.add("bob")
        blob = await room.put_blob(source, "large")
        source.unlink()
        await (await bob.room("ops")).get_blob(blob, target)
        await room.delete_blob(blob)
    with target.open("rb") as file:
        assert (await asyncio.to_thread(hashlib.file_digest, file, "sha256")).hexdigest() == digest
    target.unlink()
    return peak_rss(daemon.process.pid)


async def test_256_mib_blob(node: RunningBus, tmp_path: Path) -> None:
    assert await measure_round_trip(node, tmp_path, 256 * 2**20) < MAX_MEMORY


@pytest.mark.large
@pytest.mark.timeout(600)
async def test_2_gib_blob(node: RunningBus, tmp_path: Path) -> None:
    assert await measure_round_trip(node, tmp_path, 2 * 2**30) < MAX_MEMORY
