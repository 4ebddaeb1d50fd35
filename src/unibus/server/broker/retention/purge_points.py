"""Remembers how far each room has been purged, so that no reader gets an expired frame again.

After a crash, nats-server can bring purged frames back: it keeps an emptied block that records a deletion in an earlier
block, and then recovers the whole block.

A purge point must count only in the history that wrote it: after a restore, an import, a rollback or a lost store, its
sequences belong to new frames, or to old frames that are wanted again. A floor is stored behind the frames that it
hides, so it cannot outlast them. A file can, so it is checked whenever nats-server starts:

- The stream must reach as far as it did when the file was written.
- The index must list the room. Every store has an index, so an older copy that is written over the store replaces the
  index, although it leaves the files of newer points in place.
"""

import asyncio
import re
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, suppress
from pathlib import Path
from typing import override

from unibus._errors import BrokerUnavailableError, describe_os_error
from unibus._util.files import PARTIAL_PREFIX, read_text, replace, sync
from unibus.model.subjects import STREAM, room_messages
from unibus.server.broker.stream import floors, rooms_stream
from unibus.server.broker.stream.frame_sizes import find_first_after
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.services.interfaces import StreamState

PURGE_TIMEOUT = 60.0
"""Seconds to wait for one purge request in a cluster, or from an external nats-server."""
PURGE_POINTS_DIR = "purge-points"
"""The directory's name in nats-server's store, with which it is copied, replaced or lost."""
_INDEX_FILE = "index.txt"
_POINT = re.compile(r"(?P<end>[0-9]{1,20})(?: (?P<last>[0-9]{1,20}))?")
"""The frame numbers of the last hidden frame, and of the stream's last frame at that time."""


class PurgePoints(ABC):
    """The purge points of one session. `purging` wraps each deletion, so that it does not count as a loss."""

    def __init__(self, conns: SystemConnections, purging: Callable[[], AbstractAsyncContextManager[None]]) -> None:
        self._conns = conns
        self._purging = purging

    @abstractmethod
    async def record(self, room: str, end: int) -> bool:
        """Hide the frames of `room` up to the sequence `end`. Return False if there is no space to store that."""

    async def purge_room(self, room: str, end: int) -> int:
        """Record and atomically purge `room` up to the sequence `end`. Return the number of deleted frames."""
        is_recorded = await self.record(room, end)
        deleted = await self.purge_subject(room_messages(room), end)
        if not is_recorded:  # the purge may have freed the space
            await self.record(room, end)
        return deleted

    async def purge_subject(self, subject: str, end: int) -> int:
        """Delete frames up to a recorded point, and return their number."""
        async with self._purging():
            return await self._conns.scan_js(PURGE_TIMEOUT).purge(STREAM, subject, before=end + 1)


class FloorPoints(PurgePoints):
    """Stores the points as floors in the stream, where other daemons can read them."""

    @override
    async def record(self, room: str, end: int) -> bool:
        if (await floors.fetch_floors(self._conns, room)).highest >= end:
            return True
        return await floors.store_floor(self._conns, room, end)

    @override
    async def purge_room(self, room: str, end: int) -> int:
        deleted = await super().purge_room(room, end)
        await self.delete_lower_floors(room)
        return deleted

    async def delete_lower_floors(self, room: str) -> None:
        """Delete all floors of `room` but the highest."""
        stored = await floors.fetch_floors(self._conns, room)
        for sequence in stored.sequences:
            if sequence < stored.highest:
                async with self._purging():
                    await self._conns.scan_js().purge(STREAM, floors.floor_subject(room, sequence))


class FilePoints(PurgePoints):
    """Stores a standalone node's points in a file for each room, so that a delivery needs no request to find them."""

    def __init__(
        self, conns: SystemConnections, purging: Callable[[], AbstractAsyncContextManager[None]], store_dir: Path
    ) -> None:
        super().__init__(conns, purging)
        self._directory = store_dir / PURGE_POINTS_DIR
        self._ends: dict[str, int] = {}
        self._indexed: set[str] | None = None  # None while the store has no index, and then every point counts
        self._write_lock = asyncio.Lock()
        self._unchecked: set[str] = set()  # the rooms whose frames may have returned when nats-server started

    async def load(self) -> None:
        """Read the points. Call this before the first login, and after a loss has been recorded in the numbering."""
        state = await rooms_stream.fetch_state(self._conns)
        try:
            self._ends = await asyncio.to_thread(self._read, state)
        except OSError as error:
            raise BrokerUnavailableError(
                f"cannot use {self._directory}: {describe_os_error(error)}; correct its permissions, or remove it"
            ) from error
        self._unchecked = set(self._ends)
        with suppress(OSError):  # the disk may be full; `record` tries again
            await asyncio.to_thread(self._write_index, set(self._ends))

    def get_end(self, room: str) -> int:
        """Return the last hidden sequence of `room`, or 0."""
        return self._ends.get(room, 0)

    @override
    async def record(self, room: str, end: int) -> bool:
        self._ends[room] = max(end, self.get_end(room))
        state = await rooms_stream.fetch_state(self._conns)
        point = f"{state.numbering.number(self._ends[room])} {state.numbering.number(state.last)}"
        try:
            async with self._write_lock:
                await asyncio.to_thread(self._write, room, point)
                await asyncio.to_thread(self._write_index, set(self._ends))
        except OSError:  # the disk may be full
            return False
        return True

    async def list_returned(self) -> list[str]:
        """Return the rooms that have frames up to their point. This reads a block for each unchecked room."""
        for room in sorted(self._unchecked):
            first = await find_first_after(self._conns, room, 0)
            if first is None or first.sequence > self._ends[room]:
                self._unchecked.discard(room)
        return sorted(self._unchecked)

    def _read(self, state: StreamState) -> dict[str, int]:
        paths = set(self._directory.iterdir()) if self._directory.is_dir() else set()
        index = self._directory / _INDEX_FILE
        self._indexed = set(read_text(index).split()) if index in paths else None
        ends = {}
        for path in paths - {index}:
            is_listed = self._indexed is None or path.name in self._indexed
            end = _parse_point(read_text(path), state)
            if end and is_listed and not path.name.startswith(PARTIAL_PREFIX):
                ends[path.name] = end
            else:  # the point belongs to a store that was lost or replaced
                path.unlink()
                sync(self._directory)
        return ends

    def _write_index(self, rooms: set[str]) -> None:
        if rooms != self._indexed:
            self._write(_INDEX_FILE, "".join(f"{room}\n" for room in sorted(rooms)))
            self._indexed = rooms

    def _write(self, name: str, text: str) -> None:
        if not self._directory.exists():
            self._directory.mkdir(mode=0o700)
            sync(self._directory.parent)
        replace(self._directory / name, text.encode())


def _parse_point(text: str, state: StreamState) -> int:
    """Return a point's last hidden sequence, or 0 if the point is damaged or was written to a longer stream."""
    point = _POINT.fullmatch(text)
    if point is None or state.numbering.sequence(int(point["last"] or point["end"])) > state.last:
        return 0
    return state.numbering.sequence(int(point["end"]))
