"""The nightly job: frees disk space, backs up the bus and the services' state, and deletes old backups."""

import asyncio
import shutil
import tempfile
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from unibus import Profile
from unibus._machine.disk_reserve import reserve_size
from unibus._util.files import PARTIAL_PREFIX, replace
from unibus._util.partial_files import plaintext_directory
from unibus._util.text import sanitize
from unibus.errors import ConstraintError
from unibus.model.sizes import format_size
from unibus.ops.backups import nights, state
from unibus.ops.backups.bus import BusBackup, Connect
from unibus.ops.backups.nights import BUS, STATE
from unibus.ops.systemd.installation import Installation
from unibus.server.backup import age
from unibus.server.broker.stream.disk import disk_usage
from unibus.server.data_dir import MESSAGES_DIR, backup_space

BACKUP_PROFILE = "backup"
_SCRATCH_PREFIX = "unibus-nightly-"


@dataclass(frozen=True, slots=True)
class Job:
    """The settings of the nightly backup.

    Attributes:
        directory: The directory for the backups, which must exist.
        recipients: The age or SSH public keys to encrypt to, or files that list such keys.
        keep: How many nightly backups to keep.
        scratch: The directory that holds the plaintext until it is encrypted.
    """

    directory: Path
    recipients: Sequence[str]
    keep: int
    scratch: Path = field(default_factory=lambda: Path(tempfile.gettempdir()))


async def back_up(
    installation: Installation, profile: Profile, connect: Connect, report: Callable[[str], None]
) -> None:
    """Take the nightly backup with the settings of the installed service `backup`.

    `profile` must be the profile that `connect` uses. Raises `ConstraintError` if there is not enough disk space.
    """
    service = installation.services["backup"]
    job = Job(Path(service.directory), service.recipients, service.keep)
    pack_state = partial(state.pack, installation, profile, state.ServerContents())
    await write_backup(job, installation.data_dir, pack_state, connect, report)


async def write_backup(
    job: Job, data_dir: Path, pack_state: Callable[[str], bytes], connect: Connect, report: Callable[[str], None]
) -> int:
    """Write a backup of the bus and a state archive. Delete older backups that exceed `keep` or the disk's space.

    This function blocks the event loop while it reads files, so run it in a separate process.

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
    # The bus's plaintext goes into this directory too, so that after a crash the next backup finds and deletes it.
    with plaintext_directory(job.scratch, _SCRATCH_PREFIX) as scratch:
        for path, size in _estimate_space(data_dir, directory, job.scratch):
            _free_space(job, path, size, report)
        try:
            # Read the state first. If it were newer than the bus's backup, restored services would report a rollback.
            packed = pack_state(now)
        finally:  # one damaged profile must not stop the backups of the bus
            file = directory / BUS.format(now)
            _, size = await BusBackup(connect).save_encrypted(file, job.recipients, scratch)
            report(f"wrote {sanitize(str(file))}, {format_size(size)}")
        encrypted = await _encrypt(packed, job.recipients, scratch)
        replace(directory / STATE.format(now), encrypted)
    nights.delete_old(directory, now, job.keep)
    return size + len(encrypted)


def _delete_leftovers(job: Job) -> None:
    """Delete the partial files and the plaintext that an interrupted backup has left, such as after a power failure."""
    for unfinished in job.directory.glob(f".{BUS.format('*')}.part"):
        unfinished.unlink()
    for unfinished in job.directory.glob(PARTIAL_PREFIX + STATE.format("*")):
        unfinished.unlink()
    for scratch in job.scratch.glob(f"{_SCRATCH_PREFIX}*"):
        shutil.rmtree(scratch, ignore_errors=True)  # the directory may belong to another user


def _estimate_space(data_dir: Path, directory: Path, temporary_dir: Path) -> list[tuple[Path, int]]:
    """Return each path with the bytes that must be free on its disk, in the order in which to free the space."""
    plaintext = disk_usage(data_dir)
    times = nights.list_times(directory, BUS)
    if times and not (data_dir / MESSAGES_DIR).exists():  # the bus, or its nats-server, is elsewhere
        plaintext += (directory / BUS.format(times[-1])).stat().st_size
    # Besides the plaintext, the node's copies, the verification's copies and the encrypted file need space in turn.
    copy = max(plaintext, backup_space(data_dir))
    return [
        (directory, 0),  # gives the node its disk space back, even if no new backup fits
        (directory, copy),
        (temporary_dir, plaintext + copy),
    ]


def _free_space(job: Job, path: Path, size: int, report: Callable[[str], None]) -> None:
    """Delete older backups until the disk of `path` has room for `size` bytes.

    If deleting all expendable backups would not be enough, delete none and raise `ConstraintError`.
    """
    directory = job.directory
    disk = shutil.disk_usage(path)
    needed = size + 2 * reserve_size(disk.total)  # a node reports low space well before it reaches its reserve
    free = disk.free
    chosen = []
    if path.stat().st_dev == directory.stat().st_dev:
        for file in nights.list_expendable(directory, job.keep):
            if free >= needed:
                break
            chosen.append(file)
            free += file.stat().st_size
    if free < needed:
        raise ConstraintError(
            f"a backup needs {format_size(needed)} on the disk of {path}, which has {format_size(free)} even without "
            "the older backups: free up disk space, or enlarge the disk"
        )
    for file in chosen:
        file.unlink()
        report(f"deleted {file.name} to make room")


async def _encrypt(data: bytes, recipients: Sequence[str], scratch: Path) -> bytes:
    with tempfile.TemporaryFile(dir=scratch) as output:
        await age.encrypt(data, output.fileno(), recipients)
        output.seek(0)
        return output.read()
