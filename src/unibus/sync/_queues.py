"""Queues and jobs of the blocking API."""

import asyncio
import threading
from collections.abc import Callable, Generator, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, TypedDict, Unpack, cast

from unibus import queues
from unibus._util.iterators import fail_after_interrupt
from unibus._util.tasks import cancel_tasks
from unibus.client._bots.handlers import call_in_thread
from unibus.client.messages import Payload, StartPosition, copy_message
from unibus.sync._loop_thread import Executor
from unibus.sync._messages import Message, _message, _Run
from unibus.sync._replies import Request, to_blocking_request
from unibus.sync._wrapping import _attribute, _blocking, _converted, _iterate, _Wrapper

_STOP_POLL_INTERVAL = 0.05  # seconds


@dataclass(slots=True, eq=False)
class JobMessage(Message):
    """A `unibus.queues.JobMessage` whose methods block. Provisional."""

    _job: queues.JobMessage = field(kw_only=True, repr=False)

    def __reduce__(self) -> tuple[object, ...]:
        return to_blocking_job, (self._job, None)

    @property
    def attempt(self) -> int:
        """The attempt's number, from 1."""
        return self._job.attempt

    @property
    def job_id(self) -> str:
        """The id that `Queue.enqueue` returned for this job."""
        return self._job.job_id

    def progress(self, value: object) -> None:
        """Report how far the job is; see `unibus.queues.JobMessage.progress`."""
        return self._call(lambda _: self._job.progress(value))


@dataclass(frozen=True, slots=True)
class Job(queues.Job):
    """A `unibus.queues.Job` whose `message` and `reply` are messages of the blocking API. Provisional."""

    message: Message
    reply: Message | None = None


class WorkOptions(TypedDict, total=False):
    """The options that `Queue.work` passes on to `unibus.queues.Queue.work`."""

    ordered: bool
    attempts: int | None
    backoff: float
    lease: float
    handler_timeout: float | None
    since: StartPosition | None
    allow: Sequence[str] | None
    max_age: float | None
    include_replies: bool
    include_removed: bool
    on_ready: Callable[[], object]


def to_blocking_job(job: queues.JobMessage, run: _Run | None) -> JobMessage:
    """Copy a job's message. The copy's methods pass their coroutines to `run`. Internal."""
    return copy_message(job, JobMessage, _run=run, _job=job)


def _job(source: _Wrapper[Any], job: queues.Job) -> Job:
    reply = None if job.reply is None else _message(source, job.reply)
    return Job(_message(source, job.message), job.state, job.attempts, job.worker, job.error, reply, job.progress)


class Queue(_Wrapper[queues.Queue]):
    """A `unibus.queues.Queue` whose methods block. Provisional."""

    name: str = _attribute()

    submit = _converted(queues.Queue.submit, lambda queue, reply: None if reply is None else _message(queue, reply))
    enqueue = _blocking(queues.Queue.enqueue)
    job = _converted(queues.Queue.job, _job)
    cancel = _blocking(queues.Queue.cancel)
    purge = _blocking(queues.Queue.purge)
    set_workers = _blocking(queues.Queue.set_workers)

    def work(
        self,
        handler: Callable[[JobMessage], Payload | None],
        *,
        concurrency: int = 1,
        stop: threading.Event | None = None,
        **options: Unpack[WorkOptions],
    ) -> None:
        """Run jobs until Ctrl-C or `stop`.

        Args:
            handler: Called in a thread with each job's message, and returns the reply or None. A thread cannot be
                cancelled, so after a timeout, `cancel` or a lost lease the handler runs to its end, and its result is
                dropped. Until then its thread is busy. A worker without a free thread leaves jobs to the others.
            concurrency: The number of threads.
            stop: Once this event is set, take no more jobs, and return when the running jobs have ended.
            **options: See `unibus.queues.Queue.work`.
        """

        async def work(threads: Executor) -> None:
            async def call(job: queues.JobMessage) -> Payload | None:
                return await call_in_thread(threads, partial(handler, to_blocking_job(job, self._thread.run)))

            stopping = asyncio.Event()
            task = asyncio.create_task(self._aio.work(call, concurrency=concurrency, stop=stopping, **options))
            try:
                while stop is not None and not stop.is_set() and not task.done():
                    await asyncio.wait([task], timeout=_STOP_POLL_INTERVAL)
                if stop is not None:
                    stopping.set()
                await task
            finally:
                await cancel_tasks(task)

        with Executor(max(1, concurrency), "unibus job") as threads:
            self._thread.run(work(threads))

    @fail_after_interrupt
    def requests(self, *, timeout: float | None = None) -> Generator[Request]:
        """Receive requests. Each request goes to only one of the processes that call this method."""
        for request in _iterate(self._thread, self._aio.requests(), timeout):
            yield to_blocking_request(self, request)

    @fail_after_interrupt
    def jobs(self, *, timeout: float | None = None) -> Generator[Job]:
        """List the jobs that are not done, in the room's order."""
        for job in _iterate(self._thread, self._aio.jobs(), timeout):
            yield _job(self, job)

    def retry(self, *jobs: Job | str) -> list[Job]:
        """Give failed jobs a new set of attempts, and return those that were retried."""
        return cast("list[Job]", self._thread.run(self._aio.retry(*jobs)))
