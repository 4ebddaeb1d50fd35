"""Reserves disk space for records, so that a revocation can be stored even when messages and blobs fill the disk.

The message stream's `max_bytes` is set to the capacity minus the reserve and the size of records and blobs. nats-server
enforces it at any message rate, by rejecting new messages. The server-wide limit cannot do this job: a stream's
`max_bytes` counts fully against it, and nothing can be changed once it is reached (see `disk_limit`). No message is
deleted and no other setting is changed.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass

from nats.js.api import StreamConfig
from pydantic import BaseModel
from structlog.typing import FilteringBoundLogger

from unibus.errors import BrokerUnavailableError
from unibus.model.subjects import STREAM
from unibus.server.broker.stream.disk_limit import meant
from unibus.server.broker.system_connections import SystemConnections

TAKEN = (
    "storage for messages and blobs is full (the rest is reserved for records): shorten retention or raise the limit"
)
KEPT = 10
"""A tenth of a server's capacity is reserved for records."""
LEAST = 64 << 20
STEP = 1 << 20
"""Bytes by which the limit must change before the stream is updated."""
LAST = 2 << 20
"""The stream is full below this many free bytes: one large message with its overhead."""
AGAIN = 8 << 20
"""Free bytes at which the stream stops being full. The gap prevents flapping."""
EVERY = 1.0
_ACCOUNT = "CORE"


@dataclass(frozen=True, slots=True)
class Stored:
    """The bytes that a server stores apart from messages, and its total capacity."""

    others: int
    most: int

    @property
    def kept(self) -> int:
        """Bytes that are reserved for records."""
        return min(max(self.most // KEPT, LEAST), self.most // 2)


def share(servers: Sequence[Stored], replicas: int) -> int:
    """Return the bytes available to messages; negative if records and blobs already use the reserve.

    The result fits on a majority of `servers`, so that one full disk blocks nobody. With one replica, it fits on the
    first.
    """
    each = [one.most - one.kept - one.others for one in servers]
    return each[0] if replicas == 1 else sorted(each)[(len(each) - 1) // 2]


def is_sure(answered: int, asked: int, replicas: int) -> bool:
    """Return whether enough servers reported their usage to raise the limit.

    After a full restart the leader knows only some servers, which may exclude the one with the least space.
    """
    return answered == asked and answered > replicas // 2


def most_bytes(room: int, most: int, *, sure: bool) -> int:
    """Return the stream's new `max_bytes`, given its current `limit` (-1 for none).

    The result is at least 1, because 0 means unlimited.
    """
    room = max(room, 1)
    if most <= 0:
        return room
    return room if (sure or room < most) and abs(room - most) >= STEP else most


def is_taken(left: int, *, before: bool) -> bool:
    """Return whether the stream counts as full with `free` bytes left."""
    return left < (AGAIN if before else LAST)


class Reserve:
    """Keeps the stream's limit up to date. `full` is whether the limit is reached.

    `name` is this node's server, and `peers` returns the names of the other servers that are up.
    """

    def __init__(
        self, links: SystemConnections, name: str, peers: Callable[[], Iterable[str]], log: FilteringBoundLogger
    ) -> None:
        self._links = links
        self._name = name
        self._peers = peers
        self._log = log
        self.closed = False

    async def run(self) -> None:
        """Poll until cancelled."""
        while True:
            try:
                await self._look()
            except BrokerUnavailableError as error:
                self._log.debug("cannot update the record reserve", reason=error.message)
            await asyncio.sleep(EVERY)

    async def _look(self) -> None:
        info = await self._links.js.stream_info(STREAM)
        if info is None:
            return
        most = info.config.max_bytes or -1
        try:
            if info.cluster is None or info.cluster.leader == self._name:  # only the stream leader sets the limit
                most = await self._give(info.config, most)
        finally:  # track usage even if the update fails
            self._note(most, info.state.bytes)

    def _note(self, most: int, held: int) -> None:
        before, self.closed = self.closed, most > 0 and is_taken(most - held, before=self.closed)
        if self.closed != before:
            self._log.warning(
                "message storage full" if self.closed else "message storage available", free_bytes=most - held
            )

    async def _give(self, config: StreamConfig, most: int) -> int:
        servers, asked = await self._stored()
        replicas = config.num_replicas or 1
        wanted = most_bytes(share(servers, replicas), most, sure=is_sure(len(servers), asked, replicas))
        if wanted != most:
            await self._set(wanted)
        return wanted

    async def _set(self, most: int) -> None:
        """Set `max_bytes`. An update replaces all settings, so read them immediately before."""
        config = await self._links.js.stream_config(STREAM)
        if config is None:
            raise BrokerUnavailableError(f"stream {STREAM} does not exist")
        await self._links.js.update_stream({**config, "max_bytes": most})

    async def _stored(self) -> tuple[list[Stored], int]:
        """Return the usage of each responding server, ours first, and the number of servers queried."""
        found = await asyncio.gather(self._ask(self._name), *map(self._try, self._peers()))
        return [one for one in found if one is not None], len(found)

    async def _try(self, name: str) -> Stored | None:
        with contextlib.suppress(BrokerUnavailableError):
            return await self._ask(name)
        return None

    async def _ask(self, name: str) -> Stored:
        request = {"server_name": name, "exact_match": True, "account": _ACCOUNT, "streams": True}
        found = await self._links.described(_JetStream, "PING.JSZ", request)
        streams = [stream for account in found.account_details for stream in account.stream_detail]
        others = sum(stream.state.bytes for stream in streams if stream.name != STREAM)
        return Stored(others, meant(found.config.max_storage))


class _Config(BaseModel):
    max_storage: int


class _State(BaseModel):
    bytes: int


class _Stream(BaseModel):
    name: str
    state: _State


class _Account(BaseModel):
    stream_detail: list[_Stream] = []


class _JetStream(BaseModel):
    config: _Config
    account_details: list[_Account] = []
