"""Incrementally counts the bytes that each user has stored recently.

nats-server counts frames per subject but not bytes, so each frame's size is read. Old and deleted frames never count
against a user.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping

from unibus.server.broker.stream.frame_sizes import Seen, frames_after, last_before
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.services.interfaces import StreamState

RECENT = 7 * 86_400
"""Seconds for which a frame counts."""
_DAY = 86_400
_TURN = 0.25
"""Seconds per call spent reading old frames, which keeps the disk busy."""
_BESIDE = 128
"""Bytes that nats-server stores with each frame."""


class _Count:
    """One pass that sums each user's frames after the sequence `after`.

    `backfill` reads the frames that existed in `state`; the caller passes later ones to `add`.
    """

    def __init__(self, after: int, state: StreamState, began: float) -> None:
        self.stored: Counter[str] = Counter()
        self.began = began
        self._read, self._end = after, state.last
        self._held = state.bytes

    @property
    def whole(self) -> bool:
        """Whether the backfill has finished."""
        return self._read >= self._end

    def add(self, frames: Iterable[Seen]) -> None:
        """Count new frames."""
        self._held += self._add(frames)

    async def read_on(self, links: SystemConnections) -> None:
        """Read some of the old frames."""
        if not self.whole:
            seen = await frames_after(links, "*", self._read, _TURN)
            self._add(one for one in seen if one.sequence <= self._end)
            self._read = seen[-1].sequence if seen else self._end

    def deleted(self, held: int) -> int:
        """Return the bytes deleted since the scan started, given the stream's current size."""
        return max(0, self._held - held)

    def _add(self, frames: Iterable[Seen]) -> int:
        sizes = Counter[str]()
        for one in frames:
            sizes[one.sender] += one.size + _BESIDE
        self.stored += sizes
        return sizes.total()


class Senders:
    """Each user's usage within `USAGE_WINDOW`. `clock` returns Unix seconds."""

    def __init__(self, links: SystemConnections, clock: Callable[[], float]) -> None:
        self._links = links
        self._clock = clock
        self._counts: list[_Count] = []  # the current scan, and its replacement while that is incomplete
        self._last = 0  # the newest sequence passed to them

    def forget(self) -> None:
        """Discard the counts."""
        self._counts = []

    async def stored(self, state: StreamState, much: int) -> Mapping[str, int]:
        """Advance the scan and return a lower bound on each user's stored bytes.

        Counting starts over daily, and when more than `rescan_bytes` were deleted. Errors are those of `frames_after`.
        """
        if not self._counts:
            await self._begin(state)
            self._last = state.last
        if self._last < state.last:
            new = [one for one in await frames_after(self._links, "*", self._last) if one.sequence <= state.last]
            for count in self._counts:
                count.add(new)
            self._last = new[-1].sequence if new else state.last
        await self._counts[-1].read_on(self._links)
        if self._counts[-1].whole:
            del self._counts[:-1]
        count = self._counts[0]
        deleted = count.deleted(state.bytes)
        settled = count.whole and len(self._counts) == 1 and self._last == state.last
        if settled and (deleted > much or self._clock() - count.began > _DAY):
            await self._begin(state)
        # The senders of deleted frames are unknown until the next scan, so credit every user.
        return {user: size - deleted for user, size in count.stored.items()}

    async def _begin(self, state: StreamState) -> None:
        now = self._clock()
        self._counts.append(_Count(await last_before(self._links, "*", now - RECENT), state, now))
