"""Write operations, and the pure planning step that turns a batch of them into rows.

Each write has its own result. One with a position conflict changes nothing and does not affect the others.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from unibus.server.store.interface import Append, PositionConflictError


@dataclass(frozen=True, slots=True)
class AppendGroup:
    """Entries to append atomically."""

    appends: tuple[Append, ...]

    @property
    def size(self) -> int:
        """The approximate size in bytes."""
        return sum(append.size for append in self.appends)


@dataclass(frozen=True, slots=True)
class Claim:
    """A claim of `name` until `expires_at`, in Unix seconds."""

    name: bytes
    expires_at: int
    size = 0


@dataclass(frozen=True, slots=True)
class PruneRequest:
    """A request to delete the claims that expired before the Unix time `now`."""

    now: int
    size = 0


class Checkpoint(NamedTuple):
    """A replica's position: the stream, and the sequence and digest of the last applied entry."""

    stream: str
    sequence: int
    digest: bytes


@dataclass(frozen=True, slots=True)
class ReplicaUpdate:
    """Entries for a replica to apply atomically with a new checkpoint."""

    appends: tuple[Append, ...]
    checkpoint: Checkpoint

    @property
    def size(self) -> int:
        """The approximate size in bytes."""
        return sum(append.size for append in self.appends)


@dataclass(frozen=True, slots=True)
class Probe:
    """A dummy write that tests whether the disk is writable."""

    size = 0


Write = AppendGroup | Claim | PruneRequest | ReplicaUpdate | Probe
# The number of items written, or the conflict that prevented the write.
WriteResult = int | PositionConflictError


@dataclass(slots=True)
class PlannedRows:
    """The rows that a batch inserts, and the result of each append group.

    Entry and attachment rows start with the log's name. `logs` lists new logs. `index_updates` holds each index entry's
    final value, or None to delete it.
    """

    results: list[WriteResult] = field(default_factory=list)
    logs: list[tuple[bytes]] = field(default_factory=list)
    entries: list[tuple[bytes, int, bytes]] = field(default_factory=list)
    attachments: list[tuple[bytes, bytes, int, bytes]] = field(default_factory=list)
    index_updates: dict[bytes, bytes | None] = field(default_factory=dict)


def plan(groups: Iterable[Sequence[Append]], lengths: Mapping[str, int]) -> PlannedRows:
    """Plan the rows for `groups` in order, given the lengths of the non-empty logs."""
    rows = PlannedRows()
    new_lengths = dict(lengths)
    for appends in groups:
        positions = assign_positions(appends, new_lengths)
        if isinstance(positions, PositionConflictError):
            rows.results.append(positions)
            continue
        rows.results.append(len(positions))
        for append, position in zip(appends, positions, strict=True):
            _add_rows(rows, append, position)
    return rows


def assign_positions(appends: Sequence[Append], lengths: dict[str, int]) -> tuple[int, ...] | PositionConflictError:
    """Return the positions for an atomic group and update `lengths`, or return the conflict."""
    new_lengths: dict[str, int] = {}
    positions = []
    for append in appends:
        next_position = new_lengths.get(append.log, lengths.get(append.log, 0)) + 1
        if append.position not in (None, next_position):
            return PositionConflictError(append.log, lengths.get(append.log, 0))
        new_lengths[append.log] = next_position
        positions.append(next_position)
    lengths.update(new_lengths)
    return tuple(positions)


def _add_rows(rows: PlannedRows, append: Append, position: int) -> None:
    log = append.log.encode()
    if position == 1:
        rows.logs.append((log,))
    rows.entries.append((log, position, append.value))
    for name, value in append.attachments.items():
        rows.attachments.append((log, name.encode(), position, value))
    for name, index_value in append.index_updates.items():
        rows.index_updates[name.encode()] = index_value


def resolve_claims(claims: Sequence[Claim], inserted: Iterable[bytes]) -> list[WriteResult]:
    """Return 1 for the first claim of each inserted name, and 0 for every other claim."""
    remaining = set(inserted)
    results: list[WriteResult] = []
    for claim in claims:
        results.append(int(claim.name in remaining))
        remaining.discard(claim.name)
    return results
