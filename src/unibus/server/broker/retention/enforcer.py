"""Applies a room's age and size limits by purging its oldest frames.

Purges are filtered by subject, so they never affect another room. A frame is purged for size only if the newer frames
that a scan has seen fill the limit. A lagging replica can therefore delay a purge, but never extend it.

nats-server stores nothing during a purge, and needs seconds for a million frames. A purge is therefore made in steps.
In a large store, an age limit is applied less often, and rooms are purged one sender at a time.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple
from weakref import WeakValueDictionary

import nats.errors

from unibus._errors import BrokerUnavailableError
from unibus.crypto.frames import FRAME_OVERHEAD
from unibus.server.broker.retention.purge_points import PurgePoints
from unibus.server.broker.retention.sender_purge import SenderPurger
from unibus.server.broker.stream import rooms_stream
from unibus.server.broker.stream.frame_sizes import (
    MAX_OVERSHOOT,
    MAX_SCAN_FRAMES,
    FrameSize,
    count_after,
    find_first_after,
    find_last_before,
    scan_frames_after,
    search_start,
)
from unibus.server.broker.system_connections import SystemConnections

SEGMENT_FRAMES = 1_000
"""Frames at which a segment is full. Each purge for size reads one segment again, to find the exact frame."""
SEGMENT_BYTES = 16 << 20
"""Bytes at which a segment is full, even if it has fewer than `SEGMENT_FRAMES` frames."""
PURGE_STEP_FRAMES = 200_000
PURGE_STEP_BYTES = 128 << 20
"""The estimated bytes that one step of a purge deletes, at most.

Much smaller steps would not be faster, because nats-server visits all of the room's blocks for each step.
"""
SENDER_STEP_FRAMES = 50_000
SENDER_STEP_BYTES = 32 << 20
"""Like `PURGE_STEP_BYTES`, for a purge by sender. The step's blocks stay in nats-server's memory between senders."""
LARGE_STORE_BYTES = 64 << 20
MAX_OVERDUE_SECONDS = 540
"""How long a large store waits for more frames to expire. With a sweep each minute, purges are ten minutes apart."""
_SCAN_SECONDS = 1.0
_PURGE_SECONDS = 1.0

_Limits = tuple[int | None, int | None]  # seconds and bytes


class Segment(NamedTuple):
    """A run of a room's frames: its first and last sequence, the number of frames, and their size in bytes."""

    first: int
    last: int
    frames: int
    size: int


@dataclass(frozen=True, slots=True)
class CountedFrames:
    """A room's counted frames, oldest first, and the sequence after which counting continues.

    Frames that were purged elsewhere may still be included. That is harmless, because they are the oldest. The
    segment of an erased frame must be counted again.
    """

    segments: tuple[Segment, ...] = ()
    last: int = 0

    def add(self, frames: Iterable[FrameSize]) -> CountedFrames:
        """Return the usage with newer frames added."""
        segments = list(self.segments)
        last = self.last
        for last, size in frames:
            if segments and (newest := segments[-1]).frames < SEGMENT_FRAMES and newest.size < SEGMENT_BYTES:
                segments[-1] = Segment(newest.first, last, newest.frames + 1, newest.size + size)
            else:
                segments.append(Segment(last, last, 1, size))
        return CountedFrames(tuple(segments), last)

    def after(self, sequence: int) -> CountedFrames:
        """Return the usage without the segments that end at or before `sequence`."""
        return CountedFrames(tuple(part for part in self.segments if part.last > sequence), max(self.last, sequence))

    def replace(self, segment: Segment, frames: Iterable[FrameSize]) -> CountedFrames:
        """Return the usage with `segment` counted again from a new scan."""
        index = self.segments.index(segment)
        counted = CountedFrames().add(frame for frame in frames if segment.first <= frame.sequence <= segment.last)
        return CountedFrames(self.segments[:index] + counted.segments + self.segments[index + 1 :], self.last)

    def find_boundary(self, max_bytes: int) -> Segment | None:
        """Return the newest segment that does not fit `max_bytes` together with all later ones."""
        for segment in reversed(self.segments):
            if (max_bytes := max_bytes - segment.size) < 0:
                return segment
        return None

    def trim(self, boundary: Segment, frames: Sequence[FrameSize], max_bytes: int) -> tuple[CountedFrames, int]:
        """Return the usage within `max_bytes` and the last sequence to purge. The newest frame always stays.

        `frames` is a new scan from the start of `boundary`. If it is incomplete, the segment is kept for another try.
        """
        later = self.after(boundary.last).segments
        end = boundary.first - 1
        frames = [frame for frame in frames if boundary.first <= frame.sequence <= boundary.last]
        if not frames or frames[-1].sequence != boundary.last:
            return self.after(end), end
        size = sum(segment.size for segment in later)
        for frame in reversed(frames):
            size += frame.size
            if size > max_bytes and frame.sequence != self.last:
                end = frame.sequence
                break
        kept = CountedFrames().add(frame for frame in frames if frame.sequence > end)
        return CountedFrames(kept.segments + later, self.last), end


