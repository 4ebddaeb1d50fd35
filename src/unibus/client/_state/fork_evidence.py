"""Records which room owners have seen a different log than this client.

A server could hide a removal from one member, so that the removed user can keep reading that member's messages. Any
frame from an honest sender who knows of the removal exposes this, so sending stops once an owner's frame contradicts
the local log. Only owners have this effect: they could archive the room anyway, so lying gains them nothing.

The evidence is persisted in the trust store, so it also protects later processes and those that only send.
"""

from typing import NamedTuple

from unibus.crypto.encoding import b64u
from unibus.crypto.heads import Head
from unibus.errors import EpochHiddenError, InvalidInputError, LogForkedError, LogRolledBackError, VerificationError
from unibus.model.directory import Directory
from unibus.model.room import Room

Place = tuple[int, int, int]
"""A sender's epoch, room sequence and directory sequence. These never decrease."""
_MEANINGS = {error.code: error for error in (EpochHiddenError, LogForkedError, LogRolledBackError)}


class Claim(NamedTuple):
    """A frame's contradiction of the local logs.

    Attributes:
        position: The sender's position in the logs.
        code: The code of the resulting error.
        message: The message of that error.
        heads: The room and directory hashes that the frame names, or None if it uses an unknown key.
        commitment: For an unknown key, the local log's commitment for that epoch, if it has one.
    """

    place: Place
    code: str
    message: str
    heads: tuple[str, str] | None = None
    shown: str | None = None

    def stands(self, room: Room, directory: Directory) -> bool:
        """Return whether the local logs still contradict the frame."""
        epoch, records, entries = self.place
        if self.heads is None:
            return self.shown == shown_key(room, epoch)
        return self.heads != (_hash(room.head_at(records)), _hash(directory.head_at(entries)))


def shown_key(room: Room, epoch: int) -> str | None:
    """Return the key commitment of `epoch`, or None if the log has no such epoch."""
    found = room.epochs.get(epoch)
    return None if found is None else b64u(found.commitment)


def _hash(head: Head | None) -> str | None:
    return None if head is None else head.hash


class ForkEvidence:
    """The most advanced claim per room and owner. The server could satisfy an earlier one and hide the rest."""

    def __init__(self) -> None:
        self._found: dict[tuple[str, str], Claim | Place] = {}
        """A bare position marks a resolved claim, so that merging another process's state does not revive it."""

    def add(self, room: Room, directory: Directory, sender: str, claim: Claim) -> bool:
        """Record a claim if `sender` is an owner. Return whether anything changed."""
        known = self._found.get((room.id, sender))
        news = known is None or claim.place > _place(known)
        if isinstance(known, Claim) and not known.stands(room, directory):
            news = True
        if news and _owns(room, directory, sender):
            self._found[room.id, sender] = claim
            return True
        return False

    def end(self, room: str, sender: str, place: Place) -> bool:
        """Resolve a claim after a later frame from `sender` matched the logs. Return whether anything changed."""
        known = self._found.get((room, sender))
        if isinstance(known, Claim) and place > known.place:
            self._found[room, sender] = place
            return True
        return False

    def of(self, room: Room, directory: Directory) -> VerificationError | None:
        """Return the error that blocks sending to `room`, if any."""
        for (where, sender), found in self._found.items():
            if where != room.id or not isinstance(found, Claim):
                continue
            if _owns(room, directory, sender) and found.stands(room, directory):
                todo = "sending is blocked until the logs agree, so contact the other members outside unibus"
                return _MEANINGS[found.code](f"{found.message}; {todo}")
        return None

    def merge(self, other: "ForkEvidence") -> None:
        """Merge the evidence of another process with the same identity."""
        for key, found in other._found.items():  # noqa: SLF001 - same class
            known = self._found.get(key)
            if known is None or _place(found) > _place(known):
                self._found[key] = found

    def dump(self) -> list[list[object]]:
        """Serialize for `load_fork_evidence`."""
        return [[*key, *(found if isinstance(found, Claim) else [found])] for key, found in self._found.items()]


def load_contradictions(found: object) -> ForkEvidence:
    """Validate and deserialize the output of `ForkEvidence.dump`."""
    made = ForkEvidence()
    for each in found if isinstance(found, list) else [None]:
        match each:
            case [str(room), str(sender), [int(epoch), int(records), int(entries)], *claim]:
                place = epoch, records, entries
                made._found[room, sender] = _claim(place, claim) if claim else place  # noqa: SLF001 - same module
            case _:
                raise InvalidInputError("malformed fork evidence")
    return made


def _claim(place: Place, found: list[object]) -> Claim:
    match found:
        case [str(code), str(message), [str(room), str(directory)], None] if code in _MEANINGS:
            return Claim(place, code, message, (room, directory))
        case [str(code), str(message), None, str() | None as shown] if code in _MEANINGS:
            return Claim(place, code, message, shown=shown)
        case _:
            raise InvalidInputError("malformed fork claim")


def _place(found: Claim | Place) -> Place:
    return found.place if isinstance(found, Claim) else found


def _owns(room: Room, directory: Directory, user: str) -> bool:
    return room.role(user, directory) == "owner"
