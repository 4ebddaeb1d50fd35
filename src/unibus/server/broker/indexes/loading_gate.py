"""Makes the work that would read unloaded history wait while the indexes are being loaded.

nats-server would otherwise load all those blocks at once, and nobody could send meanwhile.

nats-server remembers each subject's first and last block, so it normally finds a room's first or last frame by reading
one block. An erasure leaves those two block numbers unchanged, so nats-server must then search from the erased frame
to the nearest remaining frame.
"""

import time
from collections.abc import Sequence
from itertools import takewhile

from unibus._errors import BrokerUnavailableError
from unibus.server.broker.indexes.keeper import IndexKeeper
from unibus.server.broker.stream.frame_sizes import find_first_after
from unibus.server.broker.system_connections import SystemConnections
from unibus.server.services.interfaces import AccessPolicy

MAX_UNGATED_BYTES = 2 << 30
"""In a store up to this size, one stall is shorter than the wait, so no reader is refused."""
MAX_RETENTION_DELAY = 3600.0
"""Seconds of loading after which retention runs anyway."""


class LoadingGate:
    """`keeper` is None for an external nats-server.

    Only a standalone node `refuses_readers`. In a cluster, any replica may serve a reader.
    """

    def __init__(
        self, conns: SystemConnections, policy: AccessPolicy, keeper: IndexKeeper | None, *, refuses_readers: bool
    ) -> None:
        self._conns = conns
        self._policy = policy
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
        keeper = self._get_loading_keeper()
        if keeper is None:
            self._first_frames.clear()
            return after
        if keeper.is_loaded_after(after):
            return after
        if not await self._policy.list_erased_senders(room):
            # From the start of the stream, nats-server goes straight to the room's first frame.
            first = await self._find_first_frame(room)
            if first is None or (first > after and keeper.is_loaded_after(first)):
                return 0
        raise _refuse(keeper)

    async def admit_last(self, room: str, sender: str = "*") -> None:
        """Check that the last frame of `sender` in `room` can be looked up without loading much.

        Raises:
            BrokerUnavailableError: The reader must try again later.
        """
        if (keeper := self._get_loading_keeper()) and not await self.can_find_last(room, sender):
            raise _refuse(keeper)

    async def admit_senders(self, room: str, senders: Sequence[str]) -> Sequence[str]:
        """Return the leading `senders` whose last frames can be looked up without loading much.

        A client that asks about its own user lists that user first, and must not wait because of another sender.

        Raises:
            BrokerUnavailableError: The first sender's lookup must wait.
        """
        if not senders or self._get_loading_keeper() is None:
            return senders
        first, *others = senders
        await self.admit_last(room, first)
        erased = await self._policy.list_erased_senders(room)
        return [first, *takewhile(lambda sender: sender not in erased, others)]

    async def can_find_last(self, room: str, sender: str = "*") -> bool:
        """Return False if looking up the last frame of `sender` in `room` might search through unloaded blocks."""
        keeper = self._get_loading_keeper()
        if keeper is None:
            return True
        erased = await self._policy.list_erased_senders(room)
        if not (erased if sender == "*" else sender in erased):
            return True
        start = keeper.find_loaded_start()
        return start is not None and await find_first_after(self._conns, room, start - 1, sender) is not None

    def _get_loading_keeper(self) -> IndexKeeper | None:
        """Return the keeper if readers have to wait for it."""
        keeper = self._keeper
        if keeper and self._refuses_readers and keeper.is_loading and keeper.total_bytes > MAX_UNGATED_BYTES:
            return keeper
        return None

    async def _find_first_frame(self, room: str) -> int | None:
        """Each lookup reads a block, so remember the answer. Retention can only move a room's first frame later."""
        if room not in self._first_frames:
            first = await find_first_after(self._conns, room, 0)
            if first is None:
                return None
            self._first_frames[room] = first.sequence
        return self._first_frames[room]


def _refuse(keeper: IndexKeeper) -> BrokerUnavailableError:
    """Speed up the loading, and return the error for the reader who waits for it."""
    keeper.hurry()
    percent = 100 - 100 * keeper.unloaded_bytes // keeper.total_bytes
    return BrokerUnavailableError(f"the node is loading its message history ({percent}% done): try again later")
