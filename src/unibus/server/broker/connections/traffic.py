"""Limits what the ingest service does not see: signals and other traffic, and the memory nats-server holds per user.

nats-server has no such limits, so its connection counters are polled and offenders are disconnected. Only active and
slow connections are fetched, so thousands of idle ones cost nothing.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from unibus.errors import BrokerUnavailableError
from unibus.server.broker.connections.registry import Registry
from unibus.server.broker.process.connz import Connection, ask_connections
from unibus.server.broker.system_connections import SystemConnections

MESSAGES, MESSAGES_AT_ONCE = 1_500, 10_000
"""Messages other than stored frames that one user may publish per second, and in a burst."""
BYTES = 256 << 20
BYTES_AT_ONCE = 5 * BYTES
KEPT_OUT = 10.0
"""Seconds for which a user who sent too much is banned."""
LOOK_EVERY = 1.0
_PAGE = 128
"""Connections in one answer, with names that members chose: at most 13 MB, of what a connection may hold."""
_LATE = timedelta(seconds=10)
"""By how much nats-server may record a connection's activity later than its counters."""
HELD = 512 << 20
"""Bytes that nats-server may hold for one user: a thousand connections that read nothing could make it 48 GB."""
OF_SUBSCRIPTION = 16 << 10
"""Bytes that each subscription counts for: its subject may be as long as a line."""
OF_ROOM = 8 << 10
"""Bytes that each room of a connection counts for, because of its permissions."""
GROWN = 2 * HELD
"""Bytes of nats-server's memory beyond which the subjects count that connections have published to."""
SUBJECTS = 640
"""How many of those nats-server remembers for each connection, 512 to find who hears them and 128 to know whether they
are allowed. Each may be as long as a line: a thousand connections could make that 10 GB. Most are short, but it tells
nobody how long they are."""
_SLOW = 1 << 20
"""A connection is examined when this many bytes wait for it."""


@dataclass(frozen=True, slots=True)
class Received:
    """What nats-server has received over a connection since it began."""

    messages: int = 0
    bytes: int = 0


@dataclass(slots=True)
class _Bucket:
    """What a user has sent beyond the limit, at the time `at`."""

    at: float
    messages: float = 0.0
    bytes: float = 0.0

    def leak(self, now: float) -> None:
        self.messages = max(0.0, self.messages - MESSAGES * (now - self.at))
        self.bytes = max(0.0, self.bytes - BYTES * (now - self.at))
        self.at = now


class Pace:
    """What each user sends over all their connections. Times are seconds of a monotonic clock."""

    def __init__(self) -> None:
        self._counted: dict[int, Received] = {}
        self._exempt: dict[str, Received] = {}
        self._buckets: dict[str, _Bucket] = {}
        self._until: dict[str, float] = {}

    def count(self, cid: int, user: str, received: Received, now: float) -> None:
        """Connection `cid` of `user` has sent `received` so far; only what is new is counted."""
        before = self._counted.get(cid, Received())
        self._counted[cid] = received
        bucket = self._buckets.setdefault(user, _Bucket(now))
        bucket.leak(now)
        exempt = self._exempt.pop(user, Received())
        messages = max(0, received.messages - before.messages) - exempt.messages
        size = max(0, received.bytes - before.bytes) - exempt.bytes
        bucket.messages += max(0, messages)
        bucket.bytes += max(0, size)
        if messages < 0 or size < 0:  # the rest came over another connection, or after these counters were read
            self._exempt[user] = Received(max(0, -messages), max(0, -size))

    def exempt(self, user: str, size: int) -> None:
        """Exclude a frame of `size` bytes from the count, because the ingest service limits those."""
        exempt = self._exempt.get(user, Received())
        self._exempt[user] = Received(exempt.messages + 1, exempt.bytes + size)

    def gone(self, cid: int, user: str, received: Received, now: float) -> None:
        """Connection `cid` of `user` ("" if unknown) has ended: this counts what it sent last."""
        if user:
            self.count(cid, user, received, now)
        self._counted.pop(cid, None)

    def too_fast(self, now: float) -> list[str]:
        """The users who have sent too much. Users who are within their limits again are forgotten."""
        for bucket in self._buckets.values():
            bucket.leak(now)
        self._buckets = {user: one for user, one in self._buckets.items() if one.messages or one.bytes}
        return [
            user for user, one in self._buckets.items() if one.messages > MESSAGES_AT_ONCE or one.bytes > BYTES_AT_ONCE
        ]

    def keep_out(self, user: str, now: float) -> None:
        """Refuse `user` for `KEPT_OUT` seconds. After that they start with an empty bucket."""
        self._until = {one: until for one, until in self._until.items() if until > now}
        self._until[user] = now + KEPT_OUT
        self._buckets.pop(user, None)

    def kept_out(self, user: str, now: float) -> bool:
        """Whether `user` is refused now."""
        return self._until.get(user, now) > now


