"""Offline restore and verification of backup files.

A backup is unpacked and verified in a subdirectory of the data directory, then committed with one rename. An
interruption before that leaves the data directory unchanged.
"""

import contextlib
import os
import shutil
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from unibus.crypto.encoding import unb64u
from unibus.crypto.httpsig import WINDOW
from unibus.errors import (
    BackupInvalidError,
    BrokerUnavailableError,
    StartupError,
    StorageUnavailableError,
    is_disk_full,
    reason_of,
)
from unibus.files import sync_tree
from unibus.model.backup import MANIFEST, Messages, Records, Seal, StoredBlob
from unibus.model.damage import Damage, DamageHandler, ProgressHandler, checking
from unibus.model.records import DIRECTORY
from unibus.server.backup.archive import Archive, Manifest, stream_state
from unibus.server.backup.restore_log import note_restore
from unibus.server.backup.verify import Verified, verify
from unibus.server.broker.options import BrokerOptions
from unibus.server.broker.process.temporary import restore_stream, trial_restore
from unibus.server.data_dir import BLOBS, RESTORING, STORE, DataDir
from unibus.server.services.audit import Audit
from unibus.server.store.blobs.files import FileBlobs
from unibus.server.store.blobs.interface import Place
from unibus.server.store.sqlite.engine import SqliteStore


@dataclass(frozen=True, slots=True)
class Restored:
    """Summary of a restore: the bus, when and by whom the backup was signed, and item counts."""

    bus: str
    at: int
    user: str
    handle: str
    rooms: int
    records: int
    messages: int
    blobs: int


async def restore(
    path: Path, data_dir: Path, *, nats_server: Path | None, clock: Callable[[], float], progress: ProgressHandler
) -> Restored:
    """Restore a backup into a data directory that has no bus.

    Args:
        path: The backup.
        data_dir: The destination, which is created if necessary.
        nats_server: The binary that restores the messages, or None for the installed one.
        clock: Returns Unix seconds.
        progress: Called as the restore advances.

    Returns:
        A summary of what was restored.

    Raises:
        BackupInvalidError: The backup fails verification.
        StartupError: The directory is in use or has a bus, the clock is wrong, or nats-server is missing.
        StorageUnavailableError: The data cannot be written.
    """
    with _new_or_empty(data_dir) as held:
        work = data_dir / RESTORING
        try:
            work.mkdir(mode=0o700)
            restored = await _Restore(work, clock, progress).run(path, nats_server)
            progress("writing to disk", 0, None)
            sync_tree(work)
            held.commit()
        except OSError as error:
            reason = "the disk is full" if is_disk_full(error) else reason_of(error)
            raise StorageUnavailableError(f"the backup cannot be restored: {reason}; fix that and try again") from error
        except BackupInvalidError as error:
            raise BackupInvalidError(f"{path} is not a valid backup: {error.message}") from error
        finally:
            shutil.rmtree(work, ignore_errors=True)
    return restored


async def verify_backup(
    path: Path, *, progress: ProgressHandler, nats_server: Path | None = None, scratch: Path | None = None
) -> list[Damage]:
    """Run the checks of `restore` on a backup file, continuing past damage where possible.

    Args:
        path: The backup.
        progress: Called as the checks advance.
        nats_server: The binary that test-restores the messages; by default the installed one.
        scratch: Where to keep temporary copies of records and messages; by default the system's temporary directory.

    Returns:
        The damaged items. If there are none, the backup can be restored.
    """
    findings: list[Damage] = []
    report = findings.append
    with TemporaryDirectory(prefix=".unibus-verify-", dir=scratch) as directory, checking(report, "archive"):
        work = Path(directory)
        manifest = Manifest(work / MANIFEST)
        signature = _extract_for_checks(path, work, progress, report)
        with checking(report, "database"):
            bus = manifest.header().bus
            verified = verify(manifest, work / "store.sqlite3", bus, partial(progress, "checking records"), report)
            if signature is not None and DIRECTORY not in verified.damaged_logs:
                with checking(report, "archive"):
                    _check_signer(verified, *signature)
        with checking(report, "messages"):
            progress("checking messages", 0, None)
            messages = manifest.messages()
            await trial_restore(work / messages.name, stream_state(messages), nats_server)
    return list({(damage.kind, damage.name): damage for damage in findings}.values())


