"""What the state file remembers of a log besides roles, to show the user what a rollback has undone."""

from typing import NamedTuple

from unibus.errors import InvalidInputError
from unibus.model.directory import Directory
from unibus.model.room import VerifiedRoom

MAX_DELETIONS = 100
"""Deletions to remember for each room. Readers rewrite the whole state file often, so the file must stay small."""


class RollbackFacts(NamedTuple):
    """Facts about a log at its verified head.

    Attributes:
        replaced_cas: The directory's digests of the node's earlier CAs.
        deletion_count: The number of a room's deletions.
        deletions: The frame number and the offset of a room's latest deletions. A whole frame has no offset.
    """

    replaced_cas: tuple[str, ...] = ()
    deletion_count: int = 0
    deletions: tuple[tuple[int, int | None], ...] = ()


NO_FACTS = RollbackFacts()


def collect_rollback_facts(state: Directory | VerifiedRoom) -> RollbackFacts:
    """Return the facts to remember of a verified log."""
    if isinstance(state, Directory):
        return RollbackFacts(replaced_cas=tuple(state.replaced_cas))
    latest = state.deletions.positions[-MAX_DELETIONS:]
    return RollbackFacts(deletion_count=state.deletions.count, deletions=tuple(latest))


def load_rollback_facts(data: object) -> RollbackFacts:
    """Parse an entry of the state file."""
    match data:
        case [list(replaced_cas), int(deletion_count), list(deletions)]:
            return RollbackFacts(tuple(map(str, replaced_cas)), deletion_count, tuple(map(_load_deletion, deletions)))
        case _:
            raise InvalidInputError("malformed rollback facts")


def _load_deletion(data: object) -> tuple[int, int | None]:
    match data:
        case [int(number), int() | None as offset]:
            return number, offset
        case _:
            raise InvalidInputError("malformed deletion entry")
