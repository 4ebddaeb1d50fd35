"""Finishes the erasure of deleted frames after a failure, a crash, a restore or a migration.

Each whole-frame deletion has a permanent index entry, because the index must be derivable from the logs. Every node
checks every entry once after it starts, which also tells it about the frames that other nodes have erased.
"""

import asyncio
from collections.abc import Callable

import structlog
from pydantic import ValidationError

from unibus._errors import BrokerUnavailableError, StorageUnavailableError
from unibus.model.bodies import RoomDelete
from unibus.server.services.interfaces import BrokerEffects
from unibus.server.store.interface import Store

log = structlog.stdlib.get_logger("unibus.maintenance")

INTERVAL, RETRY_INTERVAL = 60.0, 5.0  # seconds
_PAGE_SIZE = 500
_PREFIX = "erasure/"


def erasure_index_key(room: str, sequence: int) -> str:
    """Return the index key for a room's record that deletes a whole frame."""
    return f"{_PREFIX}{sequence}/{room}"


class ErasureSweeper:
    """Erases the frames in the index, while `check_ready` passes. It does not during a migration."""

    def __init__(self, store: Store, effects: BrokerEffects, check_ready: Callable[[], None]) -> None:
        self._store = store
        self._effects = effects
        self._check_ready = check_ready
        self._done: set[str] = set()

    async def run(self) -> None:
        """Sweep now and then periodically, until cancelled."""
        while True:
            finished = await self.sweep()
            await asyncio.sleep(INTERVAL if finished else RETRY_INTERVAL)

    async def sweep(self) -> bool:
        """Erase what this process has not yet seen erased, and return whether nothing is left."""
        after, finished = "", True
        try:
            self._check_ready()
            while page := await self._store.index_entries(_PREFIX, after, _PAGE_SIZE):
                for after, value in page:
                    if after in self._done:
                        continue
                    self._check_ready()
                    if await self._erase(after.rpartition("/")[2], value):
                        self._done.add(after)
                    else:
                        finished = False
        except (StorageUnavailableError, BrokerUnavailableError):  # `/readyz` says why
            return False
        return finished

    async def _erase(self, room: str, value: bytes) -> bool:
        try:
            deletion = RoomDelete.model_validate_json(value)
        except ValidationError:  # the record of a higher level, whose unknown members may limit what is erased
            log.warning("skipping a deletion that a newer unibus wrote: upgrade this node", room=room)
            return True
        return await self._effects.erase_frame(room, deletion)
