"""Applies a room's age and size limits by purging its oldest frames.

Purges are filtered by subject, so they never affect another room. Each frame is read only twice: when it is counted and
when it is deleted. To avoid deleting too much, a cached size is used only while the room's oldest frame is unchanged.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from weakref import WeakValueDictionary

import nats.errors

from unibus.errors import BrokerUnavailableError
from unibus.model.subjects import STREAM, room_messages
from unibus.server.broker.stream.frame_sizes import FrameSize, find_last_before, scan_frames_after
from unibus.server.broker.system_connections import SystemConnections


@dataclass(frozen=True, slots=True)
class RoomUsage:
    """The size in bytes of a room's frames with the sequences `first` to `last`; both are 0 if there are none."""

    first: int = 0
    last: int = 0
    size: int = 0

    def add(self, frames: Sequence[FrameSize]) -> "RoomUsage":
        """Return the usage with newer frames added."""
        if not frames:
            return self
        size = self.size + sum(frame.size for frame in frames)
        return RoomUsage(self.first or frames[0].sequence, frames[-1].sequence, size)

    def drop(self, oldest: Sequence[FrameSize], max_bytes: int, end: int) -> "RoomUsage | None":
        """Return the usage without the frames up to `end` and the oldest ones beyond `max_bytes`.

        Only frames in `oldest` can be dropped, and the newest frame always stays. The result is None if `oldest` does
        not match the frames that were counted.
        """
        if not oldest or oldest[0].sequence != self.first:
            return None
        size = self.size
        for frame in oldest:
            if (frame.sequence > end and size <= max_bytes) or frame.sequence in {self.last, oldest[-1].sequence}:
                return RoomUsage(frame.sequence, self.last, size)
            size -= frame.size
        return None


class RetentionEnforcer:
    """Applies retention and caches room sizes for one session. Each purge runs inside `purging`."""

    def __init__(self, conns: SystemConnections, purging: Callable[[], AbstractAsyncContextManager[None]]) -> None:
        self._conns = conns
        self._purging = purging
        self._usage: dict[str, RoomUsage] = {}
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def apply(self, room: str, max_age: int | None, max_bytes: int | None, now: float) -> None:
        """Purge the frames older than `max_age` seconds at Unix time `now`, and the oldest beyond `max_bytes`.

        If the room has many uncounted frames, the size limit takes several calls to apply.

        Raises:
            BrokerUnavailableError: The request to nats-server failed.
        """
        async with self._locks.setdefault(room, asyncio.Lock()):
            try:
                end = await find_last_before(self._conns, room, now - max_age) if max_age is not None else 0
                if max_bytes is not None:
                    end = max(end, await self._find_size_cutoff(room, max_bytes, end))
            except (nats.errors.Error, TimeoutError, OSError) as error:
                raise BrokerUnavailableError(f"cannot scan room {room} for retention: {error}") from error
            if end:
                async with self._purging():
                    await self._conns.js.purge(STREAM, room_messages(room), before=end + 1)

    async def _find_size_cutoff(self, room: str, max_bytes: int, end: int) -> int:
        """Return the last sequence to purge to fit `max_bytes`, given that frames up to `end` are purged anyway."""
        usage = self._usage.get(room, RoomUsage())
        if usage.last <= end:
            usage = RoomUsage(last=end)
        usage = usage.add(await scan_frames_after(self._conns, room, usage.last))
        cutoff = 0
        if usage.first and (usage.first <= end or usage.size > max_bytes):
            # None means that frames were purged elsewhere, so counting starts over.
            usage = usage.drop(await scan_frames_after(self._conns, room, 0), max_bytes, end) or RoomUsage()
            cutoff = max(0, usage.first - 1)
        self._usage[room] = usage
        return cutoff


async def purge_room(conns: SystemConnections, room: str) -> int:
    """Delete all frames of a room and return their number.

    Raises:
        BrokerUnavailableError: The request to nats-server failed.
    """
    return await conns.js.purge(STREAM, room_messages(room))
