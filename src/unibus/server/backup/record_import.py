"""Copies a bus's records from a verified copy into another store, and compares both byte by byte.

The directory comes last. Records that are there already are skipped, so an interrupted copy can continue. Must never
count a record as copied because it was sent: only what the store returns counts.
"""

import contextlib
from collections import defaultdict
from collections.abc import Callable
from itertools import zip_longest

from unibus.errors import StorageUnavailableError
from unibus.model.records import DIRECTORY, room_log
from unibus.server.backup.verify import AUDIT_PREFIX
from unibus.server.services.migration_log import LOG as MOVES
from unibus.server.store.interface import Append, PositionTaken, Store
from unibus.server.store.sqlite.snapshot import Snapshot
from unibus.tasks import for_each

AT_ONCE = 32
"""Logs that are copied at the same time: each write waits for a majority's disks."""


def moved_name(log: str, bus: str) -> str | None:
    """The name of a moved log in its new store; None for one that only concerned the old store.

    Each node writes its own audit trail from its first start, so one that is moved gets the bus's id in its name.
    """
    if log == MOVES:
        return None
    return f"{log}@{bus[:8]}" if log.startswith(AUDIT_PREFIX) else log


async def copy_records(source: Snapshot, store: Store, bus: str, progress: Callable[[], object]) -> None:
    """Append everything from `source` that `store` lacks. `progress` is called for each entry. Raises
    StorageUnavailableError.
    """
    lengths = {log: length for log, length, _ in source.heads()}
    marks: dict[str, dict[str, bytes]] = defaultdict(dict)
    for name, value in source.marks():
        marks[room_log(name.rpartition("/")[2])][name] = value

    async def copy(log: str) -> None:
        if (name := moved_name(log, bus)) is not None:
            await _copy_log(source, store, (log, name), lengths[log], marks.get(log, {}), progress)

    await for_each(copy, [log for log in lengths if log != DIRECTORY], AT_ONCE)
    await copy(DIRECTORY)


async def _copy_log(
    source: Snapshot,
    store: Store,
    names: tuple[str, str],
    length: int,
    marks: dict[str, bytes],
    progress: Callable[[], object],
) -> None:
    log, name = names
    last = await store.last(name)
    there = last.position if last is not None else 0
    for position, value, attached in source.entries(log):
        if position > there:
            # What the whole log gives comes with its last entry: nobody reads marks before the move is through.
            change = Append(name, position, value, attached, marks if position == length else {})
            with contextlib.suppress(PositionTaken):  # the same move, sent twice; `compare` tells whether it is
                await store.append(change)
        progress()


def compare(source: Snapshot, copy: Snapshot, bus: str) -> None:
    """Check that `copy` has everything in `source`, byte for byte. Raises StorageUnavailableError, naming a difference."""
    for log, _, _ in source.heads():
        if (name := moved_name(log, bus)) is None:
            continue
        if any(ours != theirs for ours, theirs in zip_longest(source.entries(log), copy.entries(name))):
            raise StorageUnavailableError(
                f"the log {log!r} is not here as it was sent: start the cluster anew, and move again"
            )
    if dict(source.marks()) != dict(copy.marks()):
        raise StorageUnavailableError("who is in which room is not here as it was sent: start the cluster anew")
