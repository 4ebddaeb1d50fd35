"""Running totals of groups of index entries, so that checking a quota does not read an entry for each room."""

import sqlite3
from collections.abc import Sequence
from dataclasses import dataclass, field

from unibus.server.store.interface import IndexTotal, PositionConflictError, parse_amount
from unibus.server.store.sqlite.plan import AppendGroup, ReplicaUpdate, Write, WriteResult

_SELECT_GROUP = "SELECT name, value FROM index_entries WHERE name >= ? AND name < ?"


@dataclass(slots=True)
class _Group:
    amounts: dict[str, int] = field(default_factory=dict)
    total: IndexTotal = field(default_factory=IndexTotal)

    def update(self, name: str, value: bytes | None) -> None:
        amount = self.total.amount - self.amounts.pop(name, 0)
        if value is not None:
            self.amounts[name] = parse_amount(value)
            amount += self.amounts[name]
        self.total = IndexTotal(len(self.amounts), amount)


class IndexTotals:
    """Caches the totals of the groups read so far. A group is the entries whose names match up to the last slash.

    Only the writer's thread loads and updates the groups, so no commit is missed.
    """

    def __init__(self) -> None:
        self._groups: dict[str, _Group] = {}

    def get(self, prefix: str) -> IndexTotal | None:
        """Return a group's total, or None if the group is not loaded."""
        group = self._groups.get(prefix)
        return group.total if group else None

    def load(self, db: sqlite3.Connection, prefix: str) -> IndexTotal:
        """Read a group from the database, and return its total."""
        group = _Group()
        start = prefix.encode()
        for name, value in db.execute(_SELECT_GROUP, (start, start + b"\xff")).fetchall():
            group.update(name.decode(), value)
        if group.amounts:  # caching empty groups would let a stranger fill the memory by inventing users
            self._groups[prefix] = group
        return group.total

    def update(self, writes: Sequence[Write], results: Sequence[WriteResult]) -> None:
        """Apply the index changes of a committed transaction."""
        for write, result in zip(writes, results, strict=True):
            if not isinstance(write, AppendGroup | ReplicaUpdate) or isinstance(result, PositionConflictError):
                continue
            for append in write.appends:
                for name, value in append.index_updates.items():
                    prefix = name.rpartition("/")[0] + "/"
                    if prefix in self._groups:
                        self._groups[prefix].update(name, value)
