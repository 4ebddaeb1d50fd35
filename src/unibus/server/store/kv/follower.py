"""Applies the bucket's messages to this node's replica in stream order.

The stream republishes each message as it is stored. Gaps caused by a lost connection or leader are fetched explicitly.
The follower never skips a sequence that may hold an entry, and never modifies an entry.
"""

import asyncio
import hashlib
import math
from collections import deque
from collections.abc import Callable, MutableMapping, Sequence
from dataclasses import replace
from itertools import pairwise
from typing import NamedTuple

from structlog.typing import FilteringBoundLogger

from unibus.errors import StorageUnavailableError
from unibus.server.store.interface import Append, PositionTaken
from unibus.server.store.jetstream import Message
from unibus.server.store.kv.bucket import RecordBucket
from unibus.server.store.kv.clock import HeardClock
from unibus.server.store.kv.entry import (
    CLOCK,
    Unreadable,
    part_key,
    read_head,
    read_log_key,
    unescape,
    unpack,
    unpack_run,
)
from unibus.server.store.kv.progress import Progress
from unibus.server.store.kv.replica import Replica
from unibus.server.store.sqlite.plan import Place

MOST_WAITING = 64 * 1024 * 1024
"""Messages beyond this limit are dropped from the queue and fetched later."""
_CONCURRENT_GAP_CHECKS = 64
_MOST_AT_ONCE = 512
_OVERHEAD = 2048  # approximate memory per message, excluding its payload
REPLACED = "the cluster's record bucket was replaced"
_LAG_PAUSE = 0.02  # seconds between polls of a lagging server
_PARTS_WITHIN = 2.0  # seconds


class NodeBeat(NamedTuple):
    """A node's latest heartbeat, with the Unix time and sequence at which it was stored."""

    value: bytes
    at: float
    seq: int


class Applied(NamedTuple):
    """An entry that is now in the replica, its position, and the tag of its writer."""

    append: Append
    position: int
    tag: bytes


def digest(message: Message) -> bytes:
    """Return a hash that identifies a message."""
    return hashlib.sha256(message.key.encode() + b"\0" + message.data).digest()


class Replaced(StorageUnavailableError):
    """A sequence number was reused, which means that the stream was replaced."""


