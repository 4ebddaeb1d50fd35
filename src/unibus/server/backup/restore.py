"""Offline restore of backup files.

A backup is unpacked and verified in a subdirectory of the data directory, then committed with one rename. An
interruption before that leaves the data directory unchanged.
"""

import contextlib
import os
import shutil
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from unibus._util.files import sync_tree
from unibus.crypto.encoding import unb64u
from unibus.crypto.httpsig import MAX_CLOCK_SKEW
from unibus.errors import (
    BackupInvalidError,
    BrokerUnavailableError,
    StartupError,
    StorageUnavailableError,
    describe_os_error,
    is_disk_full,
)
from unibus.model.api.damage import ProgressHandler
from unibus.model.backup import MANIFEST, BackupSignature, BlobPart, MessagesPart, RecordsPart
from unibus.server.backup.archive import ArchiveReader, Manifest, stream_state
from unibus.server.backup.restore_log import record_restore
from unibus.server.backup.verify import verify
from unibus.server.backup.verify_file import check_signer
from unibus.server.broker.process.temporary import restore_stream
from unibus.server.broker.settings.options import BrokerOptions
from unibus.server.data_dir import BLOBS_DIR, FORMAT_FILE, RESTORING_DIR, STORE_FILE, DataDir
from unibus.server.services.audit import AuditLog
from unibus.server.store.blobs.files import FileBlobStore
from unibus.server.store.blobs.interface import BlobKey
from unibus.server.store.sqlite.engine import SqliteStore


@dataclass(frozen=True, slots=True)
class RestoreSummary:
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
) -> RestoreSummary:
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
    with _lock_empty_data_dir(data_dir) as locked_dir:
        work_dir = data_dir / RESTORING_DIR
        try:
            work_dir.mkdir(mode=0o700)
            summary = await _RestoreJob(work_dir, clock, progress).run(path, nats_server)
            progress("writing to disk", 0, None)
            sync_tree(work_dir)
            locked_dir.commit_restore()
        except OSError as error:
            reason = "the disk is full" if is_disk_full(error) else describe_os_error(error)
            raise StorageUnavailableError(f"the backup cannot be restored: {reason}; fix that and try again") from error
        except BackupInvalidError as error:
            raise BackupInvalidError(f"{path} is not a valid backup: {error.message}") from error
        finally:
            shutil.rmtree(work_dir, ignore_errors=True)
    return summary


@contextlib.contextmanager
def _lock_empty_data_dir(path: Path) -> Iterator[DataDir]:
    """Lock a data directory that has no bus. On error, remove what this function created."""
    is_new = not path.exists()
    had_lock, had_format_file = (path / "lock").exists(), (path / FORMAT_FILE).exists()
    with DataDir(path) as locked_dir:
        if locked_dir.has_data:
            raise StartupError(f"{path} already contains a bus: move it away, or use another --data-dir")
        try:
            yield locked_dir
        except BaseException:
            if not had_format_file and not locked_dir.needs_format_file:
                (path / FORMAT_FILE).unlink()
            if not had_lock:
                (path / "lock").unlink()
            if is_new:
                with contextlib.suppress(OSError):  # another process has added files
                    path.rmdir()
            raise


class _RestoreJob:
    """Unpacks and verifies one backup in `work_dir`."""

    def __init__(self, work_dir: Path, clock: Callable[[], float], progress: ProgressHandler) -> None:
        self._work_dir = work_dir
        self._clock = clock
        self._progress = progress

    async def run(self, path: Path, nats_server: Path | None) -> RestoreSummary:
        manifest = Manifest(self._work_dir / MANIFEST)
        signer, signature = await self._unpack(path, manifest)
        header, messages = manifest.header(), manifest.messages()
        verified = verify(
            manifest,
            self._work_dir / STORE_FILE,
            header.bus,
            lambda done, total: self._progress("verifying", done, total),
        )
        check_signer(verified, signer, signature)
        now = int(self._clock())
        # This clock sets the replay cutoff, so it must not be behind any time that the backed-up node has seen.
        if max(header.at, verified.latest_audit_time) > now + MAX_CLOCK_SKEW:
            raise StartupError(
                "this machine's clock is behind the backup's newest timestamp: "
                "correct the clock, or wait until that time"
            )
        frames = await self._restore_messages(messages, header.node, nats_server)
        await self._record_restore(header.node, signer, signature.sha256, now)
        for name in (MANIFEST, messages.name):
            (self._work_dir / name).unlink()
        shutil.rmtree(self._work_dir / "run")
        return RestoreSummary(
            bus=header.bus,
            at=signature.at,
            user=signer,
            handle=verified.directory.handle_of(signer),
            rooms=len(verified.epochs),
            records=verified.records,
            messages=frames,
            blobs=verified.blobs,
        )

    async def _unpack(self, path: Path, manifest: Manifest) -> tuple[str, BackupSignature]:
        blobs = await FileBlobStore.open(self._work_dir / BLOBS_DIR)
        with path.open("rb") as file:
            size = file.seek(0, os.SEEK_END)
            file.seek(0)
            archive = ArchiveReader(file, lambda done: self._progress("reading", done, size))
            archive.extract_manifest(self._work_dir / MANIFEST)
            for part in manifest.parts():
                match part:
                    case MessagesPart():
                        archive.extract(part, self._work_dir / part.name)
                    case RecordsPart():
                        archive.extract(part, self._work_dir / STORE_FILE)
                    case BlobPart():
                        key = BlobKey(part.room, part.id, part.owner)
                        await blobs.begin_upload(key, part.size)
                        await blobs.write_part(key, 0, _as_async(archive.read_member(part)))
                        await blobs.finish_upload(key, unb64u(part.manifest), part.stored_at)
            return archive.verify_signature()

    async def _restore_messages(self, part: MessagesPart, node: str, nats_server: Path | None) -> int:
        self._progress("restoring messages", 0, None)
        options = BrokerOptions(self._work_dir, port=0, binary=nats_server, node=node)
        state = stream_state(part)
        state = replace(state, numbering=state.numbering.with_discontinuity(state.last, self._clock()))
        try:
            restored_state = await restore_stream(options, self._work_dir / part.name, state)
        except BrokerUnavailableError as error:
            raise StorageUnavailableError(f"the messages cannot be restored: {error.message}") from error
        return restored_state.messages

    async def _record_restore(self, node: str, signer: str, backup: str, now: int) -> None:
        store = await SqliteStore.open(self._work_dir / STORE_FILE)
        try:
            await record_restore(store, now, backup)
            audit = AuditLog(store, node, self._clock)
            await audit.record("restore", actor="-", target=signer, backup=backup)
        finally:
            await store.close()


async def _as_async(blocks: Iterator[bytes]) -> AsyncIterator[bytes]:
    for block in blocks:
        yield block
