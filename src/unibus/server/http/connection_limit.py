"""Limits the number of open connections, in total and for each address, and decides who makes room for a new one. Pure.

Clients keep connections open for later requests that often never come, and strangers open some without any request.
Those must not keep others out: an idle connection is closed when a new one needs its place. Whoever gets no place may
still send one request, which is answered with an error, unless there are too many of those as well.
"""

import math
from collections import Counter
from collections.abc import Callable, Iterable
from enum import Enum, auto
from operator import itemgetter
from typing import Protocol

FIRST_REQUEST_SECONDS = 5.0
"""For so long a connection without a request so far gives way only to addresses that have fewer."""


class Closable(Protocol):
    """A connection that can be closed."""

    def force_close(self) -> None:
        """End it."""


class Place(Enum):
    """What a new connection may do."""

    INSIDE = auto()
    TOLD = auto()
    """There is no room: it may send one request, soon, which is answered with that error."""
    NONE = auto()
    """There is no room for such connections either: close it."""


class _Tally:
    """At most `most` connections, and no more than half of them from one address. Loopback (None) may have all."""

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
    """The connections of one listener: `most` that are served, and as many that are told that there is no room.

    When it is full, an idle connection is closed: the longest idle one of the address that has the most, if that has
    more than the newcomer's address. So whoever holds many connections cannot keep out anybody who holds few. `clock`
    gives seconds of a monotonic clock.
    """

    def __init__(self, most: int, clock: Callable[[], float]) -> None:
        self._inside = _Tally(most)
        self._told = _Tally(most)
        self._clock = clock
        # By address, the longest idle first, each with the time from which it makes room for any other.
        self._idle: dict[str | None, dict[Closable, float]] = {}
        self._taking: set[Closable] = set()
        """Those of them that are not really idle yet, because their answer is still being sent."""

    def __len__(self) -> int:
        return len(self._inside.open) + len(self._told.open)

    def enter(self, connection: Closable, address: str | None) -> Place:
        """Count a new connection, and close an idle one for it if needed."""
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
        """The connection is idle: its last request was answered."""
        self._taking.discard(connection)
        if connection in self._inside.open:
            self._idle.setdefault(self._inside.open[connection], {})[connection] = -math.inf

    def answers(self, connection: Closable) -> None:
        """The connection's answer is being sent. A client that reads slowly must not keep others out."""
        if connection in self._inside.open:
            idle = self._idle.setdefault(self._inside.open[connection], {})
            idle[connection] = self._clock() + FIRST_REQUEST_SECONDS
            self._taking.add(connection)

    def works(self, connection: Closable) -> None:
        """The connection has sent a request."""
        self._taking.discard(connection)
        address = self._inside.open.get(connection)
        idle = self._idle.get(address)
        if idle is not None:
            idle.pop(connection, None)
            if not idle:
                del self._idle[address]

    def leave(self, connection: Closable) -> None:
        """The connection is closed. Safe to call twice."""
        self.works(connection)
        self._inside.discard(connection)
        self._told.discard(connection)

    def _makes_room(self, address: str | None) -> Closable | None:
        """The connection to close for a new one from `address`, which is counted already; None if there is none."""
        now, too_many = self._clock(), self._inside.too_many(address)
        if self._idle and not too_many:
            heaviest = max(self._idle, key=self._inside.of.__getitem__)
            if self._inside.of[heaviest] > self._inside.of[address]:
                return _first(self._idle[heaviest].items())
        mine = self._idle.get(address, {})
        # Whoever has idle ones does not take others' places, too; nor whoever has the half of all.
        own = too_many or any(since <= now or each not in self._taking for each, since in mine.items())
        crowds = [mine] if own else self._idle.values()
        return _first((each, since) for idle in crowds for each, since in idle.items() if since <= now)


def _first(idle: Iterable[tuple[Closable, float]]) -> Closable | None:
    """The longest idle connection. One whose answer is still being sent is closed only if there is no other."""
    return min(idle, key=itemgetter(1), default=(None, 0.0))[0]
