"""Counts a room's frames and estimates their size, because nats-server counts no bytes by subject.

nats-server stores nothing while it reads a block, and a new consumer can make it read most of the store. So this module
creates no consumer, and reads only a room's last frame.
"""

import asyncio
import time
from collections import Counter
from collections.abc import Awaitable, Callable

from cachetools import TTLCache

from unibus.model.subjects import STREAM, room_messages
from unibus.server.broker.stream.frame_sizes import StoredFrame, find_newest
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.services.interfaces import MessageUsage

STORED_OVERHEAD = 200  # roughly the bytes of a stored frame's subject, headers and checksum
_MAX_CACHED_FRAMES = 10_000
_CACHE_SECONDS = 600  # the counts can miss a change: another node stores a frame while retention deletes a frame


class RoomMeter:
    """Measures rooms for one session. `admit` gets a room, and raises if looking up its last frame must wait."""

    def __init__(self, conns: SystemConnections, admit: Callable[[str], Awaitable[None]]) -> None:
        self._conns = conns
        self._admit = admit
        self._received_frames: Counter[str] = Counter()
        self._received_bytes: Counter[str] = Counter()
        self._newest: TTLCache[tuple[str, int, int], StoredFrame] = TTLCache(_MAX_CACHED_FRAMES, _CACHE_SECONDS)
        self._read_lock = asyncio.Lock()

    def record(self, room: str, size: int) -> None:
        """Count a frame that this node has stored towards its room's average size."""
        self._received_frames[room] += 1
        self._received_bytes[room] += size

    async def measure(self, room: str) -> MessageUsage:
        """Measure a room. If this node has received none of its frames, the last frame stands for all of them."""
        listing = await self._conns.js.list_subjects(STREAM, room_messages(room))
        frames = sum(listing.counts.values())
        newest = await self._find_newest(room, frames) if frames else None
        if newest is None:
            return MessageUsage(0, 0, None)
        received = self._received_frames[room]
        average = self._received_bytes[room] // received if received else newest.size
        return MessageUsage(frames, frames * (average + STORED_OVERHEAD), int(newest.stored_at))

    async def _find_newest(self, room: str, frames: int) -> StoredFrame | None:
        key = (room, frames, self._received_frames[room])
        async with self._read_lock:
            if (cached := self._newest.get(key)) is not None:
                return cached
            await self._admit(room)
            started_at = time.monotonic()
            newest = await find_newest(self._conns, room)
            if newest is not None:
                self._newest[key] = newest
            await asyncio.sleep(time.monotonic() - started_at)  # leave at least half of the disk's time to senders
            return newest
