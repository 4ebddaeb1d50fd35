"""`/healthz` warns of a full disk before messages are lost, and the node recovers when space is freed.

The disk is a small tmpfs in the daemon's own mount namespace, so these tests need root.
"""

import asyncio
import io
import os
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from tests.support.daemon import Daemon
from tests.support.health_checks import begin, health, health_where, serves, well
from tests.support.moved import migrate
from tests.support.node_options import options
from tests.support.people import Place
from tests.support.processes import no_nats_server
from unibus.errors import BrokerUnavailableError, LimitReachedError
from unibus.server.daemon.node import open_node

DISK = 24 * 2**20
SPARE = 2**20


@pytest.fixture
def data_dir(tmp_path: Path) -> Path:
    return tmp_path / "data"


@pytest.fixture
def messages(data_dir: Path) -> Path:
    found = data_dir / "nats"
    found.mkdir(parents=True, mode=0o700)
    data_dir.chmod(0o700)
    return found


@asynccontextmanager
async def on_small_disk(data_dir: Path, place: Path, size: int, *flags: str) -> AsyncIterator[Daemon]:
    """Run a daemon with a tmpfs of `size` bytes at `mount_point`."""
    mount = f'mount -t tmpfs -o size={size},mode=700 tmpfs "{place}" && exec "$@"'
    own = {name: value for name, value in os.environ.items() if not name.startswith("UNIBUS_")}
    process = await asyncio.create_subprocess_exec(
        *("unshare", "--mount", "--propagation", "private", "sh", "-c", mount, "sh"),
        *(sys.executable, "-m", "unibus.server.daemon", "--data-dir", str(data_dir)),
        *("--http-bind", "127.0.0.1:0", "--nats-bind", "127.0.0.1:0", *flags),
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        env=own,
    )
    daemon = Daemon(process, data_dir)
    try:
        await daemon.ready()
        yield daemon
    finally:
        if process.returncode is None:
            await daemon.kill()
        await no_nats_server(data_dir)


@pytest.fixture
async def daemon(data_dir: Path, messages: Path) -> AsyncIterator[Daemon]:
    """A daemon with 24 MiB for messages."""
    async with on_small_disk(data_dir, messages, DISK) as daemon:
        yield daemon


def fill(daemon: Daemon) -> Path:
    """Fill the disk except for `FREE_BYTES`, and return the filler's path outside the namespace."""
    disk = Path(f"/proc/{daemon.process.pid}/root{daemon.data_dir}/nats")
    facts = os.statvfs(disk)
    filler = disk / "filler"
    filler.write_bytes(bytes(facts.f_bavail * facts.f_frsize - SPARE))
    return filler


async def send_until_refused(place: Place) -> int:
    """Send large messages until one fails, and return how many were stored."""
    async with place.enter("ada") as ada:
        room = await ada.room("ops")
        for number in range(20):
            try:
                async with asyncio.timeout(5):  # the client would keep retrying for longer
                    await room.send(bytes(500_000))
            except (BrokerUnavailableError, LimitReachedError, TimeoutError):
                return number
    pytest.fail("10 MB of messages were stored in 1 MiB of free space")


@pytest.mark.faults
@pytest.mark.timeout(120)
async def test_a_full_disk_is_named_and_passes(daemon: Daemon) -> None:
    await begin(daemon)
    filler = fill(daemon)
    (reason,) = (await health(daemon))["reasons"]
    assert reason == "the disk for messages has 1 MiB left: free up disk space"
    stored = await send_until_refused(Place(daemon.url, daemon.data_dir))
    assert stored < 3
    (reason,) = (await health(daemon))["reasons"]
    assert reason == "the disk for messages has 0 MiB left: free up disk space"
    told = [str(entry["line"]) for entry in daemon.log if "no space left on device" in str(entry.get("line"))]
    assert told
    filler.unlink()
    shown = await health_where(
        daemon, lambda found: not well(found) and "recover from a failed write" in found["reasons"][0]
    )
    assert not shown["broker"]["ready"]
    await health_where(daemon, well)
    await serves(daemon)
    assert await daemon.stop() == 0


@pytest.mark.faults
async def test_a_bus_that_does_not_fit_onto_its_new_node_is_told_so(
    data_dir: Path, messages: Path, tmp_path: Path
) -> None:
    source = tmp_path / "source"
    async with open_node(options(source)) as node:
        place = Place(f"http://127.0.0.1:{node.http_port}", source)
        await place.found()
        async with place.enter("ada") as ada:
            await (await ada.create_room("ops")).put_blob(io.BytesIO(os.urandom(DISK)), "large")
    async with on_small_disk(data_dir, messages, DISK, "--store", "kv") as daemon:
        await daemon.heard("this bus has no users yet")
        ran = await migrate(source, daemon.url, data_dir / "bootstrap-token")
    assert ran.status == 1
    assert "the target node reports: the disk for messages has" in ran.err


@pytest.fixture
def run_dir(data_dir: Path) -> Path:
    """The directory of nats-server's configuration."""
    found = data_dir / "run"
    found.mkdir(parents=True, mode=0o700)
    data_dir.chmod(0o700)
    return found


@pytest.mark.faults
async def test_a_node_starts_where_only_the_configuration_of_its_server_fits(data_dir: Path, run_dir: Path) -> None:
    async with on_small_disk(data_dir, run_dir, 4096) as daemon:
        assert (await health(daemon))["broker"]["ready"]
        assert await daemon.stop() == 0


@pytest.mark.faults
@pytest.mark.parametrize(
    ("kind", "told"),
    [("ro", "read-only file system; remount its disk read-write"), ("size=4k", "the disk is full: free some space")],
)
async def test_a_disk_that_takes_nothing_is_named_at_the_start(data_dir: Path, kind: str, told: str) -> None:
    mount = f'mkdir -p "{data_dir}" && mount -t tmpfs -o {kind},mode=700 tmpfs "{data_dir}" && exec "$@"'
    process = await asyncio.create_subprocess_exec(
        *("unshare", "--mount", "--propagation", "private", "sh", "-c", mount, "sh"),
        *(sys.executable, "-m", "unibus.server.daemon", "--data-dir", str(data_dir)),
        stdout=asyncio.subprocess.DEVNULL,
        stderr=asyncio.subprocess.PIPE,
    )
    _, said = await process.communicate()
    assert process.returncode == 1
    assert told in said.decode().splitlines()[-1]
