"""Throttles writes of the trust store: immediate when idle, at most one per second under load.

Each write replaces the whole file and syncs the disk, so a large file is written less often. A killed process loses at
most `MAX_FLUSH_INTERVAL` seconds of replay state.
"""

import asyncio
import logging
from math import inf

from unibus._util.tasks import cancel_tasks
from unibus.client._state.trust_store import TrustStore
from unibus.errors import UnibusError

FLUSH_INTERVAL = 1.0  # seconds
MAX_FLUSH_INTERVAL = 10.0  # seconds
MAX_BYTES_PER_SECOND = 100_000

log = logging.getLogger("unibus.client")


class StateFlusher:
    """Saves a trust store. Requires a running event loop."""

    def __init__(self, trust_store: TrustStore, interval: float = FLUSH_INTERVAL) -> None:
        self.trust_store = trust_store
        self._interval = interval
        self._loop = asyncio.get_running_loop()
        self._due_at = -inf
        self._task: asyncio.Task[None] | None = None

    async def save_if_due(self) -> None:
        """Save now, or in the background if the last save was recent.

        Raises:
            KeyStoreError: The state file cannot be written.
        """
        if self._loop.time() < self._due_at:
            self.mark_dirty()
        else:
            self.trust_store.mark_dirty()
            await self._save()

    def mark_dirty(self) -> None:
        """Save in the background."""
        self.trust_store.mark_dirty()
        if self._task is None:
            self._task = self._loop.create_task(self._save_when_due(), name="save state")

    async def close(self) -> None:
        """Save any pending changes. Idempotent."""
        await cancel_tasks(self._task)
        await self._save_or_log()

    async def _save_when_due(self) -> None:
        await asyncio.sleep(max(0, self._due_at - self._loop.time()))
        self._task = None
        await self._save_or_log()

    async def _save_or_log(self) -> None:
        try:
            await self._save()
        except UnibusError as error:
            log.warning("cannot save the client state: %s", error.message)

    async def _save(self) -> None:
        interval_for_size = min(self.trust_store.file_size / MAX_BYTES_PER_SECOND, MAX_FLUSH_INTERVAL)
        self._due_at = self._loop.time() + max(self._interval, interval_for_size)
        try:
            await self.trust_store.save()
        except UnibusError:
            self._due_at = -inf  # so that the next `save_if_due` raises the error to its reader
            raise
