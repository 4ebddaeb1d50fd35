"""Remembers which owners of a room know another log of it than the server shows here. Pure.

The server may hide a removal from somebody, whose messages the one who was removed could then go on reading. The first
frame of anybody who knows of it shows that, if its sender does not lie. So nothing more is sealed for a room once an
owner contradicts what is shown. An owner could as well archive the room: who lies about this stops nobody whom they
could not stop anyway. Must never let another member have that effect.

It is kept with what else an identity remembers: what one process has read holds for the next one, and for those that
only send.
"""

from typing import NamedTuple

from unibus.crypto.encoding import b64u
from unibus.crypto.heads import Head
from unibus.errors import EpochHiddenError, InvalidInputError, LogForkedError, LogRolledBackError, VerificationError
from unibus.model.directory import Directory
from unibus.model.room import Room

Place = tuple[int, int, int]
"""How far a frame's sender was: epoch, and numbers of the heads of room and directory. They never go back."""
_MEANINGS = {error.code: error for error in (EpochHiddenError, LogForkedError, LogRolledBackError)}


class Claim(NamedTuple):
    """What a frame says, of a sender who was at `place`, and the `code` and `message` of what that means.

    `heads` are the hashes of room and directory that it names, and are not shown. Without them it is under another key
    than the commitment `shown` for its epoch, or under one of an epoch that is not shown at all.
    """

    place: Place
    code: str
    message: str
    heads: tuple[str, str] | None = None
    shown: str | None = None

    def stands(self, room: Room, directory: Directory) -> bool:
        """Whether the server still shows something else."""
        epoch, records, entries = self.place
        if self.heads is None:
            return self.shown == shown_key(room, epoch)
        return self.heads != (_hash(room.head_at(records)), _hash(directory.head_at(entries)))


def shown_key(room: Room, epoch: int) -> str | None:
    """The commitment to the key of `epoch`, if there is one in the log."""
    found = room.epochs.get(epoch)
    return None if found is None else b64u(found.commitment)


def _hash(head: Head | None) -> str | None:
    return None if head is None else head.hash


class ForkEvidence:
    """By room and owner, only the furthest: the server could show what an earlier frame names, and hide the rest."""

    def __init__(self) -> None:
        self._found: dict[tuple[str, str], Claim | Place] = {}
        """Or from which place on they agreed again: another process may still remember the claim."""

    def add(self, room: Room, directory: Directory, sender: str, claim: Claim) -> bool:
        """Note what a frame of `sender` says, if they are an owner; whether that is news."""
        known = self._found.get((room.id, sender))
        news = known is None or claim.place > _place(known)
        if isinstance(known, Claim) and not known.stands(room, directory):
            news = True
        if news and _owns(room, directory, sender):
            self._found[room.id, sender] = claim
            return True
        return False

    def end(self, room: str, sender: str, place: Place) -> bool:
        """A frame of `sender` names what is in the logs shown here; whether what they said before counts no more."""
        known = self._found.get((room, sender))
        if isinstance(known, Claim) and place > known.place:
            self._found[room, sender] = place
            return True
        return False

    def of(self, room: Room, directory: Directory) -> VerificationError | None:
        """Why nothing should be sealed for `room` now, or None."""
        for (where, sender), found in self._found.items():
            if where != room.id or not isinstance(found, Claim):
                continue
            if _owns(room, directory, sender) and found.stands(room, directory):
                todo = "nothing is sent here until they agree: ask your people, by another way than the bus"
                return _MEANINGS[found.code](f"{found.message}; {todo}")
        return None

    def merge(self, other: "ForkEvidence") -> None:
        """Take over what another process of the same identity has found."""
        for key, found in other._found.items():  # noqa: SLF001 - its own
            known = self._found.get(key)
            if known is None or _place(found) > _place(known):
                self._found[key] = found

    def dump(self) -> list[list[object]]:
        """What `load_contradictions` reads."""
        return [[*key, *(found if isinstance(found, Claim) else [found])] for key, found in self._found.items()]


def load_contradictions(found: object) -> ForkEvidence:
    """What `ForkEvidence.dump` gave. Raises InvalidInputError for anything else."""
    made = ForkEvidence()
    for each in found if isinstance(found, list) else [None]:
        match each:
            case [str(room), str(sender), [int(epoch), int(records), int(entries)], *claim]:
                place = epoch, records, entries
                made._found[room, sender] = _claim(place, claim) if claim else place  # noqa: SLF001 - its own
            case _:
                raise InvalidInputError("not what a client remembers of owners")
    return made


def _claim(place: Place, found: list[object]) -> Claim:
    match found:
        case [str(code), str(message), [str(room), str(directory)], None] if code in _MEANINGS:
            return Claim(place, code, message, (room, directory))
        case [str(code), str(message), None, str() | None as shown] if code in _MEANINGS:
            return Claim(place, code, message, shown=shown)
        case _:
            raise InvalidInputError("not what a client remembers of what an owner says")


def _place(found: Claim | Place) -> Place:
    return found.place if isinstance(found, Claim) else found


def _owns(room: Room, directory: Directory, user: str) -> bool:
    return room.role(user, directory) == "owner"
