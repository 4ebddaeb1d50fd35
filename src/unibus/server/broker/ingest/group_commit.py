"""Group commit: the frames that arrive during one write form the next write, and share the disk's syncs.

An unreplicated stream syncs once for each frame, but six times for an atomic batch of any size. A frame is acknowledged
and delivered only after the last sync. There is no timer, so a frame on an idle bus is written at once.
"""

import asyncio
import time
from collections.abc import Callable, Iterable, Sequence

from unibus._util.rate_limit import TokenBuckets
from unibus._util.tasks import resolve_future
from unibus.server.broker.ingest.admission import Rejection
from unibus.server.broker.ingest.fair_queue import PendingFrame
from unibus.server.broker.ingest.writer import FrameWriter, Outcome, Refused, Stored

MIN_BATCH_FRAMES = 8
MAX_BATCHED_FRAME_BYTES = 64 << 10
"""A larger frame is written singly, because nats-server writes a batch to the disk twice."""
DUPLICATE_BURST = 2
"""Duplicates after which a user's frames are written singly. A duplicate makes JetStream refuse its whole batch."""
_DUPLICATE_RATE = 1 / 300  # per second
_MAX_TRACKED_USERS = 10_000


def split_group(
    group: Sequence[PendingFrame], may_batch: Callable[[str], bool]
) -> tuple[list[PendingFrame], list[PendingFrame]]:
    """Return a batch, which may be empty, and the frames to write singly after it. Each user's order is kept."""
    batch = []
    singles = []
    users_with_singles = set()
    for frame in group:
        if frame.user in users_with_singles or len(frame.data) > MAX_BATCHED_FRAME_BYTES or not may_batch(frame.user):
            users_with_singles.add(frame.user)
            singles.append(frame)
        else:
            batch.append(frame)
    if len(batch) < MIN_BATCH_FRAMES:
        return [], list(group)
    return batch, singles


class GroupCommit:
    """Writes one group at a time. `check` is called just before each attempt to write a frame, and can reject it."""

    def __init__(self, writer: FrameWriter, check: Callable[[PendingFrame], Rejection | None]) -> None:
        self._writer = writer
        self._check = check
        self._waiting: list[PendingFrame] = []
        self._outcomes: dict[str, asyncio.Future[Outcome]] = {}  # by frame id
        self._has_frames = asyncio.Event()
        self._duplicates = TokenBuckets(_DUPLICATE_RATE, DUPLICATE_BURST, _MAX_TRACKED_USERS)

    async def write(self, frame: PendingFrame) -> Outcome:
        """Write `frame` with the next group. No other copy of the frame may be waiting."""
        outcome: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        self._outcomes[frame.id] = outcome
        self._waiting.append(frame)
        self._has_frames.set()
        return await outcome

    async def run(self) -> None:
        """Write groups until cancelled."""
        while True:
            await self._has_frames.wait()
            self._has_frames.clear()
            group = [frame for frame in self._waiting if self._admit(frame)]
            self._waiting.clear()
            batch, singles = split_group(group, self._may_batch)
            if batch:
                await self._write_batch(batch)
            await self._write_singly(singles)

    async def _write_batch(self, batch: Sequence[PendingFrame]) -> None:
        match await self._writer.write_batch(batch):
            case Stored(first_number):
                for number, frame in enumerate(batch, first_number):
                    self._finish(frame, Stored(number))
            case Refused():  # the frames' ids make it safe to write them again
                await self._write_singly(batch)
            case rejection:
                for frame in batch:
                    self._finish(frame, rejection)

    async def _write_singly(self, frames: Iterable[PendingFrame]) -> None:
        await asyncio.gather(*(self._write_frame(frame) for frame in frames))

    async def _write_frame(self, frame: PendingFrame) -> None:
        outcome = self._check(frame) or await self._writer.write(frame)
        if isinstance(outcome, Stored) and outcome.is_duplicate:
            self._duplicates.charge(frame.user, 1, time.monotonic())
        self._finish(frame, outcome)

    def _may_batch(self, user: str) -> bool:
        return self._duplicates.available(user, time.monotonic()) >= 1

    def _admit(self, frame: PendingFrame) -> bool:
        if rejection := self._check(frame):
            self._finish(frame, rejection)
        return rejection is None

    def _finish(self, frame: PendingFrame, outcome: Outcome) -> None:
        resolve_future(self._outcomes.pop(frame.id), outcome)
