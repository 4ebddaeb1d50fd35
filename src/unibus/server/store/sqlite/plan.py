"""Decides what one commit of the SQLite engine writes, given the waiting writes and the lengths of the logs. Pure.

Each write of a batch has its own answer: one whose position is taken changes nothing, and does not affect the others.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from unibus.server.store.interface import Append, PositionTaken


@dataclass(frozen=True, slots=True)
class Adds:
    """Entries that are added together or not at all."""

    adds: tuple[Append, ...]

    @property
    def size(self) -> int:
        """About how many bytes this writes."""
        return sum(add.size for add in self.adds)


@dataclass(frozen=True, slots=True)
class Claim:
    """A claim of `name` until `expires_at`, in Unix seconds."""

    name: bytes
    expires_at: int
    size = 0


@dataclass(frozen=True, slots=True)
class Forget:
    """Delete the claims that expired before `now`, in Unix seconds."""

    now: int
    size = 0


class Place(NamedTuple):
    """Up to where a replica has read: the stream, and the sequence and digest of the last entry from it."""

    stream: str
    sequence: int
    digest: bytes


@dataclass(frozen=True, slots=True)
class Follow:
    """Entries of a stream for a replica to add, together or not at all, and up to where it has read then."""

    adds: tuple[Append, ...]
    place: Place

    @property
    def size(self) -> int:
        """About how many bytes this writes."""
        return sum(add.size for add in self.adds)


@dataclass(frozen=True, slots=True)
class Probe:
    """A meaningless write, to see whether the disk accepts one."""

    size = 0


Write = Adds | Claim | Forget | Follow | Probe
# How many things were written, or why none was.
Answer = int | PositionTaken


@dataclass(slots=True)
class Rows:
    """The rows that a batch of appends inserts, and the answer to each append, in order.

    Rows of entries and attachments begin with the name of their log; `logs` are the names of new logs. `marks` holds
    each mark's value after the batch, None for a deleted one.
    """

    answers: list[Answer] = field(default_factory=list)
    logs: list[tuple[bytes]] = field(default_factory=list)
    entries: list[tuple[bytes, int, bytes]] = field(default_factory=list)
    attachments: list[tuple[bytes, bytes, int, bytes]] = field(default_factory=list)
    marks: dict[bytes, bytes | None] = field(default_factory=dict)


def plan(groups: Iterable[Sequence[Append]], lengths: Mapping[str, int]) -> Rows:
    """Place the groups of entries, in their order. `lengths` has the length of each log that is not empty."""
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
    """The positions of entries that are added together, or PositionTaken; `lengths` is updated if they are added."""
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
    """The answer to each claim, given the names that were `inserted`: the first claim of each of those has won."""
    left = set(inserted)
    answers: list[Answer] = []
    for claim in claims:
        answers.append(int(claim.name in left))
        left.discard(claim.name)
    return answers
