"""Answers frequent lookups of a queue's jobs from memory.

A lookup gets a job's state from a reader that follows the queue, but reads the job and its result from the room. A user
can start only a few reads a second. A polling reader therefore keeps what it has followed and fetched. Its caches end
with it, as after a restore or the revocation of a worker's device.
"""

import time
from bisect import bisect_right
from collections import deque
from collections.abc import AsyncGenerator, Callable, Iterable
from contextlib import aclosing, suppress
from contextvars import ContextVar
from itertools import islice, takewhile
from operator import attrgetter
from typing import Any, cast, override

from cachetools import LRUCache

from unibus.client._queues.backlog import estimate_size
from unibus.client._queues.events import LAST_PLACE, Place
from unibus.client._queues.job import Job, parse_job_id
from unibus.client._queues.log import QueueLog
from unibus.client._queues.queue import Queue
from unibus.client._queues.results import ResultReader
from unibus.client._queues.state import QueueState
from unibus.client._state.frame_order import is_past_age_limit
from unibus.client.messages import Message, Receipt, queue_of
from unibus.errors import BusRestoredError

MAX_FOLLOWED_BYTES = 8 * 2**20
MAX_FETCHED_BYTES = 32 * 2**20  # for the fetched frames, and again for the jobs that are done

_before_read: ContextVar[Callable[[], None]] = ContextVar("before_read", default=lambda: None)


async def poll_job(queue: Queue, job_id: str, before_read: Callable[[], None]) -> Job:
    """Return a job like `Queue.job`. `before_read` is called before each read of the room, and can raise an error."""
    receipt = parse_job_id(job_id)
    log = queue._log  # noqa: SLF001 - a method would be public API
    with suppress(BusRestoredError):  # a restore ends the reader, and the next one loads the restored state
        return await _poll(log, receipt, before_read)
    return await _poll(log, receipt, before_read)


async def _poll(log: QueueLog, job: Receipt, before_read: Callable[[], None]) -> Job:
    readers = (reader for reader in log.session.result_readers.values() if isinstance(reader, _PollingReader))
    reader = next((reader for reader in readers if reader.serves(log)), None)
    if reader is None:
        before_read()
        reader = _PollingReader(log)  # its task serves other callers too, and so must not inherit `before_read`
    with _before_read.set(before_read):
        return await reader.look_up(job)


class _CachingLog:
    """Wraps a `QueueLog`, and answers the reads of a lookup from memory while the client is connected."""

    def __init__(self, log: QueueLog) -> None:
        self._log = log
        self._followed: deque[Message] = deque()  # all that were followed after `_followed_after`
        self._followed_after: Place = LAST_PLACE
        self._followed_bytes = 0
        self._fetched: LRUCache[int, list[Message]] = LRUCache(MAX_FETCHED_BYTES, _estimate_total_size)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._log, name)

    @property
    def _is_connected(self) -> bool:
        return self._log.context.connections.acquire_nowait(None) is not None

    def is_readable(self, message: Message) -> bool:
        """Return whether a reader would still return the message. A queue's events never expire."""
        retention = self._log.session.log.state.retention
        has_expired = is_past_age_limit(int(message.sent_at.timestamp() * 1000), retention, time.time())
        return bool(queue_of(message)) or not (message.deleted or has_expired)

    async def follow(self, state: QueueState) -> AsyncGenerator[list[Message]]:
        self._followed_after = state.through
        async with aclosing(self._log.follow(state)) as frames:
            async for frame in frames:
                messages = list(frame)
                self._keep(messages)
                yield messages

    def _keep(self, messages: list[Message]) -> None:
        self._followed += messages
        self._followed_bytes += _estimate_total_size(messages)
        while self._followed_bytes > MAX_FOLLOWED_BYTES:
            oldest = self._followed.popleft()
            self._followed_bytes -= estimate_size(oldest)
            self._followed_after = oldest.position

    def _iterate_followed(self, after: Place) -> Iterable[Message]:
        """Return the followed messages after a place, or nothing unless they are complete."""
        if after < self._followed_after or not self._is_connected:
            return ()
        return islice(self._followed, bisect_right(self._followed, after, key=attrgetter("position")), None)

    async def fetch_frame(self, sequence: int) -> dict[str, Message]:
        followed = self._iterate_followed((sequence, -1))
        messages = list(takewhile(lambda message: message.position.sequence == sequence, followed))
        if not messages and self._is_connected:
            messages = self._fetched.get(sequence, [])
        if not messages:
            _before_read.get()()
            messages = list((await self._log.fetch_frame(sequence)).values())
        if messages:
            self._fetched[sequence] = messages
        return {message.id: message for message in messages if self.is_readable(message)}

    async def read_after(self, place: Place) -> AsyncGenerator[Message]:
        if followed := list(self._iterate_followed(place)):
            for message in filter(self.is_readable, followed):
                yield message
            return
        _before_read.get()()
        async with aclosing(self._log.read_after(place)) as messages:
            async for message in messages:
                yield message

    async def locate(self, *arguments: Any) -> Any:
        _before_read.get()()
        return await self._log.locate(*arguments)

    async def load(self, **options: Any) -> QueueState | None:
        _before_read.get()()
        return await self._log.load(**options)


class _PollingReader(ResultReader):
    """Also remembers the jobs that are done, because the search for a result can be long."""

    def __init__(self, log: QueueLog) -> None:
        self._cache = _CachingLog(log)
        self._done: LRUCache[tuple[int, str], Job] = LRUCache(
            MAX_FETCHED_BYTES, lambda job: _estimate_total_size(_list_messages(job))
        )
        super().__init__(cast("QueueLog", self._cache))

    @override
    async def look_up(self, job: Receipt) -> Job:
        key = (job.sequence, job.id)
        with self._in_use():
            result = self._done.get(key)
            if result is None or not self._is_unchanged(result):
                result = await super().look_up(job)
        if result.state == "done":
            self._done[key] = result
        return result

    def _is_unchanged(self, job: Job) -> bool:
        is_revoked = job.reply is not None and job.reply.device_revoked
        return not is_revoked and all(map(self._cache.is_readable, _list_messages(job)))


def _list_messages(job: Job) -> list[Message]:
    return [job.message] if job.reply is None else [job.message, job.reply]


def _estimate_total_size(messages: list[Message]) -> int:
    return sum(map(estimate_size, messages))
