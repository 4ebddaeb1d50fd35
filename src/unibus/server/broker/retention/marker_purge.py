"""Records a standalone node's purge by sender in a file, which is enough because no other daemon reads its stream.

`migrate-to-kv` refuses a directory that has the file.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

from pydantic import ValidationError

from unibus._errors import BrokerUnavailableError
from unibus._util.files import replace
from unibus.server.broker.retention.purge_points import FilePoints
from unibus.server.broker.retention.sender_purge import SenderPurger, UnfinishedPurge
from unibus.server.broker.stream import rooms_stream
from unibus.server.broker.system_connections import SystemConnections

PURGE_FILE = "unfinished-purge"
"""The file's name in the data directory."""


class _Marker(UnfinishedPurge, frozen=True):
    """The file's content. With `has_point`, the marker counts only while the purge's point does."""

    has_point: bool = False


class MarkerPurger(SenderPurger):
    """Purges by sender on a standalone node.

    Args:
        conns: The daemon's connections to nats-server.
        points: Keeps new readers from the purged frames.
        data_dir: The directory of `PURGE_FILE`.
        close_lagging: Closes the deliveries of a room that have not passed a sequence.
    """

    _points: FilePoints

    def __init__(
        self,
        conns: SystemConnections,
        points: FilePoints,
        data_dir: Path,
        close_lagging: Callable[[str, int], Awaitable[None]],
    ) -> None:
        super().__init__(conns, points)
        self._path = data_dir / PURGE_FILE
        self._close_lagging = close_lagging

    async def start(self) -> None:
        """Hide the frames of a purge that was interrupted. Call this before the first login."""
        try:
            purge = _Marker.model_validate_json(await asyncio.to_thread(self._path.read_bytes))
        except FileNotFoundError:
            return
        except (OSError, ValidationError) as error:
            raise BrokerUnavailableError(
                f"{self._path} cannot be read: remove it, and start no queue worker in the node's first ten minutes"
            ) from error
        state = await rooms_stream.fetch_state(self._conns)
        end = state.numbering.sequence(purge.end)
        has_lost_point = purge.has_point and self._points.get_end(purge.room) < end
        if end > state.last or has_lost_point:  # an operator has replaced the store
            await self._forget(purge)
        else:
            self.unfinished = purge
            await self._points.record(purge.room, end)

    async def finish(self) -> None:
        """Finish the unfinished purge, and purge again the frames that a crash has brought back."""
        await super().finish()
        for room in await self._points.list_returned():
            await self.purge(room, self._points.get_end(room))

    async def _record(self, purge: UnfinishedPurge, end: int) -> bool:
        if not await self._points.record(purge.room, end):
            return False
        marker = _Marker(room=purge.room, end=purge.end, has_point=True)
        try:
            await asyncio.to_thread(replace, self._path, marker.model_dump_json().encode())
        except OSError:  # the disk may be full
            return False
        return True

    async def _hide_frames(self, room: str, end: int) -> None:
        await self._close_lagging(room, end)

    async def _forget(self, _purge: UnfinishedPurge) -> None:
        with suppress(OSError):  # repeating a finished purge is harmless
            await asyncio.to_thread(self._path.unlink)
