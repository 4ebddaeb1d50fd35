"""Downloads a backup of a running bus, and keeps the backup only if a test restore succeeds."""

import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, contextmanager
from dataclasses import dataclass
from pathlib import Path

from unibus import Client
from unibus._errors import BackupInvalidError
from unibus._util.partial_files import create_atomically, plaintext_directory
from unibus.errors import InvalidInputError
from unibus.model.api.damage import ProgressHandler
from unibus.server.backup import age
from unibus.server.backup.verify_file import verify_backup

Connect = Callable[[], AbstractAsyncContextManager[Client]]


@dataclass(frozen=True, slots=True)
class BusBackup:
    """Takes a verified backup of a running bus.

    Attributes:
        connect: Connects as an admin or a backup user.
        progress: Called with each stage's progress.
        nats_server: The binary that test-restores the messages, or None for the installed nats-server.
        allow_message_loss: Whether to take the backup even if the node has lost messages.
    """

    connect: Connect
    progress: ProgressHandler = lambda *_: None
    nats_server: Path | None = None
    allow_message_loss: bool = False

    async def save(self, file: Path) -> tuple[str, int]:
        """Write the backup to `file`, and return the bus's id and the file's size in bytes."""
        async with self.connect() as client:
            self.progress("waiting for the node", 0, None)
            size = await client.admin.backup(
                file, progress=self.progress, allow_message_loss=self.allow_message_loss, check=self._check
            )
            return client.id, size

    async def save_encrypted(
        self, file: Path, recipients: Sequence[str], scratch: Path | None = None
    ) -> tuple[str, int]:
        """Write the backup to `file`, encrypted with age, and return the bus's id and the file's size in bytes.

        Until it is encrypted, the plaintext is stored in `scratch`, which defaults to $TMPDIR.
        """
        await age.check_recipients(recipients)
        async with create_atomically(file) as (output, partial):
            with plaintext_directory(scratch) as directory:
                bus_id, _ = await self.save(directory / "backup")
                self.progress("encrypting", 0, None)
                await age.encrypt(directory / "backup", output, recipients)
            return bus_id, partial.stat().st_size

    async def _check(self, download: Path) -> None:
        with _scratch_directory(download) as scratch:
            damage = await verify_backup(
                download, progress=self.progress, nats_server=self.nats_server, scratch=scratch
            )
        if damage:
            raise BackupInvalidError(f"the downloaded backup cannot be restored and was discarded: {damage[0].detail}")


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