def _extract_for_checks(
    path: Path, work: Path, progress: ProgressHandler, on_damage: DamageHandler
) -> tuple[str, Seal] | None:
    """Hash every member, and extract all but the blobs into `work`. Return the signature if it is valid."""
    size, signature = path.stat().st_size, None
    with path.open("rb") as file:
        archive = Archive(file, lambda done: progress("reading", done, size), on_damage)
        archive.extract_manifest(work / MANIFEST)
        for part in Manifest(work / MANIFEST).parts():
            if isinstance(part, StoredBlob):
                for _ in archive.expect(part):
                    pass
            else:
                archive.extract(part, work / part.name)
        with checking(on_damage, "archive"):
            signature = archive.signature()
    return signature


def _check_signer(verified: Verified, signer: str, seal: Seal) -> None:
    if seal.bus != verified.directory.bus:
        raise BackupInvalidError("the backup was signed for another bus")
    if not verified.directory.is_admin(signer):
        raise BackupInvalidError("the backup is not signed by an admin of its bus")


@contextlib.contextmanager
def _new_or_empty(path: Path) -> Iterator[DataDir]:
    """Lock a data directory that has no bus. On error, remove what this function created."""
    made = not path.exists()
    had_lock = (path / "lock").exists()
    with DataDir(path) as held:
        if held.holds_bus:
            raise StartupError(f"{path} already contains a bus: move it away, or use another --data-dir")
        try:
            yield held
        except BaseException:
            if not had_lock:
                (path / "lock").unlink()
            if made:
                with contextlib.suppress(OSError):  # another process has added files
                    path.rmdir()
            raise


class _Restore:
    """Unpacks and verifies one backup in `work_dir`."""

    def __init__(self, work: Path, clock: Callable[[], float], progress: ProgressHandler) -> None:
        self._work = work
        self._clock = clock
        self._progress = progress

    async def run(self, path: Path, nats_server: Path | None) -> Restored:
        manifest = Manifest(self._work / MANIFEST)
        signer, seal = await self._unpack(path, manifest)
        header, messages = manifest.header(), manifest.messages()
        verified = verify(
            manifest, self._work / STORE, header.bus, lambda done, of: self._progress("verifying", done, of)
        )
        _check_signer(verified, signer, seal)
        now = int(self._clock())
        # This clock sets the replay cutoff, so it must not be behind any time that the backed-up node has seen.
        if max(header.at, verified.latest) > now + WINDOW:
            raise StartupError("this machine's clock is behind the backup: correct it first")
        frames = await self._restore_messages(messages, header.node, nats_server)
        await self._note(header.node, signer, seal.sha256, now)
        for used in (MANIFEST, messages.name):
            (self._work / used).unlink()
        shutil.rmtree(self._work / "run")
        return Restored(
            bus=header.bus,
            at=seal.at,
            user=signer,
            handle=verified.directory.handle_of(signer),
            rooms=len(verified.epochs),
            records=verified.records,
            messages=frames,
            blobs=verified.blobs,
        )

    async def _unpack(self, path: Path, manifest: Manifest) -> tuple[str, Seal]:
        blobs = await FileBlobs.open(self._work / BLOBS)
        with path.open("rb") as file:
            size = file.seek(0, os.SEEK_END)
            file.seek(0)
            archive = Archive(file, lambda done: self._progress("reading", done, size))
            archive.extract_manifest(self._work / MANIFEST)
            for part in manifest.parts():
                match part:
                    case Messages():
                        archive.extract(part, self._work / part.name)
                    case Records():
                        archive.extract(part, self._work / STORE)
                    case StoredBlob():
                        place = Place(part.room, part.id, part.owner)
                        await blobs.begin(place, part.size)
                        await blobs.receive(place, 0, _each(archive.expect(part)))
                        await blobs.finish(place, unb64u(part.note), part.stored_at)
            return archive.signature()

    async def _restore_messages(self, part: Messages, node: str, nats_server: Path | None) -> int:
        self._progress("restoring messages", 0, None)
        options = BrokerOptions(self._work, port=0, binary=nats_server, node=node)
        state = stream_state(part)
        state = replace(state, numbering=state.numbering.with_jump(state.last, self._clock()))
        try:
            found = await restore_stream(options, self._work / part.name, state)
        except BrokerUnavailableError as error:
            raise StorageUnavailableError(f"the messages cannot be restored: {error.message}") from error
        return found.messages

    async def _note(self, node: str, signer: str, backup: str, now: int) -> None:
        store = await SqliteStore.open(self._work / STORE)
        try:
            await note_restore(store, now, backup)
            audit = Audit(store, node, self._clock)
            await audit.done("restore", actor="-", target=signer, backup=backup)
        finally:
            await store.close()


async def _each(blocks: Iterator[bytes]) -> AsyncIterator[bytes]:
    for block in blocks:
        yield block
