"""The target side of a migration: receive, verify and import a bus into an empty cluster.

The manifest and records arrive first and are verified like a backup. The migration log then records the start, which
stops all nodes from serving, and the bus's first record is stored, so only one concurrent migration or bus creation can
win. Blobs, messages and the remaining records follow, skipping what already exists. After a final comparison, another
log entry completes the migration. An existing bus is never modified.
"""

import asyncio
import shutil
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from itertools import count
from pathlib import Path

from unibus.crypto.encoding import unb64u
from unibus.crypto.httpsig import MAX_CLOCK_SKEW
from unibus.errors import (
    BackupInvalidError,
    ConstraintError,
    InvalidInputError,
    StorageUnavailableError,
    UploadConflictError,
    is_disk_full,
)
from unibus.model.api.damage import ProgressHandler
from unibus.model.backup import MANIFEST, MessagesPart, RecordsPart
from unibus.model.migration import MigrationFile, MigrationStatus
from unibus.model.records import DIRECTORY
from unibus.server.backup.archive import Manifest
from unibus.server.backup.export import hash_file
from unibus.server.backup.migration_plan import MigrationPlan, blob_key, read_plan
from unibus.server.backup.record_import import RenameLog, compare_snapshots, copy_records, target_log_name
from unibus.server.backup.verify import AUDIT_PREFIX, verify
from unibus.server.services.audit import ANONYMOUS, AuditLog
from unibus.server.services.interfaces import MessageImporter
from unibus.server.services.membership import check_bootstrap
from unibus.server.services.migration_log import MigrationEntry, last_migration, record_migration
from unibus.server.services.state_cache import StateCache
from unibus.server.store.blobs.interface import BlobInfo, BlobStore, Upload
from unibus.server.store.interface import Append, PositionConflictError, Store
from unibus.server.store.sqlite.snapshot import read_snapshot

_CONFLICT_HINT = "resume the original migration, or restart the cluster with empty data directories"


