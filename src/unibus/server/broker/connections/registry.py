"""Tracks each user's connections, so that a revocation reaches all of them. No I/O.

A connection stays registered from its login request until it is closed or can no longer open.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Set
from dataclasses import dataclass

FORGET_AFTER = 10.0
"""Seconds after which a pending connection can no longer open. The server times it out much earlier."""


@dataclass(slots=True)
class Connection:
    """A pending or open connection.

    Attributes:
        rooms: The rooms it may use; None until the login is decided.
        nkey: Its login key.
        certificate: The login key's certificate.
        subscriptions: Its subscription count at the last poll.
        published: Its count of published messages at the last poll.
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
        """Return whether the connection may use `room`, or might once its login is decided."""
        return self.rooms is None or room in self.rooms


class Registry:
    """The members' connections to one server, by connection id (`cid`)."""

    def __init__(self) -> None:
        self._all: dict[int, Connection] = {}
        self._waiting: dict[int, Connection] = {}
        self._held: Counter[str] = Counter()

    def __len__(self) -> int:
        return sum(1 for connection in self._all.values() if connection.alive)

    def asked(self, cid: int, user: str, now: float) -> Connection:
        """Register a login request at time `now`, in seconds.

        An open connection that is reauthenticated keeps its state, but expires unless it is reported open again: the
        server does not always report the disconnect if it rejects the login.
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
        """Return a pending or open connection, or None."""
        return self._all.get(cid)

    def user_of(self, cid: int) -> str:
        """Return a connection's user, or "" if it is unknown."""
        known = self._all.get(cid)
        return known.user if known is not None else ""

    def held_by(self, user: str) -> int:
        """Count a user's pending and open connections."""
        return self._held[user]

    def connected(self, users: Set[str]) -> set[str]:
        """Return the subset of `users` with a pending or open connection."""
        return self._held.keys() & users

    def staying(self) -> Iterator[Connection]:
        """Iterate over the connections that are not revoked."""
        return (connection for connection in self._all.values() if not connection.revoked)

    def came_up(self, cid: int) -> bool:
        """Mark a connection as open. Return False if it is revoked or unknown, and so must be closed."""
        connection = self._all.get(cid)
        if connection is None:
            return False
        connection.alive = True
        self._waiting.pop(cid, None)
        return not connection.revoked

    def gone(self, cid: int) -> None:
        """Remove a closed connection."""
        left = self._all.pop(cid, None)
        self._waiting.pop(cid, None)
        if left is not None:
            self._held[left.user] -= 1
            if not self._held[left.user]:
                del self._held[left.user]

    def revoke(self, user: str, room: str | None = None) -> list[int]:
        """Revoke a user's connections, or only those that may use `room`, and return their ids."""
        return _revoke(one for one in self._all.values() if one.user == user and (room is None or one.may_carry(room)))

    def revoke_all(self) -> list[int]:
        """Revoke all connections and return the ids of the newly revoked ones."""
        return _revoke(one for one in self._all.values() if not one.revoked)


def _revoke(reached: Iterable[Connection]) -> list[int]:
    numbers = []
    for connection in reached:
        connection.revoked = True
        numbers.append(connection.cid)
    return numbers
