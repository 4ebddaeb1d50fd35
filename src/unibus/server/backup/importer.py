"""Imports a bus into empty stores. Restoring a node, converting one to KV and filling a cluster all use this.

1. An entry in the migration log records the start, which stops all nodes from serving.
2. The bus's first record is stored, so that only one concurrent import or bus creation can succeed.
3. Blobs, messages and the remaining records are copied, skipping what an interrupted attempt has stored.
4. The records are compared with the source, and a second entry in the migration log completes the import.

An existing bus is never modified.
"""

import asyncio
from collections.abc import Callable
from contextlib import aclosing
from dataclasses import dataclass, replace
from functools import partial
from itertools import count
from typing import Literal

from unibus._errors import BackupInvalidError, StartupError, StorageUnavailableError
from unibus._util.tasks import for_each
from unibus.crypto.encoding import unb64u
from unibus.crypto.httpsig import MAX_CLOCK_SKEW
from unibus.errors import ConstraintError
from unibus.model.api.damage import ProgressHandler
from unibus.model.backup import BlobPart
from unibus.model.records import DIRECTORY, ROOM_PREFIX
from unibus.model.sizes import format_size
from unibus.server.backup.archive import Manifest, stream_state
from unibus.server.backup.contents import BusContents, ReadBlob
from unibus.server.backup.record_import import compare_snapshots, copy_records, index_by_log, target_log_name
from unibus.server.backup.restore_log import record_restore
from unibus.server.services.audit import ANONYMOUS, AuditLog
from unibus.server.services.interfaces import MessageImporter
from unibus.server.services.state.migration_log import MigrationEntry, last_migration, record_migration
from unibus.server.store.blobs.interface import BlobKey, BlobStore
from unibus.server.store.interface import Append, PositionConflictError, Store
from unibus.server.store.sqlite.snapshot import read_snapshot

MAX_CONCURRENT_BLOBS = 4
BLOB_PART_BYTES = 8 * 2**20
Stage = Literal["empty", "started", "finished"]


@dataclass(frozen=True, slots=True)
class ImportTarget:
    """The stores that receive a bus.

    Attributes:
        node: The name of the importing node, whose audit log records the import.
        reserved_prefix: The target already writes audit logs with this prefix, so imported ones are renamed.
        name: The target's name in errors.
        space_hint: What to do if the target is too small.
        batch_size: How many records of one log the store accepts in one write.
    """

    store: Store
    blobs: BlobStore
    messages: MessageImporter
    node: str
    reserved_prefix: str | None
    name: str
    space_hint: str
    batch_size: int = 1


async def fetch_stage(target: ImportTarget, manifest: Manifest) -> Stage:
    """Return how far the import of `manifest` into `target` has come.

    Raises:
        ConstraintError: The target has other data.
    """
    await target.store.sync()
    _, entry = await last_migration(target.store)
    if entry is None or entry.stage == "aborted":
        if await target.store.last(DIRECTORY) is not None:
            raise _has_bus_error(target)
        return "empty"
    if entry.bus != manifest.header().bus:
        raise ConstraintError(f"{target.name} already has another bus ({entry.bus}): use an empty target")
    if entry.source != await asyncio.to_thread(manifest.digest):  # all copies of a bus share its id
        raise ConstraintError(
            f"{target.name} was filled from another copy of this bus, which may have other messages and revocations; "
            "nothing was changed: to import this copy, use an empty target"
        )
    return entry.stage


async def check_import(contents: BusContents, target: ImportTarget, now: float) -> Stage:
    """Run the checks that precede an import, without changing anything.

    Raises:
        ConstraintError: The target has other data or is too small.
        StartupError: The clock is behind the source's.
    """
    manifest = contents.manifest
    # This clock sets the replay cutoff, so it must not be behind any time that the source has seen.
    if max(manifest.header().at, contents.verified.latest_audit_time) > now + MAX_CLOCK_SKEW:
        raise StartupError(
            "this machine's clock is behind the backup's newest timestamp: correct the clock, or wait until that time"
        )
    stage = await fetch_stage(target, manifest)
    if stage == "empty":
        messages = manifest.messages().bytes
        blobs = sum(blob.size for blob in manifest.blobs())
        capacity = await target.messages.capacity()
        for content, size, available in (
            ("messages", messages, capacity.messages),
            ("blobs", blobs, capacity.blobs),
            ("messages and blobs", messages + blobs, capacity.total),
        ):
            if size > available:
                raise ConstraintError(
                    f"the {content} take {format_size(size)}, but {target.name} has room for {format_size(available)}: "
                    f"{target.space_hint}"
                )
    return stage


