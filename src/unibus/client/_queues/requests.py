"""Chooses one of the workers that received a request: the first whose claim is stored."""

import asyncio
from collections import OrderedDict
from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress
from datetime import UTC, datetime, timedelta

from unibus._util.tasks import cancel_tasks, wait_first, wait_shielded
from unibus.client._queues.events import RequestClaim
from unibus.client._queues.log import QueueLog, log
from unibus.client._queues.worker import new_worker_id
from unibus.client._signals.requests import Request, request_key
from unibus.client._signals.rules import MAX_SIGNAL_AGE
from unibus.errors import BusRestoredError, UnavailableError

CLAIM_TIMEOUT = 10.0  # seconds
MAX_CLAIMS = 4096  # far more than the requests that a busy worker keeps


async def claim_requests(queue: QueueLog, requests: AsyncGenerator[Request]) -> AsyncGenerator[Request]:
    """Yield the `requests` that this worker wins. A request is claimed only when the caller is ready to receive it."""
    claims = _RequestClaims(queue)
    follower = asyncio.create_task(claims.follow(), name=f"request claims {queue.name}")
    try:
        async with aclosing(requests):
            async for request in requests:
                key = request_key(request)
                with suppress(TimeoutError):
                    async with asyncio.timeout(CLAIM_TIMEOUT):
                        await wait_first(claims.claim(key), wait_shielded(follower))
                if key not in claims.winners:
                    log.warning("dropped a request from %s: its claim was not stored in time", request.handle)
                elif claims.winners[key] == claims.worker:
                    yield request
    finally:
        await cancel_tasks(follower)


class _RequestClaims:
    def __init__(self, queue: QueueLog) -> None:
        self.worker = new_worker_id()
        self.winners = OrderedDict[str, str]()
        self._queue = queue
        self._changed = asyncio.Event()

    async def follow(self) -> None:
        # Another worker may claim a request before this reader has begun.
        since = datetime.now(UTC) - timedelta(seconds=2 * MAX_SIGNAL_AGE)
        async with aclosing(self._queue.read(since, follow=True)) as frames:
            async for _, messages in frames:
                for event in map(self._queue.event_in, messages):
                    if isinstance(event, RequestClaim):
                        self.winners.setdefault(event.request, event.worker)
                        self._changed.set()
                while len(self.winners) > MAX_CLAIMS:
                    self.winners.popitem(last=False)

    async def claim(self, key: str) -> None:
        """Return once the request has a winner, or the bus has failed to store the claim."""
        try:
            if key not in self.winners:
                await self._queue.send(RequestClaim(worker=self.worker, request=key))
        except UnavailableError, BusRestoredError:
            return
        while key not in self.winners:
            self._changed.clear()
            await self._changed.wait()
