"""A bounded pool of short background tasks that logs their exceptions and cancels them on close."""

import asyncio
from collections.abc import Coroutine

from structlog.typing import FilteringBoundLogger

from unibus.tasks import end_tasks


class Workers:
    """Runs jobs that are logged as `name`. Callers enforce `limit` by checking `full` before `run`."""

    def __init__(self, name: str, most: int, log: FilteringBoundLogger) -> None:
        self._name = name
        self._most = most
        self._log = log
        self._running: set[asyncio.Task[None]] = set()

    @property
    def full(self) -> bool:
        """Whether the limit is reached."""
        return len(self._running) >= self._most

    def run(self, job: Coroutine[object, object, None]) -> None:
        """Start `job`, without waiting for it."""
        task = asyncio.create_task(job, name=self._name)
        self._running.add(task)
        task.add_done_callback(self._done)

    async def close(self) -> None:
        """Cancel the running jobs and wait for them."""
        await end_tasks(*self._running)

    def _done(self, task: asyncio.Task[None]) -> None:
        self._running.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self._log.error("broker job failed", job=self._name, exc_info=error)
