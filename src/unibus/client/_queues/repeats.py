"""Tells a worker which jobs have lost a race for their idempotency key; see `key_index`."""

import asyncio
from contextlib import aclosing
from datetime import UTC, datetime

from unibus.client._queues.log import QueueLog
from unibus.client._queues.state import QueueState
from unibus.client._sending.key_index import KEY_LIFETIME, KeyedJob, KeyIndex
from unibus.client.messages import Message, due_of

_LOOKAHEAD = 2000  # frames, so that a backlog does not need a read for each job


class RepeatFinder:
    """Knows the keys that were stored since `state` was loaded, and reads earlier ones when a job needs them."""

    def __init__(self, queue: QueueLog, state: QueueState) -> None:
        self._queue = queue
        self._state = state
        self._live = KeyIndex(queue.name, state.through[0])
        self._earlier = KeyIndex(queue.name)
        self._earlier_frames = range(0)  # of the jobs that `_earlier` was read for
        self._reading = asyncio.Lock()

    def follow(self, message: Message) -> None:
        """Note the message that the state has just applied."""
        self._live.add(message)

    async def is_repeat(self, message: Message) -> bool:
        if (key := message.idempotency_key) is None:
            return False
        job = KeyedJob.of(message)
        frame = job.receipt.sequence
        if job.searched is None or job.searched >= frame - 1:
            return False
        if job.searched >= self._live.after:
            return self._live.find_original(key, job, self._is_void) is not None
        async with self._reading:
            if job.searched < self._earlier.after or frame not in self._earlier_frames:
                # Delayed jobs fall due in any order, so the next one is probably far away.
                last = frame if due_of(message) else min(frame + _LOOKAHEAD, self._state.through[0])
                await self._read_earlier(job, job.searched, last)
            return self._earlier.find_original(key, job, self._is_void) is not None

    async def _read_earlier(self, job: KeyedJob, searched: int, last: int) -> None:
        frame = job.receipt.sequence
        index = KeyIndex(self._queue.name, searched)
        first = searched + 1
        if frame - first > _LOOKAHEAD:  # older keys have expired, however long the sender had been idle
            lifetime_start = await self._queue.locate(datetime.fromtimestamp(job.stored_at - KEY_LIFETIME, UTC))
            first = max(first, lifetime_start.position.sequence)
        async with aclosing(self._queue.read_range(first, last)) as messages:
            async for message in messages:
                if index.is_full and message.position.sequence > frame:
                    last = message.position.sequence - 1
                    break
                index.add(message)
        self._earlier = index
        self._earlier_frames = range(frame, last + 1)

    def _is_void(self, job: KeyedJob) -> bool:
        deletions = self._queue.session.log.state.deletions
        return deletions.hides(job.user, job.receipt.id) or self._queue.any_revoked([job.device.nkey])
