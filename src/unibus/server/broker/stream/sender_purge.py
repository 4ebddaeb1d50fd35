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
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from pathlib import Path

from pydantic import BaseModel, ValidationError

from unibus._errors import BrokerUnavailableError
from unibus._util.files import replace
from unibus.model.subjects import STREAM
from unibus.server.broker.stream import rooms_stream
from unibus.server.broker.stream.frame_sizes import find_first_after
from unibus.server.broker.system_connections import SystemConnections

PURGE_FILE = "unfinished-purge"
"""The file's name in the data directory."""
PURGE_TIMEOUT = 60.0
"""Seconds to wait for one purge request."""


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
    """

    def __init__(
        self,
        conns: SystemConnections,
        data_dir: Path,
        purging: Callable[[], AbstractAsyncContextManager[None]],
        hide_frames: Callable[[str, int], Awaitable[None]],
    ) -> None:
        self._conns = conns
        self._path = data_dir / PURGE_FILE
        self._purging = purging
        self._hide_frames = hide_frames
        self._lock = asyncio.Lock()
        self.unfinished: UnfinishedPurge | None = None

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
        await self._hide(self.unfinished)

    async def purge(self, room: str, end: int) -> bool:
        """Purge `room` up to the sequence `end`. Return False, and delete nothing, if the file cannot be written."""
        async with self.paused():
            numbering = (await rooms_stream.fetch_state(self._conns)).numbering
            purge = UnfinishedPurge(room=room, end=numbering.number(end))
            try:
                await asyncio.to_thread(replace, self._path, purge.model_dump_json().encode())
            except OSError:
                return False
            self.unfinished = purge
            await self._finish()
            return True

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

    async def _finish(self) -> None:
        if (purge := self.unfinished) is None:
            return
        end = await self._hide(purge)
        js = self._conns.js.with_timeout(PURGE_TIMEOUT)
        # Asking for the first frame each time skips the senders who have nothing to delete.
        while (first := await find_first_after(self._conns, purge.room, 0)) and first.sequence <= end:
            async with self._purging():
                if not await js.purge(STREAM, first.subject, before=end + 1):
                    raise BrokerUnavailableError("nats-server did not delete an expired frame: try again")
        with suppress(OSError):  # repeating a finished purge is harmless
            await asyncio.to_thread(self._path.unlink)
        self.unfinished = None

    async def _hide(self, purge: UnfinishedPurge) -> int:
        """Hide the frames of `purge`, and return its last sequence."""
        end = (await rooms_stream.fetch_state(self._conns)).numbering.sequence(purge.end)
        await self._hide_frames(purge.room, end)
        return end
