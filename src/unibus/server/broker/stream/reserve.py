"""Reserves disk space for records, so that a revocation can be stored even when messages and blobs fill the disk.

The message stream's `max_bytes` is set to the capacity minus the reserve and the size of records and blobs. nats-server
enforces it at any message rate, by rejecting new messages. The server-wide limit cannot do this job: a stream's
`max_bytes` counts fully against it, and nothing can be changed once it is reached (see `disk`). No message is
deleted and no other setting is changed.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass

from nats.js.api import StreamConfig
from structlog.typing import FilteringBoundLogger

from unibus.errors import BrokerUnavailableError
from unibus.model.subjects import STREAM
from unibus.server.broker.stream.disk import decode_limit
from unibus.server.broker.stream.jsz import fetch_jsz
from unibus.server.broker.stream.rooms_stream import is_unfinished_import
from unibus.server.broker.system_connections import SystemConnections

STORAGE_FULL = (
    "storage for messages and blobs is full (the rest is reserved for records): shorten retention or raise the limit"
)
RESERVE_DIVISOR = 10
"""A tenth of a server's capacity is reserved for records."""
MIN_RESERVE_BYTES = 64 << 20
MIN_LIMIT_CHANGE = 1 << 20
"""Bytes by which the limit must change before the stream is updated."""
FULL_THRESHOLD = 2 << 20
"""The stream is full below this many free bytes: one large message with its overhead."""
RESUME_THRESHOLD = 8 << 20
"""Free bytes at which the stream stops being full. The gap prevents flapping."""
POLL_INTERVAL = 1.0


@dataclass(frozen=True, slots=True)
class ServerUsage:
    """The bytes that a server stores apart from messages, and its total capacity."""

    other_bytes: int
    capacity: int

    @property
    def reserved_bytes(self) -> int:
        """Bytes that are reserved for records."""
        return min(max(self.capacity // RESERVE_DIVISOR, MIN_RESERVE_BYTES), self.capacity // 2)


async def fetch_usage(conns: SystemConnections, server: str) -> ServerUsage:
    """Fetch the usage of the server with this name.

    Raises:
        BrokerUnavailableError: The request to nats-server failed.
    """
    jsz = await fetch_jsz(conns, server)
    other_bytes = sum(replica.bytes for stream, replica in jsz.replicas.items() if stream != STREAM)
    return ServerUsage(other_bytes, decode_limit(jsz.config.max_storage))


def message_budget(servers: Sequence[ServerUsage], replicas: int) -> int:
    """Return the bytes available to messages; negative if records and blobs already use the reserve.

    The result fits on a majority of `servers`, so that one full disk blocks nobody. With one replica, it fits on the
    first.
    """
    budgets = [usage.capacity - usage.reserved_bytes - usage.other_bytes for usage in servers]
    return budgets[0] if replicas == 1 else sorted(budgets)[(len(budgets) - 1) // 2]


def may_raise_limit(responses: int, requests: int, replicas: int) -> bool:
    """Return whether enough servers reported their usage to raise the limit.

    After a full restart the leader knows only some servers, which may exclude the one with the least space.
    """
    return responses == requests and responses > replicas // 2


def next_limit(budget: int, limit: int, *, may_raise: bool) -> int:
    """Return the stream's new `max_bytes`, given its current `limit` (-1 for none).

    The result is at least 1, because 0 means unlimited.
    """
    budget = max(budget, 1)
    if limit <= 0:
        return budget
    return budget if (may_raise or budget < limit) and abs(budget - limit) >= MIN_LIMIT_CHANGE else limit


def is_full(free: int, *, was_full: bool) -> bool:
    """Return whether the stream counts as full with `free` bytes left."""
    return free < (RESUME_THRESHOLD if was_full else FULL_THRESHOLD)


class RecordReserve:
    """Keeps the stream's limit up to date. `full` is whether the limit is reached.

    `name` is this node's server, and `peers` returns the names of the other servers that are up.
    """

    def __init__(
        self, conns: SystemConnections, name: str, peers: Callable[[], Iterable[str]], log: FilteringBoundLogger
    ) -> None:
        self._conns = conns
        self._name = name
        self._peers = peers
        self._log = log
        self.full = False

    async def run(self) -> None:
        """Poll until cancelled."""
        while True:
            try:
                await self._poll()
            except BrokerUnavailableError as error:
                self._log.debug("cannot update the record reserve", reason=error.message)
            await asyncio.sleep(POLL_INTERVAL)

    async def fetch_capacity(self, replicas: int) -> int:
        """Return the bytes that messages and new blobs can take before storage counts as full.

        Raises:
            BrokerUnavailableError: The request to nats-server failed.
        """
        servers, _ = await self._fetch_all_usage()
        return message_budget(servers, replicas) - FULL_THRESHOLD

    async def _poll(self) -> None:
        info = await self._conns.js.stream_info(STREAM)
        if info is None:
            return
        limit = info.config.max_bytes or -1
        try:
            if info.cluster is None or info.cluster.leader == self._name:  # only the stream leader sets the limit
                limit = await self._update_limit(info.config, limit)
        finally:  # track usage even if the update fails
            self._update_full(limit, info.state.bytes)

    def _update_full(self, limit: int, used: int) -> None:
        was_full, self.full = self.full, limit > 0 and is_full(limit - used, was_full=self.full)
        if self.full != was_full:
            self._log.warning(
                "message storage full" if self.full else "message storage available", free_bytes=limit - used
            )

    async def _update_limit(self, config: StreamConfig, limit: int) -> int:
        servers, requests = await self._fetch_all_usage()
        replicas = config.num_replicas or 1
        new_limit = next_limit(
            message_budget(servers, replicas), limit, may_raise=may_raise_limit(len(servers), requests, replicas)
        )
        if new_limit != limit:
            await self._set_limit(new_limit)
        return new_limit

    async def _set_limit(self, limit: int) -> None:
        """Set `max_bytes`. An update replaces all settings, so read them immediately before."""
        config = await self._conns.js.stream_config(STREAM)
        if config is None:
            raise BrokerUnavailableError(f"the message stream {STREAM} is missing: restore a backup")
        if is_unfinished_import(config.get("subjects")):  # an update could undo the end of the import
            raise BrokerUnavailableError("the messages are being imported")
        await self._conns.js.update_stream({**config, "max_bytes": limit})

    async def _fetch_all_usage(self) -> tuple[list[ServerUsage], int]:
        """Return the usage of each responding server, ours first, and the number of servers queried."""
        results = await asyncio.gather(fetch_usage(self._conns, self._name), *map(self._try_fetch_usage, self._peers()))
        return [usage for usage in results if usage is not None], len(results)

    async def _try_fetch_usage(self, name: str) -> ServerUsage | None:
        with contextlib.suppress(BrokerUnavailableError):
            return await fetch_usage(self._conns, name)
        return None
