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
from unibus.server.services.state.migration_log import MIGRATION_LOG
from unibus.server.services.state.room_index import is_known_index_key
from unibus.server.store.interface import Append, PositionConflictError, Store
from unibus.server.store.sqlite.snapshot import SnapshotReader

MAX_CONCURRENT_LOGS = 32
"""Logs are copied concurrently because each write waits for a quorum to sync."""
RenameLog = Callable[[str], str | None]
"""Returns a source log's name in the target store, or None if the log is not imported."""


def target_log_name(log: str, bus: str, reserved_prefix: str | None) -> str | None:
    """Return a log's name in the target store, or None if it is not imported.

    The target writes its own audit logs under `reserved_prefix`, so such a name gets part of the bus ID as a suffix.
    """
    if log == MIGRATION_LOG:
        return None
    return f"{log}@{bus[:8]}" if reserved_prefix and log.startswith(reserved_prefix) else log


def index_by_log(source: SnapshotReader) -> defaultdict[str, dict[str, bytes]]:
    """Group the index entries by the log with which they are imported."""
    logs = {log for log, _, _ in source.heads()}
    index_entries = defaultdict[str, dict[str, bytes]](dict)
    for name, value in source.index_entries():
        log = room_log(name.rpartition("/")[2])
        if log not in logs:  # a newer unibus may index more than rooms
            log = DIRECTORY
        index_entries[log][name] = value
    return index_entries


async def copy_records(
    source: SnapshotReader, store: Store, rename: RenameLog, batch_size: int, progress: Callable[[], object]
) -> None:
    """Append the entries of `source` that `store` lacks, `batch_size` at a time, calling `progress` for each entry.

    Raises:
        StorageUnavailableError: The store cannot be written.
    """
    lengths = {log: length for log, length, _ in source.heads()}
    index_entries = index_by_log(source)

    async def copy(log: str) -> None:
        if (name := rename(log)) is None:
            return
        last = await store.last(name)
        batch = []
        for position, value, attachments in source.entries(log):
            is_last = position == lengths[log]
            if last is None or position > last.position:
                # Nothing reads the index during an import, so write its final state with the last entry.
                batch.append(Append(name, position, value, attachments, index_entries[log] if is_last else {}))
            if batch and (is_last or len(batch) == batch_size):
                # An earlier attempt may have written these entries. `compare_snapshots` checks their contents later.
                with contextlib.suppress(PositionConflictError):
                    await store.append(*batch)
                batch = []
            progress()

    await for_each(copy, [log for log in lengths if log != DIRECTORY], MAX_CONCURRENT_LOGS)
    await copy(DIRECTORY)


def compare_snapshots(source: SnapshotReader, target: SnapshotReader, rename: RenameLog) -> None:
    """Check that `target` contains the logs of `source` and the index entries that verification checks, byte for byte.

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
    if _known_index(source) != _known_index(target):
        raise ConstraintError("the imported membership index differs from the source: empty the target and start again")


def _known_index(snapshot: SnapshotReader) -> dict[str, bytes]:
    return {name: value for name, value in snapshot.index_entries() if is_known_index_key(name)}
