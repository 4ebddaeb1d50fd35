"""Reserves disk space for records: messages and blobs share their disks, and a revocation must always be stored.

The messages' stream gets a limit (`max_bytes`): everything that may be stored, less the reserve, less what records and
blobs take already. nats-server enforces it, however fast messages come, and rejects new ones instead of deleting old
ones. nats-server's own limit for the whole store cannot be used: a stream's `max_bytes` counts fully against it, and
once it is reached nothing can be changed any more. So that one is set out of reach (`disk_limit`). Must never delete
a message, nor change another setting.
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

TAKEN = "messages and blobs have taken their room, and the rest is for records: let rooms keep less, or raise the limit"
KEPT = 10
"""One part in so many of what a server may store is reserved for records."""
LEAST = 64 << 20
STEP = 1 << 20
"""Bytes by which the limit must change before the stream is updated."""
LAST = 2 << 20
"""The stream counts as full when no more than these bytes are left: a large message with its overhead."""
AGAIN = 8 << 20
"""Bytes that must be free before it no longer counts as full, so that this does not flap."""
EVERY = 1.0
"""Seconds between two looks."""
_ACCOUNT = "CORE"


@dataclass(frozen=True, slots=True)
class Stored:
    """Bytes that a server stores besides messages (`others`), and may store in total (`most`)."""

    others: int
    most: int

    @property
    def kept(self) -> int:
        """Bytes that are reserved for records."""
        return min(max(self.most // KEPT, LEAST), self.most // 2)


def share(servers: Sequence[Stored], replicas: int) -> int:
    """How many bytes messages may take; below 0 when records and blobs already use the reserve.

    It fits on a majority of `servers`, so that one full disk stops nobody; with a single replica, on the first of them.
    """
    each = [one.most - one.kept - one.others for one in servers]
    return each[0] if replicas == 1 else sorted(each)[(len(each) - 1) // 2]


def is_sure(answered: int, asked: int, replicas: int) -> bool:
    """Whether the limit may be raised, given that `answered` of `asked` servers told what they store.

    After all servers have restarted, the leader knows only a few others, and none of them may be the one with less
    room.
    """
    return answered == asked and answered > replicas // 2


def most_bytes(room: int, most: int, *, sure: bool) -> int:
    """The new `max_bytes` of a stream that may take `room` bytes and has the limit `most` now, -1 for none.

    The limit is raised only if that is `sure` (`is_sure`). It is at least 1, because 0 means no limit.
    """
    room = max(room, 1)
    if most <= 0:
        return room
    return room if (sure or room < most) and abs(room - most) >= STEP else most


def is_taken(left: int, *, before: bool) -> bool:
    """Whether the stream counts as full with `left` bytes; `before` is whether it did at the last look."""
    return left < (AGAIN if before else LAST)


class Reserve:
    """Updates the limit every second; `closed` is whether the stream is full.

    `name` is our own server's, `peers` gives the names of the other servers that are up.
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
        """Until cancelled."""
        while True:
            try:
                await self._look()
            except BrokerUnavailableError as error:
                self._log.debug("the room for records was not looked at", reason=error.message)
            await asyncio.sleep(EVERY)

    async def _look(self) -> None:
        info = await self._links.js.stream_info(STREAM)
        if info is None:
            return
        most = info.config.max_bytes or -1
        try:
            if info.cluster is None or info.cluster.leader == self._name:  # else another node says
                most = await self._give(info.config, most)
        finally:  # what it holds counts also while it takes no change
            self._note(most, info.state.bytes)

    def _note(self, most: int, held: int) -> None:
        before, self.closed = self.closed, most > 0 and is_taken(most - held, before=self.closed)
        if self.closed != before:
            self._log.warning(
                "messages have taken their room" if self.closed else "messages have room", left=most - held
            )

    async def _give(self, config: StreamConfig, most: int) -> int:
        """Update the stream's limit, if it is not `most` any more; the new limit."""
        servers, asked = await self._stored()
        replicas = config.num_replicas or 1
        wanted = most_bytes(share(servers, replicas), most, sure=is_sure(len(servers), asked, replicas))
        if wanted != most:
            await self._set(wanted)
        return wanted

    async def _set(self, most: int) -> None:
        """Change the limit. An update names all settings, so the current ones are read again just before."""
        config = await self._links.js.stream_config(STREAM)
        if config is None:
            raise BrokerUnavailableError(f"stream {STREAM} does not exist")
        await self._links.js.update_stream({**config, "max_bytes": most})

    async def _stored(self) -> tuple[list[Stored], int]:
        """What our server stores, then what each other server that answers does, and how many were asked."""
        found = await asyncio.gather(self._ask(self._name), *map(self._try, self._peers()))
        return [one for one in found if one is not None], len(found)

    async def _try(self, name: str) -> Stored | None:
        with contextlib.suppress(BrokerUnavailableError):
            return await self._ask(name)
        return None

    async def _ask(self, name: str) -> Stored:
        request = {"server_name": name, "exact_match": True, "account": _ACCOUNT, "streams": True}
        found = await self._links.described("its store", _JetStream, "PING.JSZ", request)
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