class MigrationService:
    """Imports one bus in idempotent steps, each of which requires the bootstrap token.

    `bootstrap` returns that token, or None once a bus exists. `shared` is true for the KV store, the only valid target.
    `temporary_node` is this node's name if it only converts a data directory; the source's audit log then continues.
    Every method can raise the errors of `check`.
    """

    def __init__(
        self,
        *,
        cache: StateCache,
        store: Store,
        blobs: BlobStore,
        messages: MessageImporter,
        audit: AuditLog,
        bootstrap: Callable[[], str | None],
        clock: Callable[[], float],
        work_dir: Path,
        shared: bool,
        temporary_node: str = "",
    ) -> None:
        self._cache = cache
        self._store = store
        self._blobs = blobs
        self._messages = messages
        self._audit = audit
        self._bootstrap = bootstrap
        self._clock = clock
        self._work_dir = work_dir
        self._shared = shared
        self._reserved_prefix = AUDIT_PREFIX + temporary_node
        self._plan: MigrationPlan | None = None
        self._lock = asyncio.Lock()

    def check(self, token: str) -> None:
        """Check that `token` authorizes a migration to this node.

        Raises:
            BootstrapTokenError: The token is wrong, or a bus already exists.
            ConstraintError: The node does not use the KV store.
            StorageUnavailableError: The store is not ready.
        """
        self._cache.check_loaded()
        check_bootstrap(token, self._bootstrap(), self._audit, "bus.migrate")
        if not self._shared:
            raise ConstraintError(
                "the target node uses the sqlite store: start it with --store kv and its own --data-dir"
            )

    async def status(self, token: str) -> MigrationStatus:
        """Return the migration's progress and, if it has not started, the available space."""
        self.check(token)
        status = await self._progress()
        if status.stage != "none":
            return status
        return status.model_copy(update={"capacity": await self._messages.capacity()})

    async def _progress(self) -> MigrationStatus:
        _, entry = await last_migration(self._store)
        has_messages = self._plan is not None and await self._messages.matches(self._plan.state)
        status = MigrationStatus(stage="none", messages=has_messages)
        if entry is None or entry.stage == "aborted":
            return status
        return status.model_copy(update={"stage": entry.stage, "bus": entry.bus, "source": entry.source})

    async def receive_part(self, token: str, file: MigrationFile, offset: int, data: bytes) -> MigrationStatus:
        """Add to the upload of a file, or restart it if `offset` is 0. Restarting the manifest discards all files.

        Raises:
            UploadConflictError: `offset` is not the number of bytes received so far.
        """
        self.check(token)
        async with self._step():
            if file != "manifest":
                part = self._require_plan().records if file == "records" else self._require_started().messages
                if offset + len(data) > part.size:
                    raise BackupInvalidError(f"{part.name} does not match the manifest")
            elif offset == 0:
                self._plan = None
                await asyncio.to_thread(shutil.rmtree, self._work_dir, ignore_errors=True)
                await asyncio.to_thread(self._work_dir.mkdir, mode=0o700)
            await asyncio.to_thread(_write_part, self._upload_path(file), offset, data)
        return await self._progress()

    async def import_file(self, token: str, file: MigrationFile, progress: ProgressHandler) -> MigrationStatus:
        """Verify and import an uploaded file. After the records, no node serves until the migration finishes.

        Raises:
            InvalidInputError: The source's clock is ahead of this node's.
            BrokerUnavailableError: nats-server does not respond.
        """
        self.check(token)
        async with self._step():
            progress(f"checking {file}", 0, None)
            match file:
                case "manifest":
                    await self._import_manifest()
                case "records":
                    await self._import_records(progress)
                case "messages":
                    await self._import_messages(progress)
        return await self._progress()

    async def upload_status(self, token: str, room: str, blob: str) -> Upload | BlobInfo:
        """Return a blob's upload progress, or the blob if it is complete.

        Raises:
            NotFoundError: The manifest does not list the blob.
        """
        self.check(token)
        part = self._require_started().read_blob_part(room, blob)
        key = blob_key(part)
        existing = await self._blobs.find(room, blob) or await self._blobs.get_upload(key)
        return existing if existing is not None else Upload(key, part.size, 0, self._clock())

    async def receive_blob(self, token: str, room: str, blob: str, offset: int, data: bytes) -> Upload | BlobInfo:
        """Store part of a blob with `BlobStore.write_part`. Return the progress, or the blob once it is complete."""

        async def blocks() -> AsyncIterator[bytes]:
            yield data

        self.check(token)
        part = self._require_started().read_blob_part(room, blob)
        if (existing := await self._blobs.find(room, blob)) is not None:
            return existing
        await self._blobs.begin_upload(blob_key(part), part.size)
        upload = await self._blobs.write_part(blob_key(part), offset, blocks())
        if upload.received < part.size:
            return upload
        return await self._blobs.finish_upload(blob_key(part), unb64u(part.manifest), part.stored_at)

    async def finish(self, token: str, progress: ProgressHandler) -> MigrationStatus:
        """Import the records, compare everything with the source, and start serving. A retry resumes the import.

        Raises:
            BrokerUnavailableError: nats-server does not respond.
        """
        self.check(token)
        async with self._step():
            plan = self._require_started()
            await self._check_blobs(plan, progress)
            if not await self._messages.matches(plan.state):
                raise ConstraintError("the messages have not been migrated yet: upload them first")
            await self._copy_records(plan, progress)
            bus, source = plan.header.bus, plan.source
            await self._audit.record("bus.migrate", actor=ANONYMOUS, target=bus, source=source)
            log_length, _ = await last_migration(self._store)
            await record_migration(
                self._store, log_length, MigrationEntry(stage="finished", bus=bus, source=source, at=plan.header.at)
            )
            self._plan = None
            await asyncio.to_thread(shutil.rmtree, self._work_dir, ignore_errors=True)
        return MigrationStatus(stage="finished", bus=bus, source=source, messages=True)

    @asynccontextmanager
    async def _step(self) -> AsyncIterator[None]:
        """Serialize steps and translate their errors for the client."""
        async with self._lock:
            try:
                yield
            except BackupInvalidError as error:
                raise ConstraintError(f"the migration data is invalid: {error.message}") from error
            except PositionConflictError as error:
                raise ConstraintError(
                    "another migration to this cluster is in progress: wait for it to finish"
                ) from error
            except OSError as error:
                reason = "the disk is full" if is_disk_full(error) else "disk I/O error"
                raise StorageUnavailableError(f"the migration failed: {reason}; fix that and try again") from error

    def _require_plan(self) -> MigrationPlan:
        if self._plan is None:
            raise ConstraintError("this node has no manifest for the migration: run it again to resume")
        return self._plan

    def _require_started(self) -> MigrationPlan:
        plan = self._require_plan()
        if not plan.started:
            raise ConstraintError("the records must be uploaded first")
        return plan

    async def _check_conflict(self, plan: MigrationPlan) -> tuple[int, bool]:
        """Return the migration log's length and whether this migration has started. Reject a conflicting one."""
        log_length, entry = await last_migration(self._store)
        started = entry is not None and entry.stage == "started"
        if entry is not None and started and entry.bus != plan.header.bus:
            raise ConstraintError(f"the bus {entry.bus} is being migrated to this cluster: {_CONFLICT_HINT}")
        if entry is not None and started and entry.source != plan.source:
            raise ConstraintError(f"this bus has changed since its migration started: {_CONFLICT_HINT}")
        return log_length, started

    def _upload_path(self, file: MigrationFile) -> Path:
        """Return where `file` is uploaded. Importing renames it, so later parts cannot change verified data."""
        return self._work_dir / f"{file}.part"

    def _require_upload(self, file: MigrationFile) -> Path:
        path = self._upload_path(file)
        if not path.exists():
            raise ConstraintError(f"the {file} must be uploaded first")
        return path

    async def _accept_upload(self, file: MigrationFile, part: MessagesPart | RecordsPart) -> Path:
        upload = self._require_upload(file)
        if await asyncio.to_thread(hash_file, upload) != (part.size, part.sha256):
            raise BackupInvalidError(f"{part.name} does not match the manifest")
        return upload.replace(self._work_dir / part.name)

    async def _import_manifest(self) -> None:
        plan = await asyncio.to_thread(read_plan, self._require_upload("manifest").replace(self._work_dir / MANIFEST))
        if plan.header.at > self._clock() + MAX_CLOCK_SKEW:
            raise InvalidInputError("the source node's clock is ahead of this node's: synchronize the clocks")
        await self._check_conflict(plan)
        self._plan = plan

    async def _import_records(self, progress: ProgressHandler) -> None:
        plan = self._require_plan()
        await self._accept_upload("records", plan.records)
        genesis = await asyncio.to_thread(self._verify, plan, progress)
        await self._start(plan, genesis)
        plan.started = True

    async def _import_messages(self, progress: ProgressHandler) -> None:
        plan = self._require_started()
        path = await self._accept_upload("messages", plan.messages)
        progress("restoring messages", 0, None)
        await self._messages.import_snapshot(path, plan.state, plan.source)
        path.unlink()

    def _verify(self, plan: MigrationPlan, progress: ProgressHandler) -> bytes:
        """Verify the records and blob manifests with blocking I/O, and return the bus's first record."""
        records = self._work_dir / plan.records.name
        verified = verify(Manifest(plan.manifest), records, plan.header.bus, partial(progress, "verifying"))
        # The manifest's time sets the replay cutoff, so reject one that the source's audit log contradicts.
        if verified.latest_audit_time > plan.header.at + MAX_CLOCK_SKEW:
            raise BackupInvalidError("the audit log has entries later than the manifest's timestamp")
        with read_snapshot(records, checked=True) as snapshot:
            _, genesis, _ = next(snapshot.entries(DIRECTORY))
            return genesis

    async def _start(self, plan: MigrationPlan, genesis: bytes) -> None:
        log_length, started = await self._check_conflict(plan)
        entry = MigrationEntry(stage="started", bus=plan.header.bus, source=plan.source, at=plan.header.at)
        if not started:
            await record_migration(self._store, log_length, entry)
            log_length += 1
        try:
            await self._store.append(Append(DIRECTORY, 1, genesis))
        except PositionConflictError as error:
            (first,) = await self._store.entries(DIRECTORY, 0, 1)
            if first.value != genesis:
                await record_migration(self._store, log_length, entry.model_copy(update={"stage": "aborted"}))
                raise ConstraintError(
                    "this cluster already has a bus, which was left unchanged: migrate to an empty cluster"
                ) from error

    async def _check_blobs(self, plan: MigrationPlan, progress: ProgressHandler) -> None:
        for done, (room, blob) in enumerate(plan.blobs):
            progress("checking blobs", done, len(plan.blobs))
            part = plan.read_blob_part(room, blob)
            if await self._blobs.find(room, blob) != BlobInfo(
                blob_key(part), part.size, unb64u(part.manifest), part.stored_at
            ):
                raise ConstraintError(f"the blob {blob} has not been migrated yet: upload the blobs first")

    async def _copy_records(self, plan: MigrationPlan, progress: ProgressHandler) -> None:
        manifest = Manifest(plan.manifest)
        rename = partial(target_log_name, bus=plan.header.bus, reserved_prefix=self._reserved_prefix)
        done, total = count(1), sum(head.sequence for head in manifest.heads())
        records, copy = self._work_dir / plan.records.name, self._work_dir / "copy.sqlite3"
        with read_snapshot(records, checked=True) as snapshot:
            await copy_records(snapshot, self._store, rename, lambda: progress("copying records", next(done), total))
        progress("comparing records", 0, None)
        await self._store.sync()
        copy.unlink(missing_ok=True)
        await self._store.snapshot(copy)
        await asyncio.to_thread(_compare, records, copy, rename)


def _compare(records: Path, copy: Path, rename: RenameLog) -> None:
    with read_snapshot(records, checked=True) as source, read_snapshot(copy) as target:
        compare_snapshots(source, target, rename)


def _write_part(path: Path, offset: int, data: bytes) -> None:
    received = path.stat().st_size if path.exists() else 0
    if offset not in {0, received}:
        raise UploadConflictError(f"resume the upload at offset {received}", offset=received)
    with path.open("ab" if offset else "wb") as file:
        file.write(data)