def is_purge_due(oldest_age: float, max_age: int, *, is_large_store: bool) -> bool:
    """Return whether to apply a room's age limit, given the age of its first frame. Both are in seconds."""
    if oldest_age < 0:
        return True  # the clock was set back, so later frames can be older than the first
    delay = min(MAX_OVERDUE_SECONDS, max_age / 10) if is_large_store else 0
    return oldest_age >= max_age + delay


class RetentionEnforcer:
    """Applies retention and caches room sizes for one session. An external nats-server has no `sender_purger`."""

    def __init__(
        self, conns: SystemConnections, points: PurgePoints, sender_purger: SenderPurger | None = None
    ) -> None:
        self.sender_purger = sender_purger
        self._conns = conns
        self._points = points
        self._usage: dict[str, CountedFrames] = {}
        self._latest_limits: dict[str, _Limits] = {}
        self._oldest: dict[str, float] = {}  # by room, the Unix time of the first frame when it was last looked up
        self._erased: dict[str, set[int]] = {}
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    def mark_erased(self, room: str, sequence: int) -> None:
        """Stop counting a frame towards its room's size."""
        if room in self._usage:
            self._erased.setdefault(room, set()).add(sequence)

    async def apply(self, room: str, max_age: int | None, max_bytes: int | None, now: float) -> bool:
        """Purge the frames older than `max_age` seconds at Unix time `now`, and the oldest beyond `max_bytes`.

        Returns:
            Whether frames remain to be counted or purged. A call starts no further step after about a second, so that
            other rooms get their turn, although one step by sender can take a minute. A call also stops purging when a
            later call brings different limits.
        """

        def is_wanted() -> bool:
            return self._latest_limits[room] == (max_age, max_bytes)

        self._latest_limits[room] = (max_age, max_bytes)
        async with self._locks.setdefault(room, asyncio.Lock()):
            expired = 0 if max_age is None else await self._find_expired(room, max_age, now)
            if not await self._purge(room, expired, is_wanted):
                return True
            if max_bytes is None:
                self._usage.pop(room, None)
                self._erased.pop(room, None)
                return False
            try:
                return await self._limit_size(room, max_bytes, expired, is_wanted)
            except (nats.errors.Error, TimeoutError, OSError) as error:
                raise BrokerUnavailableError(f"cannot scan room {room} for retention: {error}") from error

    async def finish_purges(self) -> None:
        """Finish any interrupted purge, unless the sweep would have to wait for another purge or a snapshot."""
        if self.sender_purger is not None and not self.sender_purger.is_busy:
            await self.sender_purger.finish()

    async def _find_expired(self, room: str, max_age: int, now: float) -> int:
        """Return the last sequence to purge for its age, or 0 if no purge is due."""
        is_due = partial(is_purge_due, max_age=max_age, is_large_store=await self._is_large_store())
        # To find a frame, nats-server reads a whole block. So ask only if the last answer does not rule out a purge.
        if room in self._oldest and not is_due(now - self._oldest[room]):
            return 0
        first = await find_first_after(self._conns, room, 0)
        if first is None:
            self._oldest.pop(room, None)
            return 0
        self._oldest[room] = first.stored_at
        return await find_last_before(self._conns, room, now - max_age) if is_due(now - first.stored_at) else 0

    async def _is_large_store(self) -> bool:
        return (await rooms_stream.fetch_state(self._conns)).bytes >= LARGE_STORE_BYTES

    async def _choose_purger(self) -> SenderPurger | None:
        """Return the purger if rooms should be purged by sender, and None if they should be purged atomically."""
        purger = self.sender_purger
        return purger if purger is not None and await self._is_large_store() else None

    async def _limit_size(self, room: str, max_bytes: int, expired: int, is_wanted: Callable[[], bool]) -> bool:
        usage = (await self._recount_erased(room)).after(expired)
        started_at = time.monotonic()
        frames = await scan_frames_after(self._conns, room, usage.last, _SCAN_SECONDS)
        unfinished = len(frames) == MAX_SCAN_FRAMES or (bool(frames) and time.monotonic() - started_at > _SCAN_SECONDS)
        self._usage[room] = usage = usage.add(frames)
        if (boundary := usage.find_boundary(max_bytes)) is not None:
            frames = await scan_frames_after(self._conns, room, boundary.first - 1, limit=boundary.frames)
            usage, end = usage.trim(boundary, frames, max_bytes)
            if not await self._purge(room, end, is_wanted):
                return True
            self._usage[room] = await self._skip_backlog(room, usage, max_bytes) if unfinished else usage
        return unfinished

    async def _recount_erased(self, room: str) -> CountedFrames:
        usage = self._usage.setdefault(room, CountedFrames())
        erased = set(self._erased.get(room, ()))
        for segment in usage.segments:
            if any(segment.first <= sequence <= segment.last for sequence in erased):
                frames = await scan_frames_after(self._conns, room, segment.first - 1, limit=segment.frames)
                # A lagging replica may still have the erased frames.
                usage = usage.replace(segment, (frame for frame in frames if frame.sequence not in erased))
        self._usage[room] = usage
        self._erased.get(room, set()).difference_update(erased)
        return usage

    async def _skip_backlog(self, room: str, usage: CountedFrames, max_bytes: int) -> CountedFrames:
        """Skip the frames that cannot fit however small they are, so that senders cannot outrun the scan."""
        max_frames = max_bytes // FRAME_OVERHEAD + 1
        count = partial(count_after, self._conns, room)
        if await count(usage.last) <= MAX_OVERSHOOT * max_frames:
            return usage
        start, _ = await search_start(count, (await rooms_stream.fetch_state(self._conns)).last, max_frames)
        return usage.after(start)

    async def purge_room(self, room: str) -> int:
        """Delete all frames of a room and return their number. Other purges and snapshots can run between the steps."""
        end = (await rooms_stream.fetch_state(self._conns)).last
        if purger := await self._choose_purger():
            steps = self._plan_steps(room, end, SENDER_STEP_FRAMES, SENDER_STEP_BYTES)
            return sum([await purger.purge(room, step_end) async for step_end in steps])
        steps = self._plan_steps(room, end, PURGE_STEP_FRAMES, PURGE_STEP_BYTES)
        return sum([await self._purge_atomically(room, step_end) async for step_end in steps])

    async def _purge(self, room: str, end: int, is_wanted: Callable[[], bool]) -> bool:
        """Purge up to the sequence `end` while `is_wanted`, and return whether the purge was finished."""
        if not end:
            return True
        deadline = time.monotonic() + _PURGE_SECONDS
        # After a cluster has lost frames, the cached sizes can reach beyond the stream, and so would hide new frames.
        end = min(end, (await rooms_stream.fetch_state(self._conns)).last)
        purger = await self._choose_purger()
        step_size = (SENDER_STEP_FRAMES, SENDER_STEP_BYTES) if purger else (PURGE_STEP_FRAMES, PURGE_STEP_BYTES)
        async for step_end in self._plan_steps(room, end, *step_size):
            if purger is not None:
                await purger.purge(room, step_end, is_wanted)
            else:
                await self._purge_atomically(room, step_end, is_wanted)
            if not is_wanted() or (step_end < end and time.monotonic() >= deadline):
                return False
        return True

    async def _plan_steps(self, room: str, end: int, max_frames: int, max_bytes: int) -> AsyncIterator[int]:
        """Yield the last sequence of each step. A step's size in bytes is estimated from its first frame."""
        step_end = 0
        while step_end < end:
            first = await find_first_after(self._conns, room, step_end)
            if first is None or first.sequence > end:
                return  # even a purge that deletes nothing reads all of the room's blocks
            step_end = min(end, first.sequence + min(max_frames, max_bytes // first.size))
            yield step_end

    async def _purge_atomically(self, room: str, end: int, is_wanted: Callable[[], bool] = lambda: True) -> int:
        # A snapshot is a live copy, so even an atomic purge could pass between a job and its result.
        async with self.sender_purger.paused() if self.sender_purger else nullcontext():
            return await self._points.purge_room(room, end) if is_wanted() else 0
