"""Limits what the ingest service does not see: signals and other traffic, and the memory nats-server holds per user.

nats-server has no such limits, so its connection counters are polled and offenders are disconnected. Only active and
slow connections are fetched, so thousands of idle ones cost nothing.
"""

from collections import Counter, defaultdict, deque
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from unibus._errors import BrokerUnavailableError
from unibus._util.rate_limit import TokenBucket
from unibus._util.tasks import wait_for_tick
from unibus.server.broker.connections.registry import ConnectionRegistry
from unibus.server.broker.process.config import MAX_PENDING
from unibus.server.broker.process.connz import PAGE_SIZE, ConnzEntry, fetch_connections
from unibus.server.broker.system_connections import SystemConnections

MESSAGE_RATE = 1_500
"""Messages other than stored frames that one user may publish per second."""
MESSAGE_BURST = 10_000
"""Messages other than stored frames that one user may publish in a burst."""
BYTE_RATE = 256 << 20
BYTE_BURST = 5 * BYTE_RATE
BAN_SECONDS = 10.0
"""Seconds for which a user who sent too much is banned."""
POLL_INTERVAL = 1.0
_QUIET_BYTES = 4096
"""While nats-server has read less than this since the last poll, nobody has come closer to a limit."""
_MAX_ACTIVITY_LAG = timedelta(seconds=10)
"""How far a connection's `last_activity` may lag behind its counters."""
MAX_USER_MEMORY = 512 << 20
"""Bytes that nats-server may hold for one user. Unchecked, 1,000 connections that never read would take 48 GB."""
BYTES_PER_SUBSCRIPTION = 16 << 10
"""Estimated memory per subscription, whose subject may be as long as a protocol line."""
BYTES_PER_ROOM = 8 << 10
"""Estimated memory for a connection's permissions in one room."""
HIGH_MEMORY_BYTES = 2 * MAX_USER_MEMORY
"""When nats-server uses more memory than this, cached publish subjects and closed connections count for their user."""
MAX_CACHED_SUBJECTS = 640
"""Publish subjects that nats-server caches per connection: 512 for routing and 128 for permissions.

Each may be as long as a protocol line, which adds up to 10 GB for 1,000 connections. Their length is not reported and
most are short, so they are counted only above `HIGH_MEMORY_BYTES`.
"""
_SLOW_CONSUMER_BYTES = 1 << 20
"""Pending bytes at which a connection counts as slow."""
CLOSING_SECONDS = 120.0
"""Seconds for which nats-server keeps a closed connection's output if a write blocks; see `TLS_WRITE_DEADLINE`.

This matters on hosts where the daemon cannot close such a socket. nats-server no longer lists such a connection. Most
closed connections have no output left, so their output is counted only above `HIGH_MEMORY_BYTES`.
"""


@dataclass(frozen=True, slots=True)
class TrafficCounters:
    """The totals that nats-server has received over a connection."""

    messages: int = 0
    bytes: int = 0


class TrafficLimiter:
    """Limits each user's traffic across all their connections. Times are seconds of a monotonic clock."""

    def __init__(self) -> None:
        self._counters: dict[int, TrafficCounters] = {}
        self._exempt: dict[str, TrafficCounters] = {}
        self._buckets: defaultdict[str, tuple[TokenBucket, TokenBucket]] = defaultdict(
            lambda: (TokenBucket(MESSAGE_RATE, MESSAGE_BURST), TokenBucket(BYTE_RATE, BYTE_BURST))
        )
        self._banned_until: dict[str, float] = {}
        self._closing: deque[tuple[float, str, int]] = deque()  # the time, user and bytes of each recent disconnect

    def count(self, cid: int, user: str, counters: TrafficCounters, now: float) -> None:
        """Charge a user for the increase in a connection's counters."""
        previous = self._counters.get(cid, TrafficCounters())
        self._counters[cid] = counters
        exempt = self._exempt.pop(user, TrafficCounters())
        messages = max(0, counters.messages - previous.messages) - exempt.messages
        size = max(0, counters.bytes - previous.bytes) - exempt.bytes
        message_bucket, byte_bucket = self._buckets[user]
        message_bucket.charge(max(0, messages), now)
        byte_bucket.charge(max(0, size), now)
        # Carry over unused exemptions: those frames came over another connection, or after these counters were read.
        if messages < 0 or size < 0:
            self._exempt[user] = TrafficCounters(max(0, -messages), max(0, -size))

    def exempt(self, user: str, size: int) -> None:
        """Exclude a frame of `size` bytes from the count, because the ingest service limits frames itself."""
        exempt = self._exempt.get(user, TrafficCounters())
        self._exempt[user] = TrafficCounters(exempt.messages + 1, exempt.bytes + size)

    def on_disconnect(self, cid: int, user: str, counters: TrafficCounters, now: float) -> None:
        """Charge a closed connection's final counters and forget it. `user` is "" if unknown."""
        if user:
            self.count(cid, user, counters, now)
        self._counters.pop(cid, None)

    def record_closed_output(self, user: str, size: int, now: float) -> None:
        """Record that a connection has closed, for which nats-server had queued `size` bytes in its lifetime."""
        if user and size >= _SLOW_CONSUMER_BYTES:
            self._closing.append((now, user, min(size, MAX_PENDING)))

    def estimate_closed_output(self, now: float) -> Counter[str]:
        """Return, by user, the most output that nats-server may still hold for connections that have closed."""
        while self._closing and now - self._closing[0][0] > CLOSING_SECONDS:
            self._closing.popleft()
        sizes: Counter[str] = Counter()
        for _, user, size in self._closing:
            sizes[user] += size
        return sizes

    def users_over_limit(self, now: float) -> list[str]:
        """Return the users who exceed a burst limit, and forget the users whose token buckets are full."""
        offenders = []
        for user, buckets in list(self._buckets.items()):
            tokens = [bucket.available(now) for bucket in buckets]
            if min(tokens) < 0:
                offenders.append(user)
            elif tokens == [MESSAGE_BURST, BYTE_BURST]:
                del self._buckets[user]
        return offenders

    def ban(self, user: str, now: float) -> None:
        """Ban a user for `BAN_SECONDS` and reset their bucket."""
        self._banned_until = {banned_user: until for banned_user, until in self._banned_until.items() if until > now}
        self._banned_until[user] = now + BAN_SECONDS
        self._buckets.pop(user, None)

    def is_banned(self, user: str, now: float) -> bool:
        """Return whether a user is banned."""
        return self._banned_until.get(user, now) > now


