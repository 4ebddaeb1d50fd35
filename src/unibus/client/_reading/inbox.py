"""A bounded queue with an idle timeout, for the messages of a delivery.

Flow control keeps an honest nats-server below the size limit. Messages beyond the limit are dropped, and the reader
detects the gap.
"""

import asyncio
import math
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

from nats.aio.msg import Msg

from unibus._util.tasks import cancel_tasks, wait_first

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


async def _report_no_delay() -> bool:
    return False


class Inbox:
    """Buffers one delivery's messages. Requires a running event loop.

    Args:
        idle_timeout: Seconds of silence that end a wait.
        max_bytes: The size of the buffer.
        busy_timeout: Seconds after which a wait ends although the node keeps sending busy notices.

    Attributes:
        idle_timeout: Can be raised once the node has granted a slow heartbeat.
        is_node_busy: Whether the last message was a busy notice.
    """

    def __init__(self, idle_timeout: float, max_bytes: int = MAX_INBOX_BYTES, busy_timeout: float = math.inf) -> None:
        self.is_node_busy = False
        self.idle_timeout = idle_timeout
        self._busy_timeout = busy_timeout
        self._notice_at = -math.inf
        self._free_bytes = max_bytes
        self._loop = asyncio.get_running_loop()
        self._messages: deque[Msg | None] = deque()
        self._arrived = asyncio.Event()
        self._next_yield_at = 0.0
        self._put_count = 0
        self._probe: Callable[[], Awaitable[bool]] = _report_no_delay

    @property
    def has_frame(self) -> bool:
        """Whether the next message has arrived, and is a frame. No other message has a payload."""
        return bool(self._messages and self._messages[0] and self._messages[0].data)

    def confirm_timeouts(self, probe: Callable[[], Awaitable[bool]]) -> None:
        """Await `probe` before each timeout, because on a slow link a message can be queued behind megabytes.

        `probe` waits until all data that is under way has arrived, and returns whether that took long.
        """
        self._probe = probe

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
            TimeoutError: No message arrived for `idle_timeout` seconds after this call, and none is under way.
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
            TimeoutError: Nothing arrived for `idle_timeout` seconds and nothing is under way, or the reply seems lost.
            NodeBusyError: Only busy notices arrived for `busy_timeout` seconds.
        """
        task = asyncio.ensure_future(request)
        active_seconds = 0.0
        active_at = self._loop.time()
        try:
            while not task.done():
                started_at = self._loop.time()
                activity = (self._put_count, count_answered())
                await asyncio.wait({task}, timeout=self._remaining_silence(active_at))
                is_active = task.done() or activity != (self._put_count, count_answered())
                if not is_active and self._was_asked_to_wait(started_at, active_at):
                    continue
                active_seconds += self.idle_timeout
                is_overdue = active_seconds >= REPLY_TIMEOUT
                if is_overdue or not is_active:
                    # A slow upload delays the request itself, so the node needs more time after a delayed probe.
                    was_delayed = await self._probe_until(task)
                    if not task.done() and (is_overdue or not was_delayed):
                        raise TimeoutError
                active_at = self._loop.time()
            return await task
        finally:
            await cancel_tasks(task)

    async def _wait_for_message(self) -> None:
        self._arrived.clear()
        active_at = self._loop.time()
        while not self._messages:
            started_at = self._loop.time()
            try:
                async with asyncio.timeout(self._remaining_silence(active_at)):
                    await self._arrived.wait()
            except TimeoutError:
                if self._was_asked_to_wait(started_at, active_at):
                    continue
                await wait_first(self._arrived.wait(), self._probe())
                if not (self._messages or self._was_asked_to_wait(started_at, active_at)):
                    raise

    def _remaining_silence(self, active_at: float) -> float:
        """Return the seconds until the idle timeout, which runs from `active_at` or from a later busy notice."""
        return max(active_at, self._notice_at) + self.idle_timeout - self._loop.time()

    def _was_asked_to_wait(self, since: float, active_at: float) -> bool:
        """Return whether a busy notice arrived after `since`. No data has arrived since `active_at` (loop times)."""
        if self._notice_at < since:
            return False
        if self._loop.time() - active_at >= self._busy_timeout:
            raise NodeBusyError
        return True

    async def _probe_until(self, reply: asyncio.Future[bytes]) -> bool:
        """Return the probe's result, or True if `reply` comes first."""
        probe = asyncio.ensure_future(self._probe())
        either: list[asyncio.Future[Any]] = [probe, reply]
        try:
            await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
            return reply.done() or probe.result()
        finally:
            await cancel_tasks(probe)
