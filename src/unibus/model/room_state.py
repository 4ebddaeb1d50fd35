"""The state of a room: members, roles, key epochs, heads. `room` changes it."""

from bisect import bisect_left, bisect_right
from collections.abc import Set
from dataclasses import dataclass
from itertools import zip_longest

from unibus.crypto.heads import Head
from unibus.crypto.roomkey import EpochRef
from unibus.model.bodies import History, RoomAdd, RoomCreate, RoomRemove, RoomRetention, RoomRole
from unibus.model.directory import Directory
from unibus.model.log_heads import LogHeads
from unibus.model.records import Record

KEEPS_ALL = RoomRetention()
WRITERS: frozenset[RoomRole] = frozenset({"owner", "member"})


@dataclass(slots=True)
class EpochState:
    """A key epoch: the commitment to its key, the link to the key before, the record that began it, and its signer."""

    number: int
    commitment: bytes
    previous: bytes | None
    began: int
    signer: str


class RoomState:
    """The state after the records applied so far. `archived` is the number of the record that archived it, or 0."""

    def __init__(self, bus: str, room: str) -> None:
        self.bus = bus
        self.id = room
        self.name = ""
        self.history: History = "shared"
        self.retention = KEEPS_ALL
        self.retentions: list[RoomRetention] = []  # all that there were: what is gone may have gone by any of them
        self.roles: dict[str, RoomRole] = {}
        self.epochs: dict[int, EpochState] = {}
        self.directory = 0
        self.created = 0
        self.archived = 0
        self._heads = LogHeads()
        self._holders: set[str] = set()
        # With which records somebody was given the current key, and was given the next one no more, in turn: all
        # holders of all epochs would be the members times the epochs.
        self._held: dict[str, list[int]] = {}
        self._left: set[str] = set()  # who has the current key and has left
        self._leaves: list[int] = []  # records with which there was somebody like that, and nobody any more, in turn
        self._turns: dict[str, list[tuple[int, RoomRole | None]]] = {}
        self._silenced: dict[str, int] = {}  # who could write and cannot any more, and since when
        self._closed: int | None = None  # when it was archived

    @property
    def head(self) -> Head:
        return self._heads.last

    def head_at(self, sequence: int) -> Head | None:
        """The head as it was after record `sequence`, or None if there is no such record yet."""
        return self._heads.at(sequence)

    def role_at(self, user: str, sequence: int) -> RoomRole | None:
        """The role of `user` after record `sequence`, by the room's log alone: the bus may have revoked them."""
        turns = self._turns.get(user, [])
        index = bisect_right(turns, sequence, key=lambda turn: turn[0])
        return turns[index - 1][1] if index else None

    def departure(self, user: str) -> int:
        """The number of the record by which `user` left or was removed; 0 for current members and for others."""
        sequence, role = self._turns.get(user, [(0, None)])[-1]
        return sequence if role is None else 0

    def left_with_key(self, sequence: int) -> bool:
        """Whether, after record `sequence`, a former member still had the key that was current then."""
        return bisect_right(self._leaves, sequence) % 2 == 1

    def could_write(self, user: str, sequence: int) -> bool:
        """Whether `user` could send into the room after record `sequence`, by the room's log alone."""
        open_then = not self.archived or sequence < self.archived
        return open_then and self.role_at(user, sequence) in WRITERS

    def silent_since(self, user: str) -> int | None:
        """When `user` could no longer write, by the clock of whoever saw to that; None for who can, or never could."""
        since = self._silenced.get(user), self._closed
        return min((at for at in since if at is not None), default=None)

    def epoch_at(self, sequence: int) -> int:
        """The number of the epoch that was current after record `sequence`."""
        return bisect_right(range(1, len(self.epochs) + 1), sequence, key=lambda number: self.epochs[number].began)

    @property
    def epoch(self) -> EpochState:
        """The current epoch. Raises KeyError for a room without records."""
        return self.epochs[len(self.epochs)]

    def holds(self, user: str, number: int) -> bool:
        """Whether the key of epoch `number` was sealed to `user`."""
        following = self.epochs.get(number + 1)
        last = following.began - 1 if following else self.head.sequence
        return number <= len(self.epochs) and bisect_right(self._held.get(user, ()), last) % 2 == 1

    def sealer(self, user: str) -> str | None:
        """Who sealed the current key to `user`; None if that is whoever added them after it was made."""
        held = self._held.get(user)
        return self.epoch.signer if held and held[-1] <= self.epoch.began else None

    def holders(self, number: int | None = None) -> Set[str]:
        """To whom the key of epoch `number`, or of the current one, was sealed."""
        return self._holders if number is None else {user for user in self._held if self.holds(user, number)}

    def revocations(self, directory: Directory) -> list[tuple[int, int | None]]:
        """At which records of this room it changed whether, and since when, a holder of the current key was revoked.

        Each item has the number of such a record, and the first directory record that revoked a holder of the key that
        was current then, or None if there was none. In order.
        """
        held = self._held
        spans = sorted(
            (revoked, since, until)
            for user in held.keys() & directory.revoked.keys()
            if (revoked := directory.users[user].revoked)
            for since, until in zip_longest(held[user][::2], held[user][1::2], fillvalue=self.head.sequence + 1)
        )
        others = sorted({record for _, *span in spans for record in span})
        found: dict[int, int | None] = dict.fromkeys(others)
        for revoked, since, until in spans:
            theirs = slice(bisect_left(others, since), bisect_left(others, until))
            found |= dict.fromkeys(others[theirs], revoked)
            del others[theirs]
        return list(found.items())

    def epoch_ref(self, number: int) -> EpochRef:
        """What the key of epoch `number` is bound to."""
        return EpochRef(self.bus, self.id, number)

    def members(self, directory: Directory) -> dict[str, RoomRole]:
        """The members of the room who are on the bus now, and their roles."""
        return {user: role for user, role in self.roles.items() if directory.active(user)}

    def role(self, user: str, directory: Directory) -> RoomRole | None:
        """The current role of `user`; None for who is not in the room, or not on the bus any more."""
        return self.roles.get(user) if directory.active(user) else None

    def may_write(self, user: str, directory: Directory) -> bool:
        """Whether `user` may send into the room now."""
        return not self.archived and self.role(user, directory) in WRITERS

    def rotation_due(self, directory: Directory) -> bool:
        """Whether a former member has the current key, so that a new epoch must start before anything is sent."""
        return bool(self._left) or not directory.revoked.keys().isdisjoint(self._holders)

    def recipients(self, record: Record, directory: Directory) -> frozenset[str]:
        """To whom the keys of `record`, which has passed `check`, must be sealed: exactly these users."""
        named = record.directory
        body = record.body
        if isinstance(body, RoomCreate):
            return frozenset({record.signer})
        if isinstance(body, RoomAdd) and body.epoch is None:
            return frozenset({body.user})
        if getattr(body, "epoch", None) is None:
            return frozenset()
        members = set(self.roles)
        if isinstance(body, RoomAdd):
            members.add(body.user)
        elif isinstance(body, RoomRemove):
            members.discard(body.user)
        return frozenset(user for user in members if named and directory.active_at(user, named.sequence))
