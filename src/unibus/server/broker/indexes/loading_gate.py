"""Makes the work that would read unloaded history wait while the indexes are being loaded.

nats-server would otherwise load all those blocks at once, and nobody could send meanwhile.
"""

import time

from unibus._errors import BrokerUnavailableError
from unibus.server.broker.indexes.keeper import IndexKeeper
from unibus.server.broker.stream.frame_sizes import find_first_after
from unibus.server.broker.system_connections import SystemConnections

MAX_UNGATED_BYTES = 2 << 30
"""In a store up to this size, one stall is shorter than the wait, so no reader is refused."""
MAX_RETENTION_DELAY = 3600.0
"""Seconds of loading after which retention runs anyway."""


class LoadingGate:
    """`keeper` is None for an external nats-server.

    Only a standalone node `refuses_readers`. In a cluster, any replica may serve a reader.
    """

    def __init__(self, conns: SystemConnections, keeper: IndexKeeper | None, *, refuses_readers: bool) -> None:
        self._conns = conns
        self._keeper = keeper
        self._refuses_readers = refuses_readers
        self._first_frames: dict[str, int] = {}  # by room, during the loading

    @property
    def delays_retention(self) -> bool:
        """Whether retention should wait, unless the store is running out of space."""
        keeper = self._keeper
        if keeper is None or keeper.loading_since is None or keeper.problem:
            return False
        return time.monotonic() - keeper.loading_since < MAX_RETENTION_DELAY

    async def admit(self, room: str, after: int) -> int:
        """Return a sequence after which to read `room`: `after`, or 0 if that is cheaper and gives the same frames.

        Raises:
            BrokerUnavailableError: The reader must try again later. Readers of every release do that by themselves.
        """
        keeper = self._keeper
        if keeper is None or not (self._refuses_readers and keeper.is_loading):
            self._first_frames.clear()
            return after
        if keeper.total_bytes <= MAX_UNGATED_BYTES or keeper.is_loaded_after(after):
            return after
        # From the start of the stream, nats-server goes straight to the room's first frame.
        first = await self._find_first_frame(room)
        if first is None or (first > after and keeper.is_loaded_after(first)):
            return 0
        keeper.hurry()
        percent = 100 - 100 * keeper.unloaded_bytes // keeper.total_bytes
        raise BrokerUnavailableError(f"the node is loading its message history ({percent}% done): try again later")

    async def _find_first_frame(self, room: str) -> int | None:
        """Each lookup reads a block, so remember the answer. Retention can only move a room's first frame later."""
        if room not in self._first_frames:
            first = await find_first_after(self._conns, room, 0)
            if first is None:
                return None
            self._first_frames[room] = first.sequence
        return self._first_frames[room]
