"""Limits open connections, in total and per address, and chooses which to evict. No I/O.

Idle keep-alive connections and connections that never send a request must not lock others out, so they are evicted for
new ones. If none can be evicted, the new connection may send one request and gets an error response, unless there are
too many such connections as well.
"""

import math
from collections import Counter
from collections.abc import Callable, Iterable
from enum import Enum, auto
from operator import itemgetter
from typing import Protocol

FIRST_REQUEST_SECONDS = 5.0
"""For this long, a new or sending connection is evicted only for an address with fewer connections."""


class Closable(Protocol):
    """A connection that can be closed."""

    def force_close(self) -> None:
        """Close the connection immediately."""


class Place(Enum):
    """The decision about a new connection."""

    INSIDE = auto()
    TOLD = auto()
    """Over the limit: read one request and respond with an error."""
    NONE = auto()
    """Far over the limit: close without a response."""


class _Tally:
    """Up to `capacity` connections, at most half from one address. Loopback (None) may use all."""

    def __init__(self, most: int) -> None:
        self._most = most
        self.open: dict[Closable, str | None] = {}
        self.of: Counter[str | None] = Counter()

    def add(self, connection: Closable, address: str | None) -> None:
        self.open[connection] = address
        self.of[address] += 1

    def discard(self, connection: Closable) -> None:
        if connection in self.open:
            address = self.open.pop(connection)
            self.of[address] -= 1
            if not self.of[address]:
                del self.of[address]

    def too_many(self, address: str | None) -> bool:
        return address is not None and self.of[address] > max(1, self._most // 2)

    def fits(self, address: str | None) -> bool:
        return len(self.open) <= self._most and not self.too_many(address)


class ConnectionLimit:
    """Tracks a listener's connections: `capacity` that are served, and as many that await a rejection.

    When full, it evicts the longest idle connection of the address that has the most, provided that is more than the
    new client's address has. A client with many connections therefore cannot lock out one with few. `clock` returns
    monotonic seconds.
    """

    def __init__(self, most: int, clock: Callable[[], float]) -> None:
        self._inside = _Tally(most)
        self._told = _Tally(most)
        self._clock = clock
        # Per address, longest idle first. The value is the time at which the grace period ends.
        self._idle: dict[str | None, dict[Closable, float]] = {}
        self._taking: set[Closable] = set()
        """The connections in `_idle` whose response is still being sent."""

    def __len__(self) -> int:
        return len(self._inside.open) + len(self._told.open)

    def enter(self, connection: Closable, address: str | None) -> Place:
        """Count a new connection, evicting an idle one if needed."""
        self._inside.add(connection, address)
        if not self._inside.fits(address):
            idle = self._makes_room(address)
            if idle is not None:
                self.leave(idle)
                idle.force_close()
        if self._inside.fits(address):
            self._idle.setdefault(address, {})[connection] = self._clock() + FIRST_REQUEST_SECONDS
            return Place.INSIDE
        self._inside.discard(connection)
        self._told.add(connection, address)
        return Place.TOLD if self._told.fits(address) else Place.NONE

    def rests(self, connection: Closable) -> None:
        """Record that the response was sent completely."""
        self._taking.discard(connection)
        if connection in self._inside.open:
            self._idle.setdefault(self._inside.open[connection], {})[connection] = -math.inf

    def answers(self, connection: Closable) -> None:
        """Record that a response is being sent. The connection becomes evictable, in case the client reads slowly."""
        if connection in self._inside.open:
            idle = self._idle.setdefault(self._inside.open[connection], {})
            idle[connection] = self._clock() + FIRST_REQUEST_SECONDS
            self._taking.add(connection)

    def works(self, connection: Closable) -> None:
        """Protect the connection from eviction while its request is handled."""
        self._taking.discard(connection)
        address = self._inside.open.get(connection)
        idle = self._idle.get(address)
        if idle is not None:
            idle.pop(connection, None)
            if not idle:
                del self._idle[address]

    def leave(self, connection: Closable) -> None:
        """Stop counting a connection. Idempotent."""
        self.works(connection)
        self._inside.discard(connection)
        self._told.discard(connection)

    def _makes_room(self, address: str | None) -> Closable | None:
        """Return the connection to evict, if any, for an already counted one from `address`."""
        now, too_many = self._clock(), self._inside.too_many(address)
        if self._idle and not too_many:
            heaviest = max(self._idle, key=self._inside.of.__getitem__)
            if self._inside.of[heaviest] > self._inside.of[address]:
                return _first(self._idle[heaviest].items())
        mine = self._idle.get(address, {})
        # An address that has idle connections, or half of the capacity, can only evict its own.
        own = too_many or any(since <= now or each not in self._taking for each, since in mine.items())
        crowds = [mine] if own else self._idle.values()
        return _first((each, since) for idle in crowds for each, since in idle.items() if since <= now)


def _first(idle: Iterable[tuple[Closable, float]]) -> Closable | None:
    """Return the longest idle connection, preferring any that is not still sending."""
    return min(idle, key=itemgetter(1), default=(None, 0.0))[0]
