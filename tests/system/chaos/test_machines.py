"""Clock skew, full disks and power loss under load."""

import asyncio
import signal
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.cluster import ClusterNode
from tests.system.chaos.conftest import ChaosHarness
from tests.system.chaos.network import fill, mounted, run

pytestmark = pytest.mark.timeout(240)

FAKETIME = Path("/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1")
IMAGE_BYTES = 256 * 2**20


@pytest.fixture
def mounts() -> Iterator[ExitStack]:
    """Owns the test's mounts. Request it before `chaos`, so that it outlives the daemons."""
    with ExitStack() as stack:
        yield stack


async def test_clock_skew(chaos: ChaosHarness, tmp_path: Path) -> None:
    """One running node's clock jumps 45 s ahead and another's 45 s back."""
    clocks = {}
    for node in chaos.cluster.nodes[1:]:
        clocks[node.name] = tmp_path / f"clock-of-{node.name}"
        clocks[node.name].write_text("+0")
        node.env |= {
            "LD_PRELOAD": str(FAKETIME),
            "FAKETIME_TIMESTAMP_FILE": str(clocks[node.name]),
            "FAKETIME_CACHE_DURATION": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "FAKETIME_FORCE_MONOTONIC_FIX": "0",  # otherwise threads can stall while they wait for the GIL
        }

    async def skew() -> None:
        clocks["n2"].write_text("+45")
        clocks["n3"].write_text("-45")

    async def reset() -> None:
        for clock in clocks.values():
            clock.write_text("+0")

    await chaos.run("clocks 45 s ahead and 45 s behind", skew, reset)


async def test_full_disk(mounts: ExitStack, chaos: ChaosHarness) -> None:
    node = chaos.cluster["n3"]
    mounts.enter_context(mounted("-t", "tmpfs", "-o", "size=256m,mode=700", "tmpfs", target=node.data_dir))
    filler: list[Path] = []

    async def fill_disk() -> None:
        filler.append(fill(node.data_dir))

    async def free_space() -> None:
        filler[0].unlink()

    await chaos.run("a full disk on one node", fill_disk, free_space, duration=10.0)


class DiskImage:
    """A node's ext4 image. A copy of it lacks unsynced data, like a disk after power loss."""

    def __init__(self, node: ClusterNode, images: Path) -> None:
        self._node = node
        self._image, self._copy = images / f"{node.name}.image", images / f"{node.name}.copy"
        with self._image.open("wb") as file:
            file.truncate(IMAGE_BYTES)
        run("mkfs.ext4", "-q", "-F", self._image)

    def attach(self, mounts: ExitStack) -> None:
        """Mount the image as the node's data directory."""
        mounts.enter_context(mounted("-o", "loop", self._image, target=self._node.data_dir))
        self._node.data_dir.chmod(0o700)

    def snapshot(self) -> None:
        """Snapshot the image."""
        run("cp", "--sparse=always", self._image, self._copy)

    def restore(self, mounts: ExitStack) -> None:
        """Mount the snapshot over the data directory."""
        mounts.enter_context(mounted("-o", "loop", self._copy, target=self._node.data_dir))


@pytest.mark.parametrize("names", [["n1"], ["n1", "n2", "n3"]], ids=["of one node", "of all nodes"])
async def test_power_loss(mounts: ExitStack, chaos: ChaosHarness, tmp_path: Path, names: list[str]) -> None:
    """The nodes stop simultaneously and lose all unsynced data."""
    nodes = [chaos.cluster[name] for name in names]
    disks = [DiskImage(node, tmp_path) for node in nodes]
    for disk in disks:
        disk.attach(mounts)

    async def power_off() -> None:
        for node in nodes:
            node.send_signal(signal.SIGSTOP)
        for disk in disks:
            disk.snapshot()
        await asyncio.gather(*(node.kill() for node in nodes))
        for disk in disks:
            disk.restore(mounts)

    async def start() -> None:
        await asyncio.gather(*(node.start() for node in nodes))

    title = "power cut of all nodes" if len(nodes) > 1 else "power cut of one node"
    await chaos.run(title, power_off, start, duration=2.0)
