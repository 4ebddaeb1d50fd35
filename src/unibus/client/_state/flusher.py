"""Throttles writes of the trust store: immediate when idle, at most one per second under load.

Each write syncs the disk. A killed process loses at most `FLUSH_INTERVAL` seconds of replay state.
"""

import asyncio
import logging

from unibus.client._state.trust_store import TrustStore
from unibus.errors import UnibusError

PAUSE = 1.0  # seconds

log = logging.getLogger("unibus.client")


class StateFlusher:
    """Saves a trust store. Requires a running event loop."""

    def __init__(self, memory: TrustStore, pause: float = PAUSE) -> None:
        self.memory = memory
        self._pause = pause
        self._loop = asyncio.get_running_loop()
        self._written = self._loop.time() - pause
        self._later: asyncio.TimerHandle | None = None

    def shown(self) -> None:
        """Save now, or schedule a save if the last one was recent.

        Raises:
            KeyStoreError: The state file cannot be written.
        """
        self.memory.shown()
        if self._later is not None:
            return
        rest = self._written + self._pause - self._loop.time()
        if rest > 0:
            self._later = self._loop.call_later(rest, self._write)
            return
        self.memory.save()
        self._written = self._loop.time()

    def close(self) -> None:
        """Save any pending changes. Idempotent."""
        if self._later is not None:
            self._later.cancel()
            self._write()

    def _write(self) -> None:
        self._later = None
        self._written = self._loop.time()
        try:
            self.memory.save()
        except UnibusError as error:  # readers get the error with a later frame
            log.warning("cannot save the client state: %s", error.message)
