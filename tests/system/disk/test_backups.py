"""Backups and restores on small disks. The disks are tmpfs mounts, so these tests need root."""

import asyncio
import os
import re
import shutil
import subprocess
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

import pytest

from tests.integration.bus.backup.test_omitted_rooms import create_room
from tests.integration.cli.node.test_backup import list_names
from tests.support.builders import identity
from tests.support.bus import RunningBus, run_bus
from tests.support.cli import CliUser
from tests.support.polling import eventually
from tests.system.chaos.network import mounted
from unibus import Client, Room
from unibus._machine.disk_reserve import reserve_size
from unibus._machine.omitted_rooms import OmittedRooms
from unibus._util.tasks import for_each
from unibus.client._config.identity_file import save_identity
from unibus.errors import ConstraintError
from unibus.ops.backups import nightly
from unibus.ops.backups.nights import BUS, list_times
from unibus.server.backup.restore import restore
from unibus.server.backup.verify_file import verify_backup
from unibus.server.broker.ingest.quota import users_over_disk_quota
from unibus.server.services.limits.reserve import Space

MIB = 2**20
DISK_BYTES = 400 * MIB
RESERVE = 2 * reserve_size(DISK_BYTES)
STORE_MIB = 40


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    with mounted("-t", "tmpfs", "-o", f"size={DISK_BYTES},mode=700", "tmpfs", target=tmp_path / "small"):
        yield tmp_path / "small"


@pytest.fixture
def key(tmp_path: Path) -> Path:
    subprocess.run(["age-keygen", "-o", tmp_path / "age.key"], check=True, capture_output=True)  # noqa: S607 - on PATH
    return tmp_path / "age.key"


def read_recipient(key: Path) -> str:
    return str(re.findall(r"age1\w+", key.read_text())[0])


def leave_free(disk: Path, size: int) -> None:
    (disk / "filler").unlink(missing_ok=True)
    with (disk / "filler").open("wb") as filler:
        os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(disk).free - size)


