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
"""Members choose their connection names, so a page can reach 13 MB. It must fit the connection's buffer."""
_LATE = timedelta(seconds=10)
"""How far a connection's `last_activity` may lag behind its counters."""
HELD = 512 << 20
"""Bytes that nats-server may hold for one user. Unchecked, 1,000 connections that never read would take 48 GB."""
OF_SUBSCRIPTION = 16 << 10
"""Estimated memory per subscription, whose subject may be as long as a protocol line."""
OF_ROOM = 8 << 10
"""Estimated memory for a connection's permissions in one room."""
GROWN = 2 * HELD
"""Above this server memory use, cached publish subjects count towards a user's memory."""
SUBJECTS = 640
"""Publish subjects that nats-server caches per connection: 512 for routing and 128 for permissions.

Each may be as long as a protocol line, or 10 GB for 1,000 connections. Most are short, but their length is not
reported.
"""
_SLOW = 1 << 20
"""Pending bytes at which a connection counts as slow."""


@dataclass(frozen=True, slots=True)
class Received:
    """The totals that nats-server has received over a connection."""

    messages: int = 0
    bytes: int = 0


@dataclass(slots=True)
class _Bucket:
    """A user's traffic in excess of the rate limits."""

    at: float
    messages: float = 0.0
    bytes: float = 0.0

    def leak(self, now: float) -> None:
        self.messages = max(0.0, self.messages - MESSAGES * (now - self.at))
        self.bytes = max(0.0, self.bytes - BYTES * (now - self.at))
        self.at = now


class Pace:
    """Limits each user's traffic across all their connections. Times are seconds of a monotonic clock."""

    def __init__(self) -> None:
        self._counted: dict[int, Received] = {}
        self._exempt: dict[str, Received] = {}
        self._buckets: dict[str, _Bucket] = {}
        self._until: dict[str, float] = {}

    def count(self, cid: int, user: str, received: Received, now: float) -> None:
        """Charge a user for the increase in a connection's counters."""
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
        """Charge a closed connection's final counters and forget it. `user` is "" if unknown."""
        if user:
            self.count(cid, user, received, now)
        self._counted.pop(cid, None)

    def too_fast(self, now: float) -> list[str]:
        """Return the users who exceed a burst limit, and drop empty buckets."""
        for bucket in self._buckets.values():
            bucket.leak(now)
        self._buckets = {user: one for user, one in self._buckets.items() if one.messages or one.bytes}
        return [
            user for user, one in self._buckets.items() if one.messages > MESSAGES_AT_ONCE or one.bytes > BYTES_AT_ONCE
        ]

    def keep_out(self, user: str, now: float) -> None:
        """Ban a user for `BAN_SECONDS` and reset their bucket."""
        self._until = {one: until for one, until in self._until.items() if until > now}
        self._until[user] = now + KEPT_OUT
        self._buckets.pop(user, None)

    def kept_out(self, user: str, now: float) -> bool:
        """Return whether a user is banned."""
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
    """Poll the server's connections and ban offenders, until cancelled.

    `clock` is monotonic, and `memory` returns the server's memory use in bytes.
    """
    looked = datetime.min.replace(tzinfo=UTC) + _LATE
    while True:
        await asyncio.sleep(LOOK_EVERY)
        try:
            found: list[Connection] = []
            slow: list[Connection] = []
            if registry:  # polling would be most of an idle node's work
                found, slow, looked = await _look(links, server, looked - _LATE)
            now = clock()
            for one in found:
                if known := registry.known(one.cid):  # a closed connection was counted on disconnect
                    known.subscriptions, known.published = one.subscriptions, one.in_msgs
                    pace.count(one.cid, known.user, Received(one.in_msgs, one.in_bytes), now)
            for user in {*pace.too_fast(now), *hoarders(registry, slow, grown=memory() > GROWN)}:
                await ban(user)
        except BrokerUnavailableError:
            continue  # the supervisor handles an unresponsive server


def hoarders(registry: Registry, slow: list[Connection], *, grown: bool = False) -> list[str]:
    """Return the users for whom nats-server holds too much memory.

    Args:
        registry: All connections.
        slow: The connections with many pending bytes.
        high_memory: The server uses so much memory that cached subjects are assumed to be long.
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
    """Return the connections active after `since`, the slow consumers, and the server's time."""
    active, now = await _first(links, server, "last", lambda one: one.last_activity >= since)
    slow, _ = await _first(links, server, "pending", lambda one: one.pending_bytes >= _SLOW)
    return active, slow, now


async def _first(
    links: SystemConnections, server: str, order: str, counts: Callable[[Connection], bool]
) -> tuple[list[Connection], datetime]:
    """Fetch pages sorted by `order` until `predicate` fails. Also return the server's time at the first page."""
    found: list[Connection] = []
    began: datetime | None = None
    while True:
        page = await ask_connections(links, server, sort=order, limit=_PAGE, offset=len(found))
        began = began or page.now
        found += page.connections
        if len(page.connections) < _PAGE or not counts(page.connections[-1]):
            return found, began
