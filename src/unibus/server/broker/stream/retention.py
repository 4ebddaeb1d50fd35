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
from unibus.server.broker.stream.frame_sizes import Seen, frames_after, last_before
from unibus.server.broker.system_connections import SystemConnections


@dataclass(frozen=True, slots=True)
class Tally:
    """The size in bytes of a room's frames with the sequences `first` to `last`; both are 0 if there are none."""

    first: int = 0
    last: int = 0
    size: int = 0

    def add(self, frames: Sequence[Seen]) -> "Tally":
        """Return the usage with newer frames added."""
        if not frames:
            return self
        size = self.size + sum(frame.size for frame in frames)
        return Tally(self.first or frames[0].sequence, frames[-1].sequence, size)

    def drop(self, oldest: Sequence[Seen], most: int, end: int) -> "Tally | None":
        """Return the usage without the frames up to `end` and the oldest ones beyond `max_bytes`.

        Only frames in `oldest` can be dropped, and the newest frame always stays. The result is None if `oldest` does
        not match the frames that were counted.
        """
        if not oldest or oldest[0].sequence != self.first:
            return None
        size = self.size
        for frame in oldest:
            if (frame.sequence > end and size <= most) or frame.sequence in {self.last, oldest[-1].sequence}:
                return Tally(frame.sequence, self.last, size)
            size -= frame.size
        return None


class Retention:
    """Applies retention and caches room sizes for one session. Each purge runs inside `purging`."""

    def __init__(self, links: SystemConnections, dropping: Callable[[], AbstractAsyncContextManager[None]]) -> None:
        self._links = links
        self._dropping = dropping
        self._tallies: dict[str, Tally] = {}
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def retain(self, room: str, seconds: int | None, most: int | None, now: float) -> None:
        """Purge the frames older than `max_age` seconds at Unix time `now`, and the oldest beyond `max_bytes`.

        If the room has many uncounted frames, the size limit takes several calls to apply.

        Raises:
            BrokerUnavailableError: The request to nats-server failed.
        """
        async with self._locks.setdefault(room, asyncio.Lock()):
            try:
                end = await last_before(self._links, room, now - seconds) if seconds is not None else 0
                if most is not None:
                    end = max(end, await self._above(room, most, end))
            except (nats.errors.Error, TimeoutError, OSError) as error:
                raise BrokerUnavailableError(f"cannot scan room {room} for retention: {error}") from error
            if end:
                async with self._dropping():
                    await self._links.js.purge(STREAM, room_messages(room), before=end + 1)

    async def _above(self, room: str, most: int, end: int) -> int:
        """Return the last sequence to purge to fit `max_bytes`, given that frames up to `end` are purged anyway."""
        tally = self._tallies.get(room, Tally())
        if tally.last <= end:
            tally = Tally(last=end)
        tally = tally.add(await frames_after(self._links, room, tally.last))
        goes = 0
        if tally.first and (tally.first <= end or tally.size > most):
            # None means that frames were purged elsewhere, so counting starts over.
            tally = tally.drop(await frames_after(self._links, room, 0), most, end) or Tally()
            goes = max(0, tally.first - 1)
        self._tallies[room] = tally
        return goes


async def drop(links: SystemConnections, room: str) -> int:
    """Delete all frames of a room and return their number.

    Raises:
        BrokerUnavailableError: The request to nats-server failed.
    """
    return await links.js.purge(STREAM, room_messages(room))
