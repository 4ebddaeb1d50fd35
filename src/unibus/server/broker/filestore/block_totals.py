"""Adds up each room's frames in this node's block files, because nats-server counts no bytes by subject.

nats-server stores nothing while it reads a block, so a scan through its API would stall senders. The daemon reads the
files itself, in short steps, and reads a file again only if the file has changed.
"""

import asyncio
import contextlib
import math
import sys
import time
from collections import defaultdict
from dataclasses import dataclass
from itertools import batched
from pathlib import Path
from typing import NamedTuple

from unibus._util.tasks import cancel_tasks
from unibus.model.subjects import room_messages
from unibus.server.broker.filestore.block_files import iter_messages

STEP_FRAMES = 1000  # which take about a millisecond
REST_FACTOR = 3  # after each step, senders get this many times the step's duration
IDLE_TIMEOUT = 36 * 3600.0
"""Seconds without a refresh, after which the totals' memory is freed. They outlast the day between two backups."""


@dataclass(slots=True)
class Total:
    """Frames of one room: their number, their size in bytes, and their first and last sequence."""

    frames: int = 0
    size: int = 0
    first: int = 0
    last: int = 0


class _Block(NamedTuple):
    version: tuple[int, int]  # the file's modification time and size
    totals: dict[str, Total]  # by `_prefix_of` the room


class BlockTotals:
    """The totals of the blocks in `directory`. With an external nats-server, or without a replica, there are none.

    Attributes:
        refreshed_at: The monotonic time at which the last finished refresh began.
    """

    def __init__(self, directory: Path) -> None:
        self.refreshed_at = -math.inf
        self._directory = directory
        self._blocks: dict[Path, _Block] = {}
        self._starts: dict[str, int] = {}  # by `_prefix_of` the room; the frames before this sequence were purged
        self._reader: asyncio.Task[None] | None = None
        self._reading_since = 0.0
        self._idle_timer: asyncio.TimerHandle | None = None

    @property
    def is_empty(self) -> bool:
        """Whether the last refresh found no block."""
        return not self._blocks

    def add_up(self, room: str) -> Total:
        """Return a room's total over all blocks, as of the last refresh. Its `first` is not set."""
        prefix = _prefix_of(room)
        totals = (block.totals.get(prefix) for block in self._blocks.values())
        parts = [total for total in totals if total and total.last >= self._starts.get(prefix, 0)]
        return Total(
            frames=sum(part.frames for part in parts),
            size=sum(part.size for part in parts),
            last=max((part.last for part in parts), default=0),
        )

    def set_start(self, room: str, sequence: int) -> None:
        """From the next refresh on, leave out a room's frames before `sequence`."""
        if sequence < self._starts.get(_prefix_of(room), 0):  # the stream was replaced
            self._forget()
        self._starts[_prefix_of(room)] = sequence

    async def refresh(self, patience: float | None) -> bool:
        """Read the blocks that have changed. Return False once that has taken `patience` seconds, and keep reading."""
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        self._idle_timer = asyncio.get_running_loop().call_later(IDLE_TIMEOUT, self._forget)
        if self._reader is None or self._reader.done():
            self._reading_since = time.monotonic()
            self._reader = asyncio.create_task(self._read_changed(), name="room sizes")
        timeout = None if patience is None else max(0, self._reading_since + patience - time.monotonic())
        done, _ = await asyncio.wait([self._reader], timeout=timeout)
        return bool(done)

    async def close(self) -> None:
        """Stop reading."""
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        await cancel_tasks(self._reader)

    def _forget(self) -> None:
        self._blocks = {}
        self._starts = {}

    async def _read_changed(self) -> None:
        blocks = {}
        for path, version in (await asyncio.to_thread(_list_versions, self._directory)).items():
            known = self._blocks.get(path)
            if known is not None and known.version == version and not self._is_partly_purged(known):
                blocks[path] = known
            else:
                with contextlib.suppress(OSError):  # the caller notices that frames are missing
                    blocks[path] = _Block(version, await self._read_block(path))
        self._blocks = blocks
        self.refreshed_at = self._reading_since

    def _is_partly_purged(self, block: _Block) -> bool:
        shared = block.totals.keys() & self._starts.keys()
        return any(block.totals[key].first < self._starts[key] <= block.totals[key].last for key in shared)

    async def _read_block(self, path: Path) -> dict[str, Total]:
        totals = defaultdict[str, Total](Total)
        step_began_at = time.monotonic()
        content = await asyncio.to_thread(path.read_bytes)
        for step in batched(iter_messages(content), STEP_FRAMES, strict=False):
            for sequence, subject, size in step:
                prefix = subject.rpartition(b".")[0].decode(errors="replace")
                if sequence >= self._starts.get(prefix, 0):
                    total = totals[prefix]
                    total.frames += 1
                    total.size += size
                    total.first = total.first or sequence
                    total.last = sequence
            await asyncio.sleep(REST_FACTOR * (time.monotonic() - step_began_at))
            step_began_at = time.monotonic()
        return {sys.intern(prefix): total for prefix, total in totals.items()}


def _prefix_of(room: str) -> str:
    """Return the subject of a room's frames, without the sender."""
    return room_messages(room).rpartition(".")[0]


def _list_versions(directory: Path) -> dict[Path, tuple[int, int]]:
    versions = {}
    for path in directory.glob("*.blk"):
        with contextlib.suppress(OSError):  # deleted meanwhile
            status = path.stat()
            versions[path] = (status.st_mtime_ns, status.st_size)
    return versions
