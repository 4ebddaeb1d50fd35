"""Purges a room's oldest frames one sender at a time, which reads only the part of the store that is deleted.

A purge of a whole room is atomic, but nats-server reads all of the room's blocks for it, and stores nothing meanwhile.
A purge of one sender's subject stops at that sender's next frame. Between two senders, however, a job can exist without
its result, so nobody may read the frames of an unfinished purge:

1. The purge is recorded in a file, so that the next two rules also hold after a crash.
2. No delivery includes those frames.
3. A snapshot is made only after the purge has finished, and `migrate-to-kv` refuses a directory that has the file.

Only a standalone node can keep these rules, because no other daemon reads its stream.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from pathlib import Path

from pydantic import BaseModel, ValidationError

from unibus._errors import BrokerUnavailableError
from unibus._util.files import replace
from unibus.model.subjects import STREAM, room_messages
from unibus.server.broker.stream import rooms_stream
from unibus.server.broker.stream.frame_sizes import find_first_after
from unibus.server.broker.system_connections import SystemConnections

PURGE_FILE = "unfinished-purge"
"""The file's name in the data directory."""
SLOW_REQUEST_SECONDS = 0.5
MAX_SLOW_SECONDS = 30.0
"""Whenever slow requests have taken this long together, the purge counts the lagging readers."""
MAX_LAGGING_READERS = 10
"""With more lagging readers than this, a slow purge deletes the remaining senders' frames at once.

nats-server counts every consumer's backlog after each request, so a member's many deliveries can slow each request.
With few lagging readers, the machine itself is slow, and reading the whole room would only stall the senders.
"""


class UnfinishedPurge(BaseModel, frozen=True):
    """A purge of `room` up to the frame number `end`. Unlike a sequence, a number is not reused after data loss."""

    room: str
    end: int


class SenderPurger:
    """Runs one purge at a time. Every method can raise `BrokerUnavailableError`.

    Args:
        conns: The daemon's connections to nats-server.
        data_dir: The directory of `PURGE_FILE`.
        purging: Wraps each deletion, so that it does not count as a loss.
        hide_frames: Keeps all readers from a room's frames up to a sequence.
        count_lagging: Returns the number of consumers that have a backlog.
    """

    def __init__(
        self,
        conns: SystemConnections,
        data_dir: Path,
        purging: Callable[[], AbstractAsyncContextManager[None]],
        hide_frames: Callable[[str, int], Awaitable[None]],
        count_lagging: Callable[[], Awaitable[int]],
    ) -> None:
        self._conns = conns
        self._path = data_dir / PURGE_FILE
        self._purging = purging
        self._hide_frames = hide_frames
        self._count_lagging = count_lagging
        self._lock = asyncio.Lock()
        self.unfinished: UnfinishedPurge | None = None

    @property
    def is_busy(self) -> bool:
        """Whether a purge or a snapshot is running. Either will finish any unfinished purge."""
        return self._lock.locked()

    async def start(self) -> None:
        """Hide the frames of a purge that was interrupted. Call this before the first login."""
        try:
            self.unfinished = UnfinishedPurge.model_validate_json(await asyncio.to_thread(self._path.read_bytes))
        except FileNotFoundError:
            return
        except (OSError, ValidationError) as error:
            raise BrokerUnavailableError(
                f"{self._path} cannot be read: remove it, and start no queue worker in the node's first ten minutes"
            ) from error
        state = await rooms_stream.fetch_state(self._conns)
        if self.unfinished.end > state.numbering.end(state.last):  # an operator has replaced the store
            await self._forget()
        else:
            await self._hide(self.unfinished)

    async def purge(self, room: str, end: int, is_wanted: Callable[[], bool] = lambda: True) -> int:
        """Purge `room` up to the sequence `end`, if that `is_wanted` once snapshots and other purges have ended.

        Returns:
            The number of frames that were deleted.
        """
        async with self.paused():
            numbering = (await rooms_stream.fetch_state(self._conns)).numbering
            if not is_wanted():
                return 0
            purge = UnfinishedPurge(room=room, end=numbering.number(end))
            try:
                await asyncio.to_thread(replace, self._path, purge.model_dump_json().encode())
            except OSError:  # the disk may be full, and an atomic purge needs no file
                return await self._request_purge(room_messages(room), end)
            self.unfinished = purge
            return await self._finish()

    async def finish(self) -> None:
        """Finish the unfinished purge, if there is one."""
        if self.unfinished is not None:
            async with self._lock:
                await self._finish()

    @asynccontextmanager
    async def paused(self) -> AsyncIterator[None]:
        """Finish any unfinished purge, and let no other task start a purge during the block."""
        async with self._lock:
            await self._finish()
            yield

    async def _finish(self) -> int:
        if (purge := self.unfinished) is None:
            return 0
        end = await self._hide(purge)
        deleted, is_complete = await self._purge_senders(purge.room, end)
        if not is_complete:
            deleted += await self._request_purge(room_messages(purge.room), end)
        await self._forget()
        return deleted

    async def _forget(self) -> None:
        with suppress(OSError):  # repeating a finished purge is harmless
            await asyncio.to_thread(self._path.unlink)
        self.unfinished = None

    async def _purge_senders(self, room: str, end: int) -> tuple[int, bool]:
        """Purge each sender who has a frame up to the sequence `end`.

        Returns:
            The number of deleted frames, and whether none is left. The purge ends early if a request deletes nothing,
            or if lagging readers make the requests too slow.
        """
        deleted = 0
        slow_seconds = 0.0
        while (first := await find_first_after(self._conns, room, 0)) and first.sequence <= end:
            if slow_seconds > MAX_SLOW_SECONDS:
                if await self._count_lagging() > MAX_LAGGING_READERS:
                    return deleted, False
                slow_seconds = 0.0
            started_at = time.monotonic()
            count = await self._request_purge(first.subject, end)
            if not count:
                return deleted, False
            deleted += count
            if (seconds := time.monotonic() - started_at) > SLOW_REQUEST_SECONDS:
                slow_seconds += seconds
        return deleted, True

    async def _request_purge(self, subject: str, end: int) -> int:
        async with self._purging():
            return await self._conns.scan_js().purge(STREAM, subject, before=end + 1)

    async def _hide(self, purge: UnfinishedPurge) -> int:
        """Hide the frames of `purge`, and return its last sequence."""
        end = (await rooms_stream.fetch_state(self._conns)).numbering.sequence(purge.end)
        await self._hide_frames(purge.room, end)
        return end
