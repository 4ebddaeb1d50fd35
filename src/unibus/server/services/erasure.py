"""Finishes the erasure of deleted frames after a failure, a crash, a restore or a migration.

Each whole-frame deletion has a permanent index entry, because the index must be derivable from the logs. Every node
checks every entry once, which also tells it about the frames that other nodes have erased. It remembers that in a file,
which is safe to lose, and forgets it when the stream may have regained a frame.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from hashlib import sha256
from pathlib import Path

import structlog
from pydantic import BaseModel, ValidationError

from unibus._errors import BrokerUnavailableError, StorageUnavailableError
from unibus._util.files import replace
from unibus.model.bodies import RoomDelete
from unibus.server.services.interfaces import BrokerEffects, StreamState
from unibus.server.store.interface import Store

log = structlog.stdlib.get_logger("unibus.maintenance")

INTERVAL = 60.0  # seconds between sweeps
RETRY_INTERVAL = 5.0  # seconds until a failed sweep is retried
ERASURES_FILE = "erasures"
"""The file's name in the data directory."""
_PAGE_SIZE = 500
_PREFIX = "erasure/"


def erasure_index_key(room: str, sequence: int) -> str:
    """Return the index key for a room's record that deletes a whole frame."""
    return f"{_PREFIX}{sequence}/{room}"


class _Progress(BaseModel):
    """The digests of the checked entries, and the stream's discontinuities and count of removed frames after that."""

    discontinuities: list[list[int]]
    removed: int
    done: set[str]


class ErasureSweeper:
    """Erases the frames in the index, while `check_ready` passes. It does not during a migration."""

    def __init__(
        self,
        store: Store,
        effects: BrokerEffects,
        fetch_state: Callable[[], Awaitable[StreamState]],
        check_ready: Callable[[], None],
        path: Path,
    ) -> None:
        self._store = store
        self._effects = effects
        self._fetch_state = fetch_state
        self._check_ready = check_ready
        self._path = path
        self._lock = asyncio.Lock()
        self._unreadable: set[str] = set()
        self._progress = _Progress(discontinuities=[], removed=0, done=set())
        with suppress(OSError, ValidationError):
            self._progress = _Progress.model_validate_json(path.read_bytes())

    async def run(self) -> None:
        """Sweep now and then periodically, until cancelled."""
        while True:
            finished = await self.sweep()
            await asyncio.sleep(INTERVAL if finished else RETRY_INTERVAL)

    async def sweep(self) -> bool:
        """Erase what this node has not yet seen erased, and return whether nothing is left."""
        try:
            async with self._lock:
                self._check_ready()
                return await self._sweep()
        except (StorageUnavailableError, BrokerUnavailableError):  # `/readyz` says why
            return False

    async def _sweep(self) -> bool:
        state = await self._check_stream()
        after = ""
        finished = True
        progress = self._progress
        known = len(self._progress.done)
        while page := await self._store.index_entries(_PREFIX, after, _PAGE_SIZE):
            for after, value in page:
                room = after.rpartition("/")[2]
                digest = sha256(after.encode() + value).hexdigest()[:32]
                if digest in progress.done or digest in self._unreadable:
                    continue
                try:
                    deletion = RoomDelete.model_validate_json(value)
                except ValidationError:  # the record of a higher level, whose unknown members may limit what is erased
                    log.warning("skipping a deletion that a newer unibus wrote: upgrade this node", room=room)
                    self._unreadable.add(digest)
                    continue
                self._check_ready()
                if deletion.number > state.numbering.end(state.last):
                    continue  # the frame may still arrive
                if await self._effects.erase_frame(room, deletion):
                    progress.done.add(digest)
                else:
                    finished = False
        if len(progress.done) > known:
            await self._check_stream()
            with suppress(OSError):  # then the next start checks them again
                await asyncio.to_thread(replace, self._path, progress.model_dump_json().encode())
        return finished

    async def _check_stream(self) -> StreamState:
        """Start again if the stream was restored or went back in time. Otherwise its count of removals only grows."""
        state = await self._fetch_state()
        progress = self._progress
        discontinuities = state.numbering.to_json()
        removed = state.last - state.messages
        if discontinuities != progress.discontinuities or removed < progress.removed:
            progress.done.clear()
            with suppress(OSError):
                self._path.unlink()
        progress.discontinuities = discontinuities
        progress.removed = removed
        return state
