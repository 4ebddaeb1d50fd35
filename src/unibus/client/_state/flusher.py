"""Throttles writes of the trust store: immediate when idle, at most one per second under load.

Each write syncs the disk. A killed process loses at most `FLUSH_INTERVAL` seconds of replay state.
"""

import asyncio
import logging

from unibus.client._state.trust_store import TrustStore
from unibus.errors import UnibusError

FLUSH_INTERVAL = 1.0  # seconds

log = logging.getLogger("unibus.client")


class StateFlusher:
    """Saves a trust store. Requires a running event loop."""

    def __init__(self, trust_store: TrustStore, interval: float = FLUSH_INTERVAL) -> None:
        self.trust_store = trust_store
        self._interval = interval
        self._loop = asyncio.get_running_loop()
        self._saved_at = self._loop.time() - interval
        self._timer: asyncio.TimerHandle | None = None

    def mark_dirty(self) -> None:
        """Save now, or schedule a save if the last one was recent.

        Raises:
            KeyStoreError: The state file cannot be written.
        """
        self.trust_store.mark_dirty()
        if self._timer is not None:
            return
        delay = self._saved_at + self._interval - self._loop.time()
        if delay > 0:
            self._timer = self._loop.call_later(delay, self._flush)
            return
        self.trust_store.save()
        self._saved_at = self._loop.time()

    def close(self) -> None:
        """Save any pending changes. Idempotent."""
        if self._timer is not None:
            self._timer.cancel()
            self._flush()

    def _flush(self) -> None:
        self._timer = None
        self._saved_at = self._loop.time()
        try:
            self.trust_store.save()
        except UnibusError as error:  # the state stays dirty, so a later `mark_dirty` raises this to its reader
            log.warning("cannot save the client state: %s", error.message)
