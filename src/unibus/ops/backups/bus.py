"""Downloads a backup of a running bus, and keeps the backup only if it passes verification.

The node has restored the backup's messages on trial, so their hash is enough here.
"""

import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from unibus import Client
from unibus._errors import BackupInvalidError
from unibus._util.partial_files import create_atomically, plaintext_directory, watch_size
from unibus.client._admin.admin import fetch_partial_backup
from unibus.errors import ConstraintError, InvalidInputError
from unibus.model.api.damage import ProgressHandler
from unibus.model.sizes import format_size
from unibus.server.backup import age
from unibus.server.backup.verify_file import verify_backup

Connect = Callable[[], AbstractAsyncContextManager[Client]]
_SNAPSHOT_RATIO = 0.75
"""The least size of a snapshot, relative to the stored messages. Only their subjects and headers can be compressed."""


class SavedBackup(NamedTuple):
    """The bus's id, the file's size in bytes, and by id the names of the rooms that the file leaves out."""

    bus: str
    size: int
    omitted: dict[str, str]


@dataclass(frozen=True, slots=True)
class BusBackup:
    """Takes a verified backup of a running bus.

    Attributes:
        connect: Connects as an admin or a backup user.
        progress: Called with each stage's progress.
        allow_message_loss: Whether to take the backup even if the node has lost messages.
        checks_space: Whether to refuse a disk that is too small, by an estimate first, and then by the exact size.
        omitted: The ids of short-lived rooms whose messages to leave out. Lost messages are then never allowed.
    """

    connect: Connect
    progress: ProgressHandler = lambda *_: None
    allow_message_loss: bool = False
    checks_space: bool = True
    omitted: Sequence[str] = ()

    async def save(self, file: Path) -> SavedBackup:
        """Write the backup to `file`."""
        return await self._download(file, file.parent, None)

    async def save_encrypted(self, file: Path, recipients: Sequence[str], scratch: Path | None = None) -> SavedBackup:
        """Write the backup to `file`, encrypted with age.

        Until it is encrypted, the plaintext is stored in `scratch`, which defaults to $TMPDIR.
        """
        await age.check_recipients(recipients)
        async with create_atomically(file) as (output, unfinished):
            with plaintext_directory(scratch) as directory:
                saved = await self._download(directory / "backup", file.parent, directory.parent)
                async with watch_size(unfinished, "encrypting", saved.size, self.progress):
                    await age.encrypt(directory / "backup", output, recipients)
            return saved._replace(size=unfinished.stat().st_size)

    async def _download(self, file: Path, destination: Path, scratch: Path | None) -> SavedBackup:
        """Download the plaintext to `file`. `destination` is the result's directory, and `scratch` the plaintext's."""
        omitted: dict[str, str] = {}
        needs_check = self.checks_space

        def progress(stage: str, done: int, total: int | None) -> None:
            nonlocal needs_check
            if stage == "downloading" and total and needs_check:
                needs_check = False
                # One copy only: if the node shares the disk, the encrypted file takes the place of the node's snapshot.
                _require_space(total, destination, scratch, shared_copies=1)
            self.progress(stage, done, total)

        async def check(download: Path) -> None:
            omitted.update(await self._check(download))

        async with self.connect() as client:
            self.progress("waiting for the node", 0, None)
            if self.checks_space:
                _require_space(await _estimate_size(client), destination, scratch, shared_copies=2)
            if self.omitted:
                size = await fetch_partial_backup(client.admin, file, self.omitted, progress, check)
            else:
                size = await client.admin.backup(
                    file, progress=progress, allow_message_loss=self.allow_message_loss, check=check
                )
            return SavedBackup(client.id, size, omitted)

    async def _check(self, download: Path) -> dict[str, str]:
        """Verify the download, and return the rooms that it leaves out."""
        with _scratch_directory(download) as scratch:
            result = await verify_backup(download, progress=self.progress, scratch=scratch, restore_messages=False)
        if result.damage:
            detail = result.damage[0].detail
            raise BackupInvalidError(f"the downloaded backup cannot be restored and was discarded: {detail}")
        return result.omitted_rooms


async def _estimate_size(client: Client) -> int:
    """Return a lower bound for the size of a backup in bytes, before the node has done any work.

    Only an embedded nats-server's messages count. The other sizes that a node reports can be far too high.
    """
    brokers = [node.health.broker for node in await client.admin.health() if node.health]
    stored = [broker.stored_bytes or 0 for broker in brokers if broker.kind == "embedded"]
    return int(_SNAPSHOT_RATIO * min(stored, default=0))


def _require_space(size: int, directory: Path, scratch: Path | None, *, shared_copies: int) -> None:
    """Raise `ConstraintError` unless `size` bytes fit into each directory, or `shared_copies` if they share a disk."""
    if not directory.is_dir():
        return  # the download reports that
    needs = [(directory, size, "choose a path on a larger disk")]
    if scratch is not None:
        copies = shared_copies if scratch.stat().st_dev == directory.stat().st_dev else 1
        needs.insert(0, (scratch, copies * size, "set $TMPDIR, which holds the plaintext, to a larger disk"))
    for path, need, advice in needs:
        free = shutil.disk_usage(path).free
        if need > free:
            raise ConstraintError(
                f"the backup needs at least {format_size(need)} on the disk of {path}, which has {format_size(free)}: "
                f"free up disk space, or {advice}"
            )


@contextmanager
def _scratch_directory(download: Path) -> Iterator[Path]:
    """Yield a temporary directory that is named after `download`.

    This process has locked `download`, so an existing directory with that name was left by a killed backup.
    """
    directory = download.with_suffix(".verify")
    shutil.rmtree(directory, ignore_errors=True)  # does not follow symbolic links
    try:
        directory.mkdir(mode=0o700)
    except FileExistsError as error:
        raise InvalidInputError(f"{directory} already exists; remove it or choose another path") from error
    try:
        yield directory
    finally:
        shutil.rmtree(directory, ignore_errors=True)