async def import_bus(
    contents: BusContents, target: ImportTarget, clock: Callable[[], float], progress: ProgressHandler
) -> None:
    """Import `contents`, or resume an interrupted import. Do nothing if the import has already finished.

    Raises:
        UnibusError: Any error that `check_import` raises.
        StorageUnavailableError: A store failed, or another node is importing. The call can be repeated.
        BrokerUnavailableError: nats-server does not respond. The call can be repeated.
        OSError: A file cannot be read or written.
    """
    if await check_import(contents, target, clock()) == "finished":
        return
    position, entry = await _claim_target(contents, target, int(clock()))
    await _import_blobs(contents, target.blobs, progress)
    progress("restoring messages", 0, None)
    await _import_messages(contents, target.messages, entry)
    await _import_records(contents, target, progress)
    audit = AuditLog(target.store, target.node, clock)
    if contents.backup is None:
        await audit.record("bus.migrate", actor=ANONYMOUS, target=entry.bus, source=entry.source)
    else:
        signer, signature = contents.backup
        await record_restore(target.store, int(clock()), signature.sha256)
        await audit.record("restore", actor=ANONYMOUS, target=signer, backup=signature.sha256)
    await _record_stage(target.store, position, entry.model_copy(update={"stage": "finished"}))


async def _claim_target(contents: BusContents, target: ImportTarget, now: int) -> tuple[int, MigrationEntry]:
    """Claim the target, and return the position and contents of the migration log's `started` entry."""
    store = target.store
    header = contents.manifest.header()
    source = await asyncio.to_thread(contents.manifest.digest)
    position, entry = await last_migration(store)
    if entry is None or entry.stage == "aborted":
        at = header.at if contents.backup is None else now
        entry = MigrationEntry(stage="started", bus=header.bus, source=source, at=at, node=target.node)
        await _record_stage(store, position, entry)
        position += 1
    elif (entry.stage, entry.source, entry.node) != ("started", source, target.node):
        raise StorageUnavailableError(f"node {entry.node} is importing: wait for it, or restart it with --import")
    with read_snapshot(contents.records, checked=True) as snapshot:
        _, genesis, _ = next(snapshot.entries(DIRECTORY))
        index_entries = index_by_log(snapshot)[DIRECTORY]  # written now, because this record may be the only one
    try:
        await store.append(Append(DIRECTORY, 1, genesis, {}, index_entries))
    except PositionConflictError as error:
        await store.sync()
        (first,) = await store.entries(DIRECTORY, 0, 1)
        if first.value != genesis:
            await _record_stage(store, position, entry.model_copy(update={"stage": "aborted"}))
            raise _has_bus_error(target) from error
    return position, entry


async def _record_stage(store: Store, after: int, entry: MigrationEntry) -> None:
    try:
        await record_migration(store, after, entry)
    except PositionConflictError as error:
        raise StorageUnavailableError("another node is importing: wait for it") from error


def _has_bus_error(target: ImportTarget) -> ConstraintError:
    return ConstraintError(f"{target.name} already has a bus, which was left unchanged: use an empty target")


async def _import_blobs(contents: BusContents, store: BlobStore, progress: ProgressHandler) -> None:
    done = 0
    total = sum(blob.size for blob in contents.manifest.blobs())

    async def copy(blob: tuple[BlobPart, ReadBlob]) -> None:
        nonlocal done
        part, read = blob
        if await store.find(part.room, part.id) is None:
            key = BlobKey(part.room, part.id, part.owner)
            upload = await store.begin_upload(key, part.size)
            for start in range(upload.received, part.size, BLOB_PART_BYTES):
                async with aclosing(read(start, min(part.size, start + BLOB_PART_BYTES))) as blocks:
                    await store.write_part(key, start, blocks)
            await store.finish_upload(key, unb64u(part.manifest), part.stored_at)
        done += part.size
        progress("copying blobs", done, total)

    await for_each(copy, contents.blobs(), MAX_CONCURRENT_BLOBS)


async def _import_messages(contents: BusContents, messages: MessageImporter, entry: MigrationEntry) -> None:
    part = contents.manifest.messages()
    state = stream_state(part)
    if contents.backup is not None:  # the sequences of frames sent after the backup will be used again
        state = replace(state, numbering=state.numbering.with_discontinuity(state.last, entry.at))
        floors = {head.log.removeprefix(ROOM_PREFIX): head.floor for head in contents.manifest.heads() if head.floor}
        state = replace(state, floors=floors)
    imported = await messages.import_snapshot(contents.directory / part.name, state, entry.source)
    # Only a backup may lack frames, because retention keeps running while one is made.
    if contents.backup is None and imported != state:
        raise BackupInvalidError("the snapshot lacks messages that the source bus had")


async def _import_records(contents: BusContents, target: ImportTarget, progress: ProgressHandler) -> None:
    manifest = contents.manifest
    copy = contents.directory / "copy.sqlite3"
    rename = partial(target_log_name, bus=manifest.header().bus, reserved_prefix=target.reserved_prefix)
    done = count(1)
    total = sum(head.sequence for head in manifest.heads())

    def compare() -> None:
        with read_snapshot(contents.records, checked=True) as source, read_snapshot(copy) as imported:
            compare_snapshots(source, imported, rename)

    with read_snapshot(contents.records, checked=True) as snapshot:
        await copy_records(
            snapshot, target.store, rename, target.batch_size, lambda: progress("copying records", next(done), total)
        )
    progress("comparing records", 0, None)
    await target.store.sync()
    copy.unlink(missing_ok=True)
    await target.store.snapshot(copy)
    await asyncio.to_thread(compare)
