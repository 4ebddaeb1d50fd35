"""Incrementally counts the bytes that each user has stored recently.

nats-server counts frames per subject but not bytes, so each frame's size is read. Old and deleted frames never count
against a user.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping

from unibus.server.broker.stream.frame_sizes import FrameSize, find_last_before, scan_frames_after
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.services.interfaces import StreamState

USAGE_WINDOW = 7 * 86_400
"""Seconds for which a frame counts."""
_RESCAN_INTERVAL = 86_400
_BACKFILL_SECONDS = 0.25
"""Seconds per call spent reading old frames, which keeps the disk busy."""
_STORAGE_OVERHEAD = 128
"""Bytes that nats-server stores with each frame."""


class _UsageScan:
    """One pass that sums each user's frames after the sequence `after`.

    `backfill` reads the frames that existed in `state`; the caller passes later ones to `add`.
    """

    def __init__(self, after: int, state: StreamState, started_at: float) -> None:
        self.bytes_by_user: Counter[str] = Counter()
        self.started_at = started_at
        self._position, self._end = after, state.last
        self._expected_bytes = state.bytes

    @property
    def complete(self) -> bool:
        """Whether the backfill has finished."""
        return self._position >= self._end

    def add(self, frames: Iterable[FrameSize]) -> None:
        """Count new frames."""
        self._expected_bytes += self._add(frames)

    async def backfill(self, conns: SystemConnections) -> None:
        """Read some of the old frames."""
        if not self.complete:
            frames = await scan_frames_after(conns, "*", self._position, _BACKFILL_SECONDS)
            self._add(frame for frame in frames if frame.sequence <= self._end)
            self._position = frames[-1].sequence if frames else self._end

    def deleted_bytes(self, stream_bytes: int) -> int:
        """Return the bytes deleted since the scan started, given the stream's current size."""
        return max(0, self._expected_bytes - stream_bytes)

    def _add(self, frames: Iterable[FrameSize]) -> int:
        sizes = Counter[str]()
        for frame in frames:
            sizes[frame.sender] += frame.size + _STORAGE_OVERHEAD
        self.bytes_by_user += sizes
        return sizes.total()


class SenderUsage:
    """Each user's usage within `USAGE_WINDOW`. `clock` returns Unix seconds."""

    def __init__(self, conns: SystemConnections, clock: Callable[[], float]) -> None:
        self._conns = conns
        self._clock = clock
        self._scans: list[_UsageScan] = []  # the current scan, and its replacement while that is incomplete
        self._last = 0  # the newest sequence passed to them

    def reset(self) -> None:
        """Discard the counts."""
        self._scans = []

    async def measure(self, state: StreamState, rescan_bytes: int) -> Mapping[str, int]:
        """Advance the scan and return a lower bound on each user's stored bytes.

        Counting starts over daily, and when more than `rescan_bytes` were deleted. Raises as `scan_frames_after`.
        """
        if not self._scans:
            await self._start_scan(state)
            self._last = state.last
        if self._last < state.last:
            new_frames = [
                frame for frame in await scan_frames_after(self._conns, "*", self._last) if frame.sequence <= state.last
            ]
            for scan in self._scans:
                scan.add(new_frames)
            self._last = new_frames[-1].sequence if new_frames else state.last
        await self._scans[-1].backfill(self._conns)
        if self._scans[-1].complete:
            del self._scans[:-1]
        scan = self._scans[0]
        deleted_bytes = scan.deleted_bytes(state.bytes)
        caught_up = scan.complete and len(self._scans) == 1 and self._last == state.last
        if caught_up and (deleted_bytes > rescan_bytes or self._clock() - scan.started_at > _RESCAN_INTERVAL):
            await self._start_scan(state)
        # Whose frames were deleted is unknown until the next scan, so subtract all deleted bytes from every user.
        return {user: size - deleted_bytes for user, size in scan.bytes_by_user.items()}

    async def _start_scan(self, state: StreamState) -> None:
        now = self._clock()
        self._scans.append(_UsageScan(await find_last_before(self._conns, "*", now - USAGE_WINDOW), state, now))
