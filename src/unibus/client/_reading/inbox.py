"""A bounded queue with an idle timeout, for the messages of a delivery.

One timer is reused, because a timeout per message would be too expensive. Flow control keeps an honest broker below the
size limit. Messages beyond it are dropped, and the reader detects the gap.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine
from typing import Any

from nats.aio.msg import Msg

from unibus.tasks import end_tasks

EACH = 1024
"""Estimated memory per message in addition to its payload, in bytes."""
MOST = 256 * 2**20
"""Flow control allows 32 MiB in flight, and small frames take three times their size in memory."""

TURN = 0.01
"""Seconds between yields to the event loop, so that reading a long history does not starve other tasks."""


class Inbox:
    """Buffers one delivery's messages. Requires a running event loop.

    `partial_bytes` returns how much of an incomplete message has arrived. While that grows, the delivery is not idle.
    """

    def __init__(self, silence: float, most: int = MOST) -> None:
        self._silence = silence
        self._room = most
        self._loop = asyncio.get_running_loop()
        self._arrived: deque[Msg | None] = deque()
        self._waiting: asyncio.Future[None] | None = None
        self._since = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._turn = 0.0
        self._put = 0
        self._seen = (0, 0)
        self.half: Callable[[], int] = int

    def put(self, msg: Msg | None) -> None:
        """Queue a message, or drop it if the inbox is full. None marks the end."""
        if msg is not None:
            if len(msg.data) + EACH > self._room:
                return
            self._room -= len(msg.data) + EACH
        self._arrived.append(msg)
        self._put += 1
        if self._waiting is not None and not self._waiting.done():
            self._waiting.set_result(None)

    async def get(self) -> Msg | None:
        """Return the next message.

        Raises:
            TimeoutError: No data arrived for `idle_timeout` seconds after this call.
        """
        if not self._arrived:
            self._since = self._loop.time()
            self._more()
            self._waiting = self._loop.create_future()
            if self._timer is None:
                self._timer = self._loop.call_later(self._silence, self._look)
            try:
                await self._waiting
            finally:
                self._waiting = None
            self._turn = self._loop.time() + TURN
        elif self._loop.time() >= self._turn:
            await asyncio.sleep(0)
            self._turn = self._loop.time() + TURN
        msg = self._arrived.popleft()
        if msg is not None:
            self._room += len(msg.data) + EACH
        return msg

    async def unless_silent(self, asking: Coroutine[Any, Any, bytes]) -> bytes:
        """Await `request` for as long as the delivery keeps receiving data.

        A delivery starts before its request is replied to, so on a slow link the reply can be queued behind megabytes.

        Raises:
            TimeoutError: Nothing arrived for `idle_timeout` seconds.
        """
        asked = asyncio.ensure_future(asking)
        self._more()
        try:
            while not (await asyncio.wait({asked}, timeout=self._silence))[0]:
                if not self._more():
                    raise TimeoutError
            return await asked
        finally:
            await end_tasks(asked)

    def close(self) -> None:
        """Cancel the timer. Idempotent."""
        if self._timer is not None:
            self._timer.cancel()

    def _look(self) -> None:
        self._timer = None
        if self._waiting is None or self._waiting.done():
            return
        left = self._since + self._silence - self._loop.time()
        if left > 0:
            self._timer = self._loop.call_later(left, self._look)
        elif self._more():
            self._timer = self._loop.call_later(self._silence, self._look)
        else:
            self._waiting.set_exception(TimeoutError())

    def _more(self) -> bool:
        """Return whether any data arrived since the previous call."""
        before, self._seen = self._seen, (self._put, self.half())
        return self._seen != before