async def watch_pace(
    links: SystemConnections,
    server: str,
    registry: Registry,
    pace: Pace,
    ban: Callable[[str], Awaitable[None]],
    clock: Callable[[], float],
    memory: Callable[[], int],
) -> None:
    """Check the connections at the server with the id `server`, every second, until cancelled.

    `clock` gives seconds of a monotonic clock, `memory` the bytes that the server takes.
    """
    looked = datetime.min.replace(tzinfo=UTC) + _LATE
    while True:
        await asyncio.sleep(LOOK_EVERY)
        try:
            found: list[Connection] = []
            slow: list[Connection] = []
            if registry:  # else nobody is connected, and asking each second would be most of what an idle node does
                found, slow, looked = await _look(links, server, looked - _LATE)
            now = clock()
            for one in found:
                if known := registry.known(one.cid):  # one that is gone was counted when it went
                    known.subscriptions, known.published = one.subscriptions, one.in_msgs
                    pace.count(one.cid, known.user, Received(one.in_msgs, one.in_bytes), now)
            for user in {*pace.too_fast(now), *hoarders(registry, slow, grown=memory() > GROWN)}:
                await ban(user)
        except BrokerUnavailableError:
            continue  # what it means that nats-server does not answer is for others to say


def hoarders(registry: Registry, slow: list[Connection], *, grown: bool = False) -> list[str]:
    """The users for whom nats-server holds too much memory. `slow` are connections for which much waits.

    `grown` says that it takes so much that subjects must be long.
    """
    waits = {one.cid: one.pending_bytes for one in slow}
    held: Counter[str] = Counter()
    for connection in registry.staying():
        held[connection.user] += waits.get(connection.cid, 0)
        held[connection.user] += connection.subscriptions * OF_SUBSCRIPTION + len(connection.rooms or ()) * OF_ROOM
        if grown:
            held[connection.user] += min(connection.published, SUBJECTS) * OF_SUBSCRIPTION
    return [user for user, size in held.items() if size > HELD]


async def _look(
    links: SystemConnections, server: str, since: datetime
) -> tuple[list[Connection], list[Connection], datetime]:
    """The connections that were active after `since`, those that read too slowly, and the server's time."""
    active, now = await _first(links, server, "last", lambda one: one.last_activity >= since)
    slow, _ = await _first(links, server, "pending", lambda one: one.pending_bytes >= _SLOW)
    return active, slow, now


async def _first(
    links: SystemConnections, server: str, order: str, counts: Callable[[Connection], bool]
) -> tuple[list[Connection], datetime]:
    """The first connections in nats-server's sort `order`: all for which `counts` is true, and maybe some more.

    Also the server's time when it began to answer.
    """
    found: list[Connection] = []
    began: datetime | None = None
    while True:
        page = await ask_connections(links, server, sort=order, limit=_PAGE, offset=len(found))
        began = began or page.now
        found += page.connections
        if len(page.connections) < _PAGE or not counts(page.connections[-1]):
            return found, began
