"""Measures rooms. A size comes from the block files, and counts only if nats-server agrees on the number of frames.

nats-server stores nothing while it reads a block, and a new consumer can make it read most of the store. So this module
creates no consumer, and asks only for a room's last frame and, after a purge, for its first.
"""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator

from cachetools import TTLCache

from unibus.model.subjects import STREAM, room_messages
from unibus.server.broker.filestore.block_totals import BlockTotals
from unibus.server.broker.stream.floors import list_contents
from unibus.server.broker.stream.frame_sizes import StoredFrame, find_first_after, find_newest
from unibus.server.broker.stream.read_gate import ReadGate
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.services.interfaces import MessageUsage

STORED_OVERHEAD = 200  # roughly the bytes of a stored frame's subject, headers and checksum
PATIENCE = 2.0  # seconds for reading the blocks, after which a size is reported as unknown
MAX_TOTALS_AGE = 1.0  # seconds; a room at its size limit can change while its number of frames stays the same
_ATTEMPTS = 3  # one finds purged frames, one leaves them out, and one allows for a race
_REPLICATION_DELAY = 0.05  # seconds in which a healthy follower stores what its leader has
_MAX_CACHED_FRAMES = 10_000
_CACHE_SECONDS = 600  # without block files, a change is missed if it leaves the number of frames as it was


class RoomMeter:
    """Measures rooms for one session."""

    def __init__(self, conns: SystemConnections, gate: ReadGate, blocks: BlockTotals) -> None:
        self._conns = conns
        self._gate = gate
        self._blocks = blocks
        self._newest: TTLCache[tuple[str, int, int], StoredFrame] = TTLCache(_MAX_CACHED_FRAMES, _CACHE_SECONDS)
        self._read_lock = asyncio.Lock()

    async def measure(self, room: str) -> MessageUsage:
        """Measure a room.

        Raises:
            BrokerUnavailableError: Looking up the room's last frame must wait until the node has loaded its history.
        """
        frames = await self._count(room)
        if not frames:
            return MessageUsage(0, 0, None)
        await self._gate.admit_last(room)
        size = None if self._gate.is_loading else await self._measure_size(room, frames, PATIENCE)
        newest = await self._find_newest(room, frames)
        if newest is None:
            return MessageUsage(0, 0, None)
        return MessageUsage(frames, size, int(newest.stored_at))

    async def estimate_all(self) -> dict[str, int]:
        """Return about how many bytes of the disk each room takes, however long reading the blocks takes."""
        sizes = {}
        for room in (await list_contents(self._conns)).rooms:
            await self._measure_size(room, await self._count(room), patience=None)
            total = self._blocks.add_up(room)  # also if a purge has kept nats-server from confirming it
            sizes[room] = total.size + total.frames * STORED_OVERHEAD
        return sizes

    async def _count(self, room: str) -> int:
        listing = await self._conns.js.list_subjects(STREAM, room_messages(room))
        return sum(listing.counts.values())

    async def _measure_size(self, room: str, frames: int, patience: float | None) -> int | None:
        """Return the bytes of a room that has just had this number of `frames`, or None if they are unknown."""
        total = self._blocks.add_up(room)
        if total.frames == frames and time.monotonic() - self._blocks.refreshed_at < MAX_TOTALS_AGE:
            return total.size
        for _ in range(_ATTEMPTS):
            if not await self._blocks.refresh(patience) or self._blocks.is_empty:
                return None
            total = self._blocks.add_up(room)
            frames_before, frames = frames, await self._count(room)
            if min(frames_before, frames) <= total.frames <= max(frames_before, frames):
                return total.size
            await self._skip_purged(room)
            await asyncio.sleep(_REPLICATION_DELAY)
        return None

    async def _skip_purged(self, room: str) -> None:
        async with self._paced():
            if (first := await find_first_after(self._conns, room, 0)) is not None:
                self._blocks.set_start(room, first.sequence)

    async def _find_newest(self, room: str, frames: int) -> StoredFrame | None:
        key = (room, frames, self._blocks.add_up(room).last)
        async with self._paced():
            if (cached := self._newest.get(key)) is not None:
                return cached
            newest = await find_newest(self._conns, room)
            if newest is not None:
                self._newest[key] = newest
            return newest

    @contextlib.asynccontextmanager
    async def _paced(self) -> AsyncIterator[None]:
        """Run one lookup at a time, and leave at least half of the disk's time to senders."""
        async with self._read_lock:
            started_at = time.monotonic()
            yield
            await asyncio.sleep(time.monotonic() - started_at)
