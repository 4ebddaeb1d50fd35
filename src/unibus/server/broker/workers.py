"""A bounded pool of short background tasks that logs their exceptions and cancels them on close."""

import asyncio
from collections.abc import Coroutine

from structlog.typing import FilteringBoundLogger

from unibus._util.tasks import cancel_tasks


class WorkerPool:
    """Runs jobs that are logged as `name`. Callers enforce `limit` by checking `full` before `run`."""

    def __init__(self, name: str, limit: int, log: FilteringBoundLogger) -> None:
        self._name = name
        self._limit = limit
        self._log = log
        self._tasks: set[asyncio.Task[None]] = set()

    @property
    def full(self) -> bool:
        """Whether the limit is reached."""
        return len(self._tasks) >= self._limit

    def run(self, job: Coroutine[object, object, None]) -> None:
        """Start `job`, without waiting for it."""
        task = asyncio.create_task(job, name=self._name)
        self._tasks.add(task)
        task.add_done_callback(self._on_done)

    async def close(self) -> None:
        """Cancel the running jobs and wait for them."""
        await cancel_tasks(*self._tasks)

    def _on_done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self._log.error("broker job failed", job=self._name, exc_info=error)
