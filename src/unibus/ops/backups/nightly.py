"""The nightly job: frees disk space, backs up the bus and the services' state, and deletes old backups."""

import asyncio
import shutil
import tempfile
import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from unibus import Profile
from unibus._machine.omitted_rooms import OmittedRooms, describe_omission
from unibus._util.files import PARTIAL_PREFIX, replace
from unibus._util.partial_files import plaintext_directory
from unibus._util.text import sanitize
from unibus.client._admin.admin import measure_backup_rooms
from unibus.errors import ConstraintError
from unibus.model.api.backup import RoomSizes
from unibus.model.sizes import format_size
from unibus.ops.backups import nights, space, state
from unibus.ops.backups.bus import BusBackup, Connect
from unibus.ops.backups.nights import BUS, STATE
from unibus.ops.systemd.installation import Installation
from unibus.server.backup import age

BACKUP_PROFILE = "backup"
_SCRATCH_PREFIX = "unibus-nightly-"


@dataclass(frozen=True, slots=True)
class BackupJob:
    """The settings of the nightly backup.

    Attributes:
        directory: The directory for the backups, which must exist.
        recipients: The age or SSH public keys to encrypt to, or files that list such keys.
        keep: How many nightly backups to keep.
        root: The directory that records which rooms the last backup left out.
        scratch: The directory that holds the plaintext until it is encrypted.
    """

    directory: Path
    recipients: Sequence[str]
    keep: int
    root: Path
    scratch: Path = field(default_factory=lambda: Path(tempfile.gettempdir()))


async def back_up(
    installation: Installation, profile: Profile, connect: Connect, report: Callable[[str], None]
) -> None:
    """Take the nightly backup with the settings of the installed service `backup`.

    `profile` must be the profile that `connect` uses. Raises `ConstraintError` if there is not enough disk space.
    """
    service = installation.services["backup"]
    job = BackupJob(Path(service.directory), service.recipients, service.keep, installation.root)
    pack_state = partial(state.pack, installation, profile, state.ServerContents())
    await write_backup(job, installation.data_dir, pack_state, connect, report)


async def write_backup(
    job: BackupJob, data_dir: Path, pack_state: Callable[[str], bytes], connect: Connect, report: Callable[[str], None]
) -> int:
    """Write a backup of the bus and a state archive. Delete older backups that exceed `keep` or the disk's space.

    If a complete backup does not fit, this function leaves out the messages of short-lived rooms.
    It blocks the event loop while it reads files, so run it in a separate process.

    Args:
        job: The backup's settings.
        data_dir: The node's data directory, which need not exist if the node runs on another host.
        pack_state: Returns the state archive, given the backup's timestamp.
        connect: Connects as an admin or a backup user.
        report: Called with a line for the new backup, and for each backup that is deleted to free space.

    Returns:
        The size of both files in bytes.

    Raises:
        ConstraintError: There is not enough disk space, even without the older backups.
    """
    directory = job.directory
    if (directory / BUS.format(nights.format_now())).exists():  # the previous backup began in this very second
        await asyncio.sleep(1)
    now = nights.format_now()
    _delete_leftovers(job)
    nights.delete_surplus(directory, job.keep)
    previous = OmittedRooms.load(job.root)
    omitted = await _make_room(job, data_dir, connect, previous.names, report)
    backup = BusBackup(connect, checks_space=False, omitted=omitted)
    # The bus's plaintext goes into this directory too, so that after a crash the next backup finds and deletes it.
    with plaintext_directory(job.scratch, _SCRATCH_PREFIX) as scratch:
        try:
            # Read the state first. If it were newer than the bus's backup, restored services would report a rollback.
            packed = pack_state(now)
        finally:  # one damaged profile must not stop the backups of the bus
            file = directory / BUS.format(now)
            saved = await backup.save_encrypted(file, job.recipients, scratch)
            report(f"wrote {sanitize(str(file))}, {format_size(saved.size)}")
            if saved.omitted:
                report(f"to fit on the disk, the backup {describe_omission(saved.omitted.values())}")
            previous.with_backup(saved.bus, saved.omitted, time.time()).save(job.root)
        encrypted = await _encrypt(packed, job.recipients, scratch)
        replace(directory / STATE.format(now), encrypted)
    nights.delete_old(directory, now, job.keep)
    return saved.size + len(encrypted)


def _delete_leftovers(job: BackupJob) -> None:
    """Delete the partial files and the plaintext that an interrupted backup has left, such as after a power failure."""
    for unfinished in job.directory.glob(f".{BUS.format('*')}.part"):
        unfinished.unlink()
    for unfinished in job.directory.glob(PARTIAL_PREFIX + STATE.format("*")):
        unfinished.unlink()
    for scratch in job.scratch.glob(f"{_SCRATCH_PREFIX}*"):
        shutil.rmtree(scratch, ignore_errors=True)  # the directory may belong to another user


async def _make_room(
    job: BackupJob, data_dir: Path, connect: Connect, previous: Collection[str], report: Callable[[str], None]
) -> Sequence[str]:
    """Delete older backups until a new backup fits, and return the ids of the rooms that it must leave out.

    `previous` has the rooms that the last backup left out.

    Raises:
        ConstraintError: Deleting all expendable backups and leaving out all short-lived rooms would not be enough.
    """
    size = space.measure_bus(data_dir, job.directory)
    disks = space.measure_disks(data_dir, job.scratch, job.directory, job.keep)
    for disk in disks:
        if disk.has_node and disk.has_backups:  # the node gets its reserve back, even if no new backup fits
            _free_space(job, disk.reserve, report)

    plan = space.Plan(size)
    if size.messages and (previous or not plan.fits(disks, size.messages)):
        plan = space.plan_backup(size, disks, await _measure_rooms(connect), previous)
    for disk in disks:
        if (need := disk.estimate_need(plan.size)) > disk.available:
            what = "a backup without the short-lived rooms' messages" if plan.omitted else "a backup"
            raise ConstraintError(
                f"{what} needs {format_size(need)} on the disk of {disk.path}, which has "
                f"{format_size(disk.available)} even without the older backups: free up disk space, or enlarge the disk"
            )

    # If the senders lack space anyway, a small backup is not the cause, and must not cost all older backups.
    sender_bytes = size.messages if plan.fits(disks, size.messages) else plan.size.messages
    for disk in disks:
        if disk.has_backups:
            _free_space(job, disk.estimate_need(plan.size) + disk.estimate_headroom(sender_bytes), report)
    return plan.omitted


async def _measure_rooms(connect: Connect) -> RoomSizes:
    async with connect() as client:
        return await measure_backup_rooms(client.admin)


def _free_space(job: BackupJob, size: int, report: Callable[[str], None]) -> None:
    """Delete older backups until their disk has `size` free bytes, or no backup is expendable."""
    free = shutil.disk_usage(job.directory).free  # only once, because some file systems are slow to report freed space
    for file in nights.list_expendable(job.directory, job.keep):
        if free >= size:
            return
        free += file.stat().st_size
        file.unlink()
        report(f"deleted {file.name} to make room")


async def _encrypt(data: bytes, recipients: Sequence[str], scratch: Path) -> bytes:
    with tempfile.TemporaryFile(dir=scratch) as output:
        await age.encrypt(data, output.fileno(), recipients)
        output.seek(0)
        return output.read()
