"""A bounded queue with an idle timeout, for the messages of a delivery.

Flow control keeps an honest nats-server below the size limit. Messages beyond the limit are dropped, and the reader
detects the gap.
"""

import asyncio
import math
from collections import deque
from collections.abc import Callable, Coroutine
from typing import Any

from nats.aio.msg import Msg

from unibus._util.tasks import cancel_tasks

MESSAGE_OVERHEAD = 1024
"""Estimated memory per message in addition to its payload, in bytes."""
MAX_INBOX_BYTES = 256 * 2**20
"""Flow control allows 32 MiB in flight, and small frames take three times their size in memory."""

YIELD_INTERVAL = 0.01
"""Seconds between yields to the event loop, so that reading a long history does not starve other tasks."""
REPLY_TIMEOUT = 60.0
"""Seconds to wait for the reply to a delivery request while frames are arriving."""


class NodeBusyError(Exception):
    """The node is still reading its store, and the reader cannot wait any longer."""


class Inbox:
    """Buffers one delivery's messages. Requires a running event loop.

    Args:
        idle_timeout: Seconds of silence that end a wait.
        max_bytes: The size of the buffer.
        busy_timeout: Seconds after which a wait ends although the node keeps sending busy notices.

    Attributes:
        is_node_busy: Whether the last message was a busy notice.
    """

    def __init__(self, idle_timeout: float, max_bytes: int = MAX_INBOX_BYTES, busy_timeout: float = math.inf) -> None:
        self.is_node_busy = False
        self._idle_timeout = idle_timeout
        self._busy_timeout = busy_timeout
        self._notice_at = -math.inf
        self._free_bytes = max_bytes
        self._loop = asyncio.get_running_loop()
        self._messages: deque[Msg | None] = deque()
        self._arrived = asyncio.Event()
        self._next_yield_at = 0.0
        self._put_count = 0
        self._last_activity = (0, 0)
        self._get_partial_bytes: Callable[[], int] | None = None

    def watch_transfer(self, get_partial_bytes: Callable[[], int]) -> None:
        """Postpone the idle timeout while `get_partial_bytes` shows that a large message is still arriving."""
        self._get_partial_bytes = get_partial_bytes

    def put(self, msg: Msg | None) -> None:
        """Queue a message, or drop it if the inbox is full. None marks the end. An empty message is a busy notice."""
        if msg is not None:
            self.is_node_busy = not (msg.reply or msg.headers or msg.data)
            if self.is_node_busy:
                self._notice_at = self._loop.time()
                return
            if len(msg.data) + MESSAGE_OVERHEAD > self._free_bytes:
                return
            self._free_bytes -= len(msg.data) + MESSAGE_OVERHEAD
        self._messages.append(msg)
        self._put_count += 1
        self._arrived.set()

    async def get(self) -> Msg | None:
        """Return the next message.

        Raises:
            TimeoutError: No data arrived for `idle_timeout` seconds after this call.
            NodeBusyError: Only busy notices arrived for `busy_timeout` seconds.
        """
        if not self._messages:
            await self._wait_for_message()
            self._next_yield_at = self._loop.time() + YIELD_INTERVAL
        elif self._loop.time() >= self._next_yield_at:
            await asyncio.sleep(0)
            self._next_yield_at = self._loop.time() + YIELD_INTERVAL
        msg = self._messages.popleft()
        if msg is not None:
            self._free_bytes += len(msg.data) + MESSAGE_OVERHEAD
        return msg

    async def wait_while_active(
        self, request: Coroutine[Any, Any, bytes], count_answered: Callable[[], int] = lambda: 0
    ) -> bytes:
        """Await `request` for as long as the delivery keeps receiving data, or earlier requests get their replies.

        A delivery starts before its request is replied to, so on a slow link the reply can be queued behind megabytes.
        A node also handles a user's requests one by one. While `count_answered` grows, the node is working through its
        queue, and a retry would only make the queue longer. While busy notices arrive, a retry would discard the work
        that the node has done.

        Raises:
            TimeoutError: Nothing arrived for `idle_timeout` seconds, or the reply seems lost.
            NodeBusyError: Only busy notices arrived for `busy_timeout` seconds.
        """
        task = asyncio.ensure_future(request)
        self._poll_activity()
        answered = 0
        active_seconds = 0.0
        active_at = self._loop.time()
        try:
            while not (await asyncio.wait({task}, timeout=self._idle_timeout))[0]:
                if self._poll_activity() or count_answered() != answered:
                    active_at = self._loop.time()
                    active_seconds += self._idle_timeout
                    if active_seconds >= REPLY_TIMEOUT:
                        raise TimeoutError
                else:
                    self._require_busy_notice(active_at)
                answered = count_answered()
            return await task
        finally:
            await cancel_tasks(task)

    async def _wait_for_message(self) -> None:
        self._arrived.clear()
        self._poll_activity()
        active_at = self._loop.time()
        while not self._messages:
            try:
                async with asyncio.timeout(self._idle_timeout):
                    await self._arrived.wait()
            except TimeoutError:
                if self._poll_activity():
                    active_at = self._loop.time()
                else:
                    self._require_busy_notice(active_at)

    def _require_busy_notice(self, active_at: float) -> None:
        """End a wait that has seen no data since the loop time `active_at`, unless the node has asked us to wait."""
        now = self._loop.time()
        if now - self._notice_at > self._idle_timeout:
            raise TimeoutError
        if now - active_at >= self._busy_timeout:
            raise NodeBusyError

    def _poll_activity(self) -> bool:
        """Return whether any data arrived since the previous call."""
        partial_bytes = 0 if self._get_partial_bytes is None else self._get_partial_bytes()
        previous = self._last_activity
        self._last_activity = (self._put_count, partial_bytes)
        return self._last_activity != previous
