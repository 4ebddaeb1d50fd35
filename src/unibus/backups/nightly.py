"""The nightly job: makes room, writes the bus and the services' state to two encrypted files, and deletes old ones."""

import shutil
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path

from unibus import Profile
from unibus._util.files import replace
from unibus._util.partial_files import plaintext_directory
from unibus._util.text import sanitize
from unibus.backups import archive, nights, state
from unibus.backups.bus import BusBackup, Connect
from unibus.backups.nights import BUS, STATE
from unibus.deploy.services.installation import Installation
from unibus.deploy.services.units import Service
from unibus.errors import ConstraintError
from unibus.model.sizes import format_size
from unibus.server.backup import age
from unibus.server.broker.stream.disk import disk_usage
from unibus.server.data_dir import MESSAGES_DIR, backup_space
from unibus.server.services.limits.reserve import reserve_size

_SCRATCH_PREFIX = "unibus-nightly-"


async def back_up(
    installation: Installation, profile: Profile, connect: Connect, report: Callable[[str], None]
) -> None:
    """Write the night's two files, and delete the copies for which there is no space, or that exceed `keep`.

    It blocks the event loop while it reads files, so run it in a process of its own.

    Args:
        installation: It must have the service `backup`, which gives the directory, the recipients and `keep`.
        profile: The backup user's.
        connect: Connects with that profile.
        report: Is told of the backup, and of each copy that is deleted to make room.

    Raises:
        ConstraintError: There is not enough disk space, even without the older backups.
    """
    job = installation.services["backup"]
    directory = Path(job.directory)
    now = nights.format_now()
    _delete_leftovers(directory)
    # The bus's plaintext is in this directory too, so that the next night finds what is left of it.
    with plaintext_directory(prefix=_SCRATCH_PREFIX) as scratch:
        for path, size in _estimate_space(installation.data_dir, directory, scratch.parent):
            _make_room(job, path, size, report)
        try:
            # The state is read first. If it were newer than the bus, the restored services would report a rollback.
            packed = archive.pack(state.read_manifest(installation, now), state.read_files(installation, profile))
        finally:  # one damaged profile must not stop the backups of the bus
            file = directory / BUS.format(now)
            _, size = await BusBackup(connect).save_encrypted(file, job.recipients, scratch)
            report(f"wrote {sanitize(str(file))}, {format_size(size)}")
        replace(directory / STATE.format(now), await _encrypt(packed, job.recipients, scratch))
    nights.delete_old(directory, now, job.keep)


def _delete_leftovers(directory: Path) -> None:
    """Delete what a power failure has left of an earlier night."""
    for partial in directory.glob(f".{BUS.format('*')}.part"):
        partial.unlink()
    for scratch in Path(tempfile.gettempdir()).glob(f"{_SCRATCH_PREFIX}*"):
        shutil.rmtree(scratch, ignore_errors=True)  # it may be another user's


def _estimate_space(data_dir: Path, directory: Path, temporary_dir: Path) -> list[tuple[Path, int]]:
    """Return the bytes that must be free on the disk of each path, in the order in which to make room."""
    plaintext = disk_usage(data_dir)
    times = nights.list_times(directory, BUS)
    if times and not (data_dir / MESSAGES_DIR).exists():  # the bus, or its nats-server, is elsewhere
        plaintext += (directory / BUS.format(times[-1])).stat().st_size
    # Beside the plaintext, there are the node's copies, then those of the verification, then the encrypted file.
    copy = max(plaintext, backup_space(data_dir))
    return [
        (directory, 0),  # gives the node its space back, even if no backup fits
        (directory, copy),
        (temporary_dir, plaintext + copy),
    ]


def _make_room(job: Service, path: Path, size: int, report: Callable[[str], None]) -> None:
    """Delete older backups until the disk of `path` has room for `size` bytes, or none if that would not be enough."""
    directory = Path(job.directory)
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
