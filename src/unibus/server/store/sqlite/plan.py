"""Write operations, and the pure planning step that turns a batch of them into rows.

Each write has its own result. One with a position conflict changes nothing and does not affect the others.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from unibus.server.store.interface import Append, PositionTaken


@dataclass(frozen=True, slots=True)
class Adds:
    """Entries to append atomically."""

    adds: tuple[Append, ...]

    @property
    def size(self) -> int:
        """The approximate size in bytes."""
        return sum(add.size for add in self.adds)


@dataclass(frozen=True, slots=True)
class Claim:
    """A claim of `name` until `expires_at`, in Unix seconds."""

    name: bytes
    expires_at: int
    size = 0


@dataclass(frozen=True, slots=True)
class Forget:
    """A request to delete the claims that expired before the Unix time `now`."""

    now: int
    size = 0


class Place(NamedTuple):
    """A replica's position: the stream, and the sequence and digest of the last applied entry."""

    stream: str
    sequence: int
    digest: bytes


@dataclass(frozen=True, slots=True)
class Follow:
    """Entries for a replica to apply atomically with a new checkpoint."""

    adds: tuple[Append, ...]
    place: Place

    @property
    def size(self) -> int:
        """The approximate size in bytes."""
        return sum(add.size for add in self.adds)


@dataclass(frozen=True, slots=True)
class Probe:
    """A dummy write that tests whether the disk is writable."""

    size = 0


Write = Adds | Claim | Forget | Follow | Probe
# The number of items written, or the conflict that prevented the write.
Answer = int | PositionTaken


@dataclass(slots=True)
class Rows:
    """The rows that a batch inserts, and the result of each append group.

    Entry and attachment rows start with the log's name. `logs` lists new logs. `index_updates` holds each index entry's
    final value, or None to delete it.
    """

    answers: list[Answer] = field(default_factory=list)
    logs: list[tuple[bytes]] = field(default_factory=list)
    entries: list[tuple[bytes, int, bytes]] = field(default_factory=list)
    attachments: list[tuple[bytes, bytes, int, bytes]] = field(default_factory=list)
    marks: dict[bytes, bytes | None] = field(default_factory=dict)


def plan(groups: Iterable[Sequence[Append]], lengths: Mapping[str, int]) -> Rows:
    """Plan the rows for `groups` in order, given the lengths of the non-empty logs."""
    rows = Rows()
    reached = dict(lengths)
    for adds in groups:
        placed = place_all(adds, reached)
        if isinstance(placed, PositionTaken):
            rows.answers.append(placed)
            continue
        rows.answers.append(len(placed))
        for add, position in zip(adds, placed, strict=True):
            _put(rows, add, position)
    return rows


def place_all(adds: Sequence[Append], lengths: dict[str, int]) -> tuple[int, ...] | PositionTaken:
    """Return the positions for an atomic group and update `lengths`, or return the conflict."""
    reached: dict[str, int] = {}
    positions = []
    for add in adds:
        following = reached.get(add.log, lengths.get(add.log, 0)) + 1
        if add.position not in (None, following):
            return PositionTaken(add.log, lengths.get(add.log, 0))
        reached[add.log] = following
        positions.append(following)
    lengths.update(reached)
    return tuple(positions)


def _put(rows: Rows, add: Append, position: int) -> None:
    log = add.log.encode()
    if position == 1:
        rows.logs.append((log,))
    rows.entries.append((log, position, add.value))
    for name, value in add.attachments.items():
        rows.attachments.append((log, name.encode(), position, value))
    for name, mark in add.marks.items():
        rows.marks[name.encode()] = mark


def share_out(claims: Sequence[Claim], inserted: Iterable[bytes]) -> list[Answer]:
    """Return 1 for the first claim of each inserted name, and 0 for every other claim."""
    left = set(inserted)
    answers: list[Answer] = []
    for claim in claims:
        answers.append(int(claim.name in left))
        left.discard(claim.name)
    return answers
