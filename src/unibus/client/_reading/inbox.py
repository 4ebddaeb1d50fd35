"""A bounded queue with an idle timeout, for the messages of a delivery.

One timer is reused, because a timeout per message would be too expensive. Flow control keeps an honest broker below the
size limit. Messages beyond it are dropped, and the reader detects the gap.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine
from typing import Any

from nats.aio.msg import Msg

from unibus.tasks import cancel_tasks

MESSAGE_OVERHEAD = 1024
"""Estimated memory per message in addition to its payload, in bytes."""
MAX_INBOX_BYTES = 256 * 2**20
"""Flow control allows 32 MiB in flight, and small frames take three times their size in memory."""

YIELD_INTERVAL = 0.01
"""Seconds between yields to the event loop, so that reading a long history does not starve other tasks."""


class Inbox:
    """Buffers one delivery's messages. Requires a running event loop.

    `partial_bytes` returns how much of an incomplete message has arrived. While that grows, the delivery is not idle.
    """

    def __init__(self, idle_timeout: float, max_bytes: int = MAX_INBOX_BYTES) -> None:
        self._idle_timeout = idle_timeout
        self._free_bytes = max_bytes
        self._loop = asyncio.get_running_loop()
        self._messages: deque[Msg | None] = deque()
        self._waiter: asyncio.Future[None] | None = None
        self._waiting_since = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._next_yield_at = 0.0
        self._put_count = 0
        self._last_activity = (0, 0)
        self.partial_bytes: Callable[[], int] = int

    def put(self, msg: Msg | None) -> None:
        """Queue a message, or drop it if the inbox is full. None marks the end."""
        if msg is not None:
            if len(msg.data) + MESSAGE_OVERHEAD > self._free_bytes:
                return
            self._free_bytes -= len(msg.data) + MESSAGE_OVERHEAD
        self._messages.append(msg)
        self._put_count += 1
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    async def get(self) -> Msg | None:
        """Return the next message.

        Raises:
            TimeoutError: No data arrived for `idle_timeout` seconds after this call.
        """
        if not self._messages:
            self._waiting_since = self._loop.time()
            self._poll_activity()
            self._waiter = self._loop.create_future()
            if self._timer is None:
                self._timer = self._loop.call_later(self._idle_timeout, self._check_idle)
            try:
                await self._waiter
            finally:
                self._waiter = None
            self._next_yield_at = self._loop.time() + YIELD_INTERVAL
        elif self._loop.time() >= self._next_yield_at:
            await asyncio.sleep(0)
            self._next_yield_at = self._loop.time() + YIELD_INTERVAL
        msg = self._messages.popleft()
        if msg is not None:
            self._free_bytes += len(msg.data) + MESSAGE_OVERHEAD
        return msg

    async def wait_while_active(self, request: Coroutine[Any, Any, bytes]) -> bytes:
        """Await `request` for as long as the delivery keeps receiving data.

        A delivery starts before its request is replied to, so on a slow link the reply can be queued behind megabytes.

        Raises:
            TimeoutError: Nothing arrived for `idle_timeout` seconds.
        """
        task = asyncio.ensure_future(request)
        self._poll_activity()
        try:
            while not (await asyncio.wait({task}, timeout=self._idle_timeout))[0]:
                if not self._poll_activity():
                    raise TimeoutError
            return await task
        finally:
            await cancel_tasks(task)

    def close(self) -> None:
        """Cancel the timer. Idempotent."""
        if self._timer is not None:
            self._timer.cancel()

    def _check_idle(self) -> None:
        self._timer = None
        if self._waiter is None or self._waiter.done():
            return
        remaining = self._waiting_since + self._idle_timeout - self._loop.time()
        if remaining > 0:
            self._timer = self._loop.call_later(remaining, self._check_idle)
        elif self._poll_activity():
            self._timer = self._loop.call_later(self._idle_timeout, self._check_idle)
        else:
            self._waiter.set_exception(TimeoutError())

    def _poll_activity(self) -> bool:
        """Return whether any data arrived since the previous call."""
        previous, self._last_activity = self._last_activity, (self._put_count, self.partial_bytes())
        return self._last_activity != previous
