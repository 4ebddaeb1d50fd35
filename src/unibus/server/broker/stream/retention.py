"""Deletes the frames that a room no longer keeps: those older than an age, and the oldest above a size.

It purges by the room's subjects, so it never touches another room. Each frame is read only twice: when it adds to the
size of its room, and when it is deleted. Must never delete too much: what is remembered of a room counts only as long
as its oldest frame is the one remembered.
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
        """With the frames that follow."""
        if not frames:
            return self
        size = self.size + sum(frame.size for frame in frames)
        return Tally(self.first or frames[0].sequence, frames[-1].sequence, size)

    def drop(self, oldest: Sequence[Seen], most: int, end: int) -> "Tally | None":
        """Without the frames up to `end` and the oldest ones above `most` bytes. The newest frame always stays.

        `oldest` are the room's oldest frames, as far as they were read; only those can be dropped now. None if they are
        not the ones that were counted.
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
    """What is known of the rooms' sizes in one run of the server. `dropping` is entered around each purge."""

    def __init__(self, links: SystemConnections, dropping: Callable[[], AbstractAsyncContextManager[None]]) -> None:
        self._links = links
        self._dropping = dropping
        self._tallies: dict[str, Tally] = {}
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def retain(self, room: str, seconds: int | None, most: int | None, now: float) -> None:
        """Delete the room's frames older than `seconds` at the Unix time `now`, and the oldest above `most` bytes.

        If many frames of the room were not read yet, its size is known, and limited, only some turns later. Raises
        BrokerUnavailableError.
        """
        async with self._locks.setdefault(room, asyncio.Lock()):
            try:
                end = await last_before(self._links, room, now - seconds) if seconds is not None else 0
                if most is not None:
                    end = max(end, await self._above(room, most, end))
            except (nats.errors.Error, TimeoutError, OSError) as error:
                raise BrokerUnavailableError(f"a room's retention could not be looked at: {error}") from error
            if end:
                async with self._dropping():
                    await self._links.js.purge(STREAM, room_messages(room), before=end + 1)

    async def _above(self, room: str, most: int, end: int) -> int:
        """The sequence up to which frames must go to fit `most` bytes, if those up to `end` go anyway."""
        tally = self._tallies.get(room, Tally())
        if tally.last <= end:
            tally = Tally(last=end)
        tally = tally.add(await frames_after(self._links, room, tally.last))
        goes = 0
        if tally.first and (tally.first <= end or tally.size > most):
            # None of those that were seen: somebody else dropped some, and all is counted anew.
            tally = tally.drop(await frames_after(self._links, room, 0), most, end) or Tally()
            goes = max(0, tally.first - 1)
        self._tallies[room] = tally
        return goes


async def drop(links: SystemConnections, room: str) -> int:
    """Delete all frames of a room; how many there were. Raises BrokerUnavailableError."""
    return await links.js.purge(STREAM, room_messages(room))
