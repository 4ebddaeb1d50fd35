"""Import of records from a verified snapshot into another store.

The user directory is copied last, so that users appear only once their rooms are complete. Existing records are
skipped, so an interrupted import can resume. Success is established by reading everything back and comparing it.
"""

import contextlib
from collections import defaultdict
from collections.abc import Callable
from itertools import islice, zip_longest

from unibus._util.tasks import for_each
from unibus.errors import ConstraintError
from unibus.model.records import DIRECTORY, room_log
from unibus.server.backup.restore_log import RESTORE_LOG
from unibus.server.services.migration_log import MIGRATION_LOG
from unibus.server.store.interface import Append, PositionConflictError, Store
from unibus.server.store.sqlite.snapshot import SnapshotReader

MAX_CONCURRENT_LOGS = 32
"""Logs are copied concurrently because each write waits for a quorum to sync."""
RenameLog = Callable[[str], str | None]
"""`target_log_name` for one import."""


def target_log_name(log: str, bus: str, reserved_prefix: str | None) -> str | None:
    """Return a log's name in the target store, or None if it is not imported.

    The target writes its own audit logs under `reserved_prefix`, so such a name gets part of the bus ID as a suffix.
    """
    if log == MIGRATION_LOG:
        return None
    return f"{log}@{bus[:8]}" if reserved_prefix and log.startswith(reserved_prefix) else log


async def copy_records(source: SnapshotReader, store: Store, rename: RenameLog, progress: Callable[[], object]) -> None:
    """Append the entries of `source` that `store` lacks, calling `progress` for each entry.

    Raises:
        StorageUnavailableError: The store cannot be written.
    """
    lengths = {log: length for log, length, _ in source.heads()}
    index_entries: dict[str, dict[str, bytes]] = defaultdict(dict)
    for name, value in source.index_entries():
        index_entries[room_log(name.rpartition("/")[2])][name] = value

    async def copy(log: str) -> None:
        if (name := rename(log)) is not None:
            await _copy_log(source, store, (log, name), lengths[log], index_entries.get(log, {}), progress)

    await for_each(copy, [log for log in lengths if log != DIRECTORY], MAX_CONCURRENT_LOGS)
    await copy(DIRECTORY)


async def _copy_log(
    source: SnapshotReader,
    store: Store,
    names: tuple[str, str],
    length: int,
    index_entries: dict[str, bytes],
    progress: Callable[[], object],
) -> None:
    log, name = names
    last = await store.last(name)
    target_length = last.position if last is not None else 0
    for position, value, attachments in source.entries(log):
        if position > target_length:
            # Nothing reads the index during an import, so write its final state with the last entry.
            change = Append(name, position, value, attachments, index_entries if position == length else {})
            with contextlib.suppress(PositionConflictError):  # probably a concurrent retry; the final comparison checks
                await store.append(change)
        progress()


def compare_snapshots(source: SnapshotReader, target: SnapshotReader, rename: RenameLog) -> None:
    """Check that `target` contains everything in `source`, byte for byte.

    Raises:
        ConstraintError: A log or the index differs.
    """
    for log, length, _ in source.heads():
        if (name := rename(log)) is None:
            continue
        # An interrupted attempt may have recorded its restore already.
        limit = length if log == RESTORE_LOG else None
        if any(old != new for old, new in zip_longest(source.entries(log), islice(target.entries(name), limit))):
            raise ConstraintError(f"the imported log {log!r} differs from the source: empty the target and start again")
    if dict(source.index_entries()) != dict(target.index_entries()):
        raise ConstraintError("the imported membership index differs from the source: empty the target and start again")