class Follower:
    """Replicates `bucket` while `run` is active, calling `on_applied` with entries once they are readable."""

    def __init__(
        self,
        bucket: RecordBucket,
        replica: Replica,
        progress: Progress,
        stream: str,
        nodes: MutableMapping[str, NodeBeat],
        clock: HeardClock,
        heard: Callable[[Sequence[Applied]], None],
        log: FilteringBoundLogger,
    ) -> None:
        self._bucket = bucket
        self._replica = replica
        self._progress = progress
        self._stream = stream
        self._nodes = nodes
        self._clock = clock
        self._heard = heard
        self._log = log
        self._told: deque[Message] = deque()
        self._waiting = 0
        self._wanted = 0
        self._newest = math.inf
        self._wake = asyncio.Event()

    async def look(self) -> None:
        """Load the shared clock and the latest heartbeats."""
        found = await self._bucket.last(CLOCK)
        if found is None:
            self._clock.begin(b"", 0)
        else:
            self._clock.begin(found.data, found.sequence)
        self._nodes.clear()
        for message in await self._bucket.latest("node.*"):
            self._note(message)

    def told(self, message: Message) -> None:
        """Queue a republished message.

        Raises:
            StreamReplacedError: The message is new but reuses an applied sequence.
        """
        if message.sequence <= self._progress.applied and message.timestamp > self._newest:
            raise Replaced(REPLACED)
        self._arrived(message)

    async def run(self) -> None:
        """Apply messages until cancelled or until storage or the connection fails."""
        while True:
            if messages := self._next():
                await self._take_over(messages)
            elif self._wanted <= self._progress.applied:
                await self._wake.wait()
                self._wake.clear()
            elif messages := await self._fetch():
                await self._take_over(messages)
            else:
                await asyncio.sleep(_LAG_PAUSE)

    async def _fetch(self) -> list[Message]:
        """Fetch the next messages from any replica. A damaged one omits some, so the leader checks each gap."""
        start = self._progress.applied
        messages = await self._bucket.after(start)
        bounds = pairwise([start, *(message.sequence for message in messages)])
        gaps = [(index, low, high) for index, (low, high) in enumerate(bounds) if high > low + 1]
        for first in range(0, len(gaps), _CONCURRENT_GAP_CHECKS):
            group = gaps[first : first + _CONCURRENT_GAP_CHECKS]
            records = await asyncio.gather(*(self._bucket.next_from_leader(low, "log.>") for _, low, _ in group))
            for (index, _, high), record in zip(group, records, strict=True):
                if record is not None and record.sequence < high:
                    return [*messages[:index], record]
        return messages

    def want(self, sequence: int) -> None:
        """Schedule a fetch up to `sequence`, whose republished message appears to be lost."""
        self._wanted = max(self._wanted, sequence)
        self._wake.set()

    def _arrived(self, message: Message) -> None:
        if message.key.startswith("part."):
            message = replace(message, data=b"")  # fetched when its entry arrives
        if self._waiting + len(message.data) + _OVERHEAD > MOST_WAITING:
            self.want(message.sequence)
            return
        self._waiting += len(message.data) + _OVERHEAD
        self._told.append(message)
        self._wake.set()

    def _next(self) -> list[Message]:
        """Dequeue the messages that directly follow the applied sequence."""
        found: list[Message] = []
        reached = self._progress.applied
        while self._told and len(found) < _MOST_AT_ONCE and self._told[0].sequence <= reached + 1:
            message = self._told.popleft()
            self._waiting -= len(message.data) + _OVERHEAD
            if message.sequence > reached:
                found.append(message)
                reached = message.sequence
        if self._told and not found:
            self._wanted = max(self._wanted, self._told[0].sequence)
        return found

    async def _take_over(self, messages: Sequence[Message]) -> None:
        read: list[tuple[Message, list[Applied]]] = []
        for message in messages:
            if message.key.startswith("log."):
                if message.deleted:
                    self._log.error("record was deleted from the cluster; keeping the local copy", key=message.key)
                    continue
                read.append((message, await self._read(message)))
            else:
                self._note(message)
        self._kept(messages[-1], await self._keep(read) if read else [])

    def _kept(self, message: Message, entries: Sequence[Applied]) -> None:
        self._newest = message.timestamp
        self._progress.advance(message.sequence)
        self._heard(entries)

    async def _keep(self, read: Sequence[tuple[Message, list[Applied]]]) -> list[Applied]:
        last, _ = read[-1]
        entries = [entry for _, of_one in read for entry in of_one]
        try:
            place = Place(self._stream, last.sequence, digest(last))
            await self._replica.take((entry.append for entry in entries), place)
        except PositionTaken:
            if len(read) > 1:
                for one in read:  # report each immediately, because the next may fail
                    self._kept(one[0], await self._keep([one]))
                return []
            append, position, _ = entries[0]
            if position > await self._replica.length(append.log):
                raise StorageUnavailableError(
                    f"the cluster lacks records of {append.log} before position {position}: restore a backup"
                ) from None
            # Nodes only create keys, so someone else is using the cluster's credentials.
            self._log.error(
                "record was overwritten in the cluster; keeping the original",
                log=append.log,
                position=position,
            )
            return []
        return entries

    async def _read(self, message: Message) -> list[Applied]:
        try:
            log, position = read_log_key(message.key)
            head = read_head(message.data)
            if head.run:
                appends = unpack_run(log, position, head.body)
                return [Applied(append, place, head.tag) for place, append in enumerate(appends, position)]
            body = head.body + b"".join(
                [await self._part(part_key(head.tag, number), wanted) for number, wanted in enumerate(head.digests)]
            )
            return [Applied(unpack(log, position, body), position, head.tag)]
        except Unreadable as error:
            raise StorageUnavailableError(f"cannot decode record {message.key}: upgrade this node") from error

    async def _part(self, key: str, wanted: bytes) -> bytes:
        try:
            async with asyncio.timeout(_PARTS_WITHIN):
                while not (found := await self._bucket.latest(key)):  # noqa: ASYNC110 - there is no event to wait for
                    await asyncio.sleep(_LAG_PAUSE)
        except TimeoutError as error:
            raise StorageUnavailableError(f"timed out fetching record part {key}") from error
        if hashlib.sha256(found[0].data).digest() != wanted:
            raise StorageUnavailableError(f"record part {key} does not match its digest: restore a backup")
        return found[0].data

    def _note(self, message: Message) -> None:
        if message.key == CLOCK:
            self._clock.hear(message.data, message.sequence)
        kind, _, token = message.key.partition(".")
        if kind != "node":
            return
        try:
            name = unescape(token)
        except Unreadable:
            return  # not written by a node
        if message.deleted:
            self._nodes.pop(name, None)
        else:
            self._nodes[name] = NodeBeat(message.data, message.timestamp, message.sequence)
