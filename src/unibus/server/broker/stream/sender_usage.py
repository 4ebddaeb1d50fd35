"""Counts how many bytes of the stored messages each user has sent lately, a little with each call.

nats-server counts a sender's frames, but not their bytes, so the size of each frame is read. Must never hold against
anybody what was deleted, or stored long ago.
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
"""Seconds of each call that are spent on old frames: reading them keeps the disk busy."""
_BESIDE = 128
"""Bytes that nats-server stores with each frame."""


class _Count:
    """The bytes that each user has `stored` in frames after the sequence `after`, as far as these were read.

    It began at the Unix time `began`, when the stream was in `state`, and is given all frames that came later.
    """

    def __init__(self, after: int, state: StreamState, began: float) -> None:
        self.stored: Counter[str] = Counter()
        self.began = began
        self._read, self._end = after, state.last
        self._held = state.bytes

    @property
    def whole(self) -> bool:
        """Whether all frames from before the beginning were read."""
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
        """How many bytes were deleted since the beginning, if the stream holds so many now."""
        return max(0, self._held - held)

    def _add(self, frames: Iterable[Seen]) -> int:
        sizes = Counter[str]()
        for one in frames:
            sizes[one.sender] += one.size + _BESIDE
        self.stored += sizes
        return sizes.total()


class Senders:
    """What each user has stored within `RECENT` seconds. `clock` gives Unix seconds."""

    def __init__(self, links: SystemConnections, clock: Callable[[], float]) -> None:
        self._links = links
        self._clock = clock
        self._counts: list[_Count] = []  # the one that is valid, and one that will replace it once it is whole
        self._last = 0  # the newest frame that they were given

    def forget(self) -> None:
        """Begin anew with the next call."""
        self._counts = []

    async def stored(self, state: StreamState, much: int) -> Mapping[str, int]:
        """The bytes that each user has stored at least, given what the stream holds now.

        All is counted again each day, and once as `much` was deleted. Raises BrokerUnavailableError, nats.errors.Error,
        TimeoutError, OSError.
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
        # Whose frames were deleted is not known until all are counted again.
        return {user: size - deleted for user, size in count.stored.items()}

    async def _begin(self, state: StreamState) -> None:
        now = self._clock()
        self._counts.append(_Count(await last_before(self._links, "*", now - RECENT), state, now))
