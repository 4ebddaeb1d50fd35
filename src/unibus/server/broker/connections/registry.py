"""Which connections each user has, so that a revocation reaches all of them. Pure state: others act on the answers.

Must never forget a connection that may still be open. One that asked to be admitted is kept until it is closed, or can
no longer be opened.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Set
from dataclasses import dataclass

FORGET_AFTER = 10.0
"""Seconds after which a connection that did not open never will: the server gave up on it long before."""


@dataclass(slots=True)
class Connection:
    """A connection, from its request to be admitted on.

    `rooms` are those it may use, None while that is undecided. `subscriptions` is how many it had, and `published` how
    many messages it had sent, when they were last counted. `nkey` and `certificate` are what it logged in with.
    """

    cid: int
    user: str
    asked_at: float
    rooms: frozenset[str] | None = None
    nkey: str = ""
    certificate: str = ""
    alive: bool = False
    revoked: bool = False
    subscriptions: int = 0
    published: int = 0

    def may_carry(self, room: str) -> bool:
        """Whether it may use `room`, now or once it is decided."""
        return self.rooms is None or room in self.rooms


class Registry:
    """All connections of members at one server, by their number there (`cid`)."""

    def __init__(self) -> None:
        self._all: dict[int, Connection] = {}
        self._waiting: dict[int, Connection] = {}
        self._held: Counter[str] = Counter()

    def __len__(self) -> int:
        return sum(1 for connection in self._all.values() if connection.alive)

    def asked(self, cid: int, user: str, now: float) -> Connection:
        """Record that connection `cid` of `user` asks to be admitted, at the time `now` in seconds.

        The server may ask again about a connection that is open. That one keeps its state, but has to be reported as
        open once more: the server does not always report the end of one that it turns away then.
        """
        while self._waiting and (oldest := next(iter(self._waiting.values()))).asked_at < now - FORGET_AFTER:
            self.gone(oldest.cid)
        if (known := self.known(cid)) is not None and known.user == user:
            known.asked_at = now
            self._waiting.pop(cid, None)
            self._waiting[cid] = known
            return known
        self.gone(cid)
        connection = Connection(cid, user, now)
        self._held[user] += 1
        self._all[cid] = self._waiting[cid] = connection
        return connection

    def known(self, cid: int) -> Connection | None:
        """Connection `cid`, if it has asked and is not closed."""
        return self._all.get(cid)

    def user_of(self, cid: int) -> str:
        """The user of connection `cid`; "" if it is unknown."""
        known = self._all.get(cid)
        return known.user if known is not None else ""

    def held_by(self, user: str) -> int:
        """How many connections `user` has or is opening."""
        return self._held[user]

    def connected(self, users: Set[str]) -> set[str]:
        """Those of `users` who have a connection or are opening one."""
        return self._held.keys() & users

    def staying(self) -> Iterator[Connection]:
        """All connections that were not revoked."""
        return (connection for connection in self._all.values() if not connection.revoked)

    def came_up(self, cid: int) -> bool:
        """Connection `cid` is open. False if it has to be closed, because it was revoked meanwhile or never asked."""
        connection = self._all.get(cid)
        if connection is None:
            return False
        connection.alive = True
        self._waiting.pop(cid, None)
        return not connection.revoked

    def gone(self, cid: int) -> None:
        """Connection `cid` is closed."""
        left = self._all.pop(cid, None)
        self._waiting.pop(cid, None)
        if left is not None:
            self._held[left.user] -= 1
            if not self._held[left.user]:
                del self._held[left.user]

    def revoke(self, user: str, room: str | None = None) -> list[int]:
        """Mark the connections of `user`, or only those that may use `room`, as revoked; their numbers."""
        return _revoke(one for one in self._all.values() if one.user == user and (room is None or one.may_carry(room)))

    def revoke_all(self) -> list[int]:
        """Mark all connections as revoked; the numbers of those that were not before."""
        return _revoke(one for one in self._all.values() if not one.revoked)


def _revoke(reached: Iterable[Connection]) -> list[int]:
    numbers = []
    for connection in reached:
        connection.revoked = True
        numbers.append(connection.cid)
    return numbers