async def fill_room(room: Room, mebibytes: int) -> None:
    for _ in range(2 * mebibytes):
        await room.send(os.urandom(MIB // 2))


@dataclass
class Host:
    """A node and its nightly backups on one small disk."""

    disk: Path
    bus: RunningBus
    ada: Client
    job: nightly.BackupJob
    output: list[str] = field(default_factory=list)

    def add_old_backups(self, count: int, size: int) -> None:
        for day in range(1, count + 1):
            (self.job.directory / BUS.format(f"202001{day:02}T030000Z")).write_bytes(bytes(size))

    def list_backups(self) -> list[Path]:
        return [self.job.directory / BUS.format(time) for time in list_times(self.job.directory, BUS)]

    async def back_up(self) -> int:
        """Take a nightly backup, and return the least free space that was seen meanwhile."""
        connect = partial(self.bus.connect_as, "ada")
        writing = nightly.write_backup(self.job, self.bus.data_dir, lambda _: b"state", connect, self.output.append)
        night = asyncio.create_task(asyncio.to_thread(asyncio.run, writing))  # it blocks its event loop
        least_free = DISK_BYTES
        while not (await asyncio.wait([night], timeout=0.005))[0]:
            least_free = min(least_free, shutil.disk_usage(self.disk).free)
        night.result()
        return least_free


@asynccontextmanager
async def run_host(disk: Path, key: Path) -> AsyncIterator[Host]:
    (disk / "backups").mkdir()
    job = nightly.BackupJob(disk / "backups", [read_recipient(key)], keep=30, root=disk, scratch=disk)
    flags = ["--write-rate-per-user=0"]
    async with run_bus(disk / "node", *flags, users=["ada"], process=True) as bus, bus.connect_as("ada") as ada:
        yield Host(disk, bus, ada, job)


async def test_night_that_cannot_fit_deletes_nothing(small_disk: Path, key: Path, tmp_path: Path) -> None:
    async with run_host(small_disk, key) as host:
        await fill_room(await host.ada.create_room("no-age-limit"), STORE_MIB)
        host.add_old_backups(12, 5 * MIB)

        # Without the old backups, there is space for one copy of the messages, but not for two.
        leave_free(small_disk, RESERVE + 10 * MIB)
        with pytest.raises(ConstraintError, match=r"a backup needs 14\d(\.\d)? MiB"):
            await host.back_up()

        # Without the old backups, this disk has enough space, but the plaintext's disk has not.
        leave_free(small_disk, RESERVE + 40 * MIB)
        host.job = replace(host.job, scratch=tmp_path / "scratch")
        with (
            mounted("-t", "tmpfs", "-o", "size=20m", "tmpfs", target=host.job.scratch),
            pytest.raises(ConstraintError, match=f"on the disk of {host.job.scratch}"),
        ):
            await host.back_up()
        assert (len(host.list_backups()), host.output) == (12, [])


async def test_old_backups_give_way_to_a_heavy_sender(small_disk: Path, key: Path) -> None:
    async with run_host(small_disk, key) as host:
        await fill_room(await host.ada.create_room("no-age-limit"), STORE_MIB)
        host.add_old_backups(24, 5 * MIB)
        leave_free(small_disk, RESERVE + 28 * MIB)
        least_free = await host.back_up()
        assert 2 < len(host.list_backups()) < 24
        assert host.list_backups()[-1].stat().st_size > STORE_MIB * MIB
        worst = Space(least_free, reserve_size(DISK_BYTES), DISK_BYTES)
        assert not users_over_disk_quota({"ada": STORE_MIB * MIB}, STORE_MIB * MIB, worst, previous=())


async def test_commands_check_their_disks_first(small_disk: Path, key: Path, tmp_path: Path) -> None:
    ada = CliUser(tmp_path / "ada")
    save_identity(identity("ada"), ada.identity)
    encrypt = f"--encrypt-to={read_recipient(key)}"
    decrypt = f"--decrypt-with={key}"
    async with run_bus(tmp_path / "node", users=["ada"]) as bus, bus.connect_as("ada") as client:
        await fill_room(await client.create_room("archive"), 8)
        await eventually(lambda: bus.node.broker.supervisor.running().message_storage()[0] > 8 * MIB)
        ada.environment |= {"UNIBUS_URL": bus.url, "TMPDIR": str(small_disk)}
        leave_free(small_disk, 4 * MIB)
        error = await asyncio.to_thread(ada.run_error, "backup", str(small_disk / "bus"))
        assert f"needs at least 6 MiB on the disk of {small_disk}, which has 4 MiB" in error
        assert "set $TMPDIR" in await asyncio.to_thread(ada.run_error, "backup", "bus.age", encrypt)
        assert bus.node.state.data_dir.last_backup() == 0
        leave_free(small_disk, 7 * MIB)  # more than the estimate, but less than the file
        assert "needs at least 8" in await asyncio.to_thread(ada.run_error, "backup", "bus.age", encrypt)
        leave_free(small_disk, 10 * MIB)
        error = await asyncio.to_thread(ada.run_error, "backup", str(small_disk / "bus.age"), encrypt)
        assert "needs at least 12" in error
        await asyncio.to_thread(ada.run_ok, "backup", "bus.age", encrypt)  # one copy is enough

    command = ("restore", "bus.age", decrypt, f"--data-dir={small_disk / 'restored'}")
    assert "the restore needs at least 16" in ada.run_error(*command)
    leave_free(small_disk, 20 * MIB)
    assert "the restore needs at least 24" in ada.run_error(*command)
    leave_free(small_disk, 4 * MIB)
    assert f"cannot decrypt bus.age: the disk of {small_disk}" in ada.run_error("verify", "bus.age", decrypt, status=3)
    leave_free(small_disk, 12 * MIB)  # enough to decrypt the file, but not to unpack it
    assert f"the disk of {small_disk} is full" in ada.run_error("verify", "bus.age", decrypt, status=3)
    assert list_names(small_disk) == ["filler"]
    leave_free(small_disk, 26 * MIB)
    ada.run_ok(*command)


async def test_nights_leave_out_reports_until_there_is_space_again(small_disk: Path, key: Path) -> None:
    async def verify_latest() -> list[str]:
        report = await verify_backup(host.list_backups()[-1], progress=lambda *_: None, decrypt_with=key)
        assert (report.damage, report.omitted_rooms) == ([], OmittedRooms.load(small_disk).names)
        return list(report.omitted_rooms.values())

    async with run_host(small_disk, key) as host:
        fleet = await create_room(host.ada, "fleet")
        await fill_room(fleet, STORE_MIB)
        await (await create_room(host.ada, "alerts")).send("disk full")
        host.add_old_backups(3, MIB)
        leave_free(small_disk, RESERVE + 60 * MIB)
        assert await host.back_up() > RESERVE + 55 * MIB
        assert await verify_latest() == ["fleet"]
        assert host.output[-1].endswith("waiting jobs and open alerts of fleet")
        assert len(host.list_backups()) == 4

        leave_free(small_disk, RESERVE + 140 * MIB)  # enough for a night that follows a complete night
        await host.back_up()
        assert await verify_latest() == ["fleet"]
        leave_free(small_disk, RESERVE + 230 * MIB)
        await host.back_up()
        assert await verify_latest() == []


@pytest.mark.slow
@pytest.mark.timeout(400)
async def test_300_short_lived_rooms(small_disk: Path, key: Path, tmp_path: Path) -> None:
    async def add_room(number: int) -> None:
        room = await create_room(host.ada, f"machine-{number}")
        await room.send(os.urandom(100_000))

    async with run_host(small_disk, key) as host:
        await for_each(add_room, range(300), 16)
        leave_free(small_disk, RESERVE + 90 * MIB)
        await host.back_up()
        assert 0 < len(OmittedRooms.load(small_disk).names) < 100
        leave_free(small_disk, RESERVE + 45 * MIB)
        await host.back_up()
    summary = await restore(
        host.list_backups()[-1], tmp_path / "new", decrypt_with=key, nats_server=None, clock=time.time, progress=print
    )
    assert 260 < len(summary.omitted_rooms) < 300  # more than a JSON array in a request could list
    assert (summary.rooms, summary.messages) == (300, 300 - len(summary.omitted_rooms))
