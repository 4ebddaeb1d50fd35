"""Paces a listener's TLS handshakes, so that a crowd of new connections cannot starve the established ones.

After a restart, a fleet connects at once. If every handshake began on arrival, each pass of the event loop would take
seconds. A login needs several passes, so all logins would time out, and the retries would sustain the overload.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable


class HandshakeQueue:
    """Starts one handshake in each pass of the event loop. The newest goes first, because its client still waits."""

    def __init__(self) -> None:
        self._waiting: OrderedDict[Callable[[], None], None] = OrderedDict()
        self._is_scheduled = False

    def add(self, start: Callable[[], None], *, low_priority: bool) -> None:
        """Call `start` when its turn comes. With `low_priority`, it waits for all others."""
        self._waiting[start] = None
        if low_priority:
            self._waiting.move_to_end(start, last=False)
        self._schedule()

    def discard(self, start: Callable[[], None]) -> None:
        """Forget a handshake whose connection has closed. Idempotent."""
        self._waiting.pop(start, None)

    def _schedule(self) -> None:
        if self._waiting and not self._is_scheduled:
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._start_next)

    def _start_next(self) -> None:
        self._is_scheduled = False
        if self._waiting:
            start, _ = self._waiting.popitem()
            self._schedule()
            start()