async def watch_traffic(
    conns: SystemConnections,
    server_id: str,
    registry: ConnectionRegistry,
    traffic: TrafficLimiter,
    ban: Callable[[str], Awaitable[None]],
    clock: Callable[[], float],
    memory: Callable[[], int],
    count_bytes_read: Callable[[], int],
) -> None:
    """Poll nats-server's connections and ban offenders, until cancelled.

    `clock` is monotonic, and `memory` returns nats-server's memory use in bytes. `count_bytes_read` returns all
    that nats-server has read from files and sockets, or 0 if that is unknown.
    """
    polled_at = datetime.min.replace(tzinfo=UTC) + _MAX_ACTIVITY_LAG
    quiet_below = 0  # in bytes read
    while True:
        await registry.wait_occupied()
        await wait_for_tick(POLL_INTERVAL)
        bytes_read = count_bytes_read()
        if 0 < bytes_read < quiet_below:
            continue
        try:
            connections: list[ConnzEntry] = []
            slow: list[ConnzEntry] = []
            if registry:
                connections, slow, polled_at = await _poll(conns, server_id, polled_at - _MAX_ACTIVITY_LAG)
            has_backlog = any(info.pending_bytes for info in slow)  # it can grow from nats-server's cache
            quiet_below = 0 if has_backlog else bytes_read + _QUIET_BYTES
            now = clock()
            for info in connections:
                if entry := registry.get(info.cid):  # a closed connection was counted on disconnect
                    entry.subscriptions = info.subscriptions
                    entry.published = info.in_msgs
                    traffic.count(info.cid, entry.user, TrafficCounters(info.in_msgs, info.in_bytes), now)
            closed_output = traffic.estimate_closed_output(now)
            for user in {
                *traffic.users_over_limit(now),
                *users_over_memory_limit(registry, slow, closed_output, high_memory=memory() > HIGH_MEMORY_BYTES),
            }:
                await ban(user)
        except BrokerUnavailableError:
            continue  # the supervisor handles an unresponsive nats-server


def users_over_memory_limit(
    registry: ConnectionRegistry, slow: list[ConnzEntry], closed_output: Mapping[str, int], *, high_memory: bool = False
) -> list[str]:
    """Return the users for whom nats-server holds too much memory.

    Args:
        registry: All connections.
        slow: The connections with many pending bytes.
        closed_output: By user, the bytes that nats-server may still hold for closed connections.
        high_memory: nats-server uses so much memory that cached subjects are assumed to be long, and `closed_output`
            to be unsent.
    """
    pending_bytes = {info.cid: info.pending_bytes for info in slow}
    usage = Counter(closed_output if high_memory else {})
    for connection in registry.unrevoked():
        usage[connection.user] += pending_bytes.get(connection.cid, 0)
        usage[connection.user] += (
            connection.subscriptions * BYTES_PER_SUBSCRIPTION + len(connection.rooms or ()) * BYTES_PER_ROOM
        )
        if high_memory:
            usage[connection.user] += min(connection.published, MAX_CACHED_SUBJECTS) * BYTES_PER_SUBSCRIPTION
    return [user for user, size in usage.items() if size > MAX_USER_MEMORY]


async def _poll(
    conns: SystemConnections, server_id: str, since: datetime
) -> tuple[list[ConnzEntry], list[ConnzEntry], datetime]:
    """Return the connections active after `since`, the slow consumers, and nats-server's time."""
    active, now = await _fetch_while(conns, server_id, "last", lambda info: info.last_activity >= since)
    slow, _ = await _fetch_while(conns, server_id, "pending", lambda info: info.pending_bytes >= _SLOW_CONSUMER_BYTES)
    return active, slow, now


async def _fetch_while(
    conns: SystemConnections, server_id: str, order: str, predicate: Callable[[ConnzEntry], bool]
) -> tuple[list[ConnzEntry], datetime]:
    """Fetch pages sorted by `order` until `predicate` fails. Also return nats-server's time at the first page."""
    connections: list[ConnzEntry] = []
    started_at: datetime | None = None
    while True:
        page = await fetch_connections(conns, server_id, sort=order, limit=PAGE_SIZE, offset=len(connections))
        started_at = started_at or page.now
        connections += page.connections
        if len(page.connections) < PAGE_SIZE or not predicate(page.connections[-1]):
            return connections, started_at
