"""A room's Jobs view: its queues, and the unfinished jobs of one of them."""

from unibus.apps._rendering.summary import one_line
from unibus.apps.ui.views import View
from unibus.client._attention.alerts import stored_at
from unibus.client._queues.job import format_progress, label_state
from unibus.client._queues.overview import DEFAULT_LATE, QueueSummary
from unibus.model.characters import excerpt
from unibus.queues import Job

MAX_TEXT_CHARS = 200


class QueueView(View):
    """One row. `key` identifies it, and `age` is that of its oldest waiting or running job, in seconds.

    `expired` counts the jobs whose lease has expired, and `delayed` those that are not due yet.
    The row with the `name` "*" has the plain messages that wait for the room's first worker.
    """

    key: str
    name: str
    workers: list[str]
    abandoned: bool
    waiting: int
    running: int
    expired: int
    failed: int
    delayed: int
    age: float | None
    late: bool


class JobView(View):
    """An unfinished job. All texts are shortened, with invisible characters spelled out.

    `state` is a `Job.state`, "delayed" before `due_at`, or "expired" after a lease's end.
    `position` and `message` locate the job in the chat.
    """

    id: str
    position: str
    message: str
    state: str
    text: str
    error: str
    progress: str
    worker: str
    attempts: int
    handle: str
    stored_at: float
    due_at: float | None
    retried_at: float | None = None
    may_retry: bool = False
    may_cancel: bool = False


class JobsView(View):
    """The queues, with the troubled ones first.

    Attributes:
        chosen: The key of the queue that `jobs` belong to.
        first: How many of that queue's jobs precede this page.
        through: What a request to dismiss that queue's failed jobs must name, so that later failures stay.
        may_manage: Whether the user may retry and dismiss all failed jobs of that queue.
        omitted: The members who have more queues than are shown.
        searched_since: If the room has older messages than were searched, the time of the oldest one searched.
    """

    queues: list[QueueView]
    chosen: str | None = None
    jobs: list[JobView]
    first: int = 0
    page_size: int
    through: tuple[int, int] | None = None
    may_manage: bool = False
    omitted: list[str]
    searched_since: float | None
    as_of: float


def queue_view(summary: QueueSummary, now: float) -> QueueView:
    """Describe a queue at the Unix time `now`."""
    age = None if summary.oldest_at is None else max(0.0, now - summary.oldest_at)
    counts = summary.counts
    return QueueView(
        key=summary.key,
        name=summary.queue,
        workers=list(summary.workers),
        abandoned=summary.is_abandoned,
        waiting=counts["waiting"] - len(summary.expired),
        running=counts["running"],
        expired=len(summary.expired),
        failed=counts["failed"],
        delayed=len(summary.delayed),
        age=age,
        late=age is not None and age > DEFAULT_LATE,
    )


def rank_queue(queue: QueueView) -> tuple[bool, ...]:
    """Return a key that sorts troubled queues first. It ignores the numbers, so that rows rarely move."""
    return not queue.late, not queue.failed, not queue.expired, bool(queue.workers), queue.age is None


def job_view(job: Job) -> JobView:
    """Describe a job, without what only its queue or its viewer determines."""
    message = job.message
    text = message.text or (message.attachment.name if message.attachment else "")
    return JobView(
        id=job.id,
        position=str(message.position),
        message=message.id,
        state=label_state(job),
        text=_shorten(text),
        error=_shorten(job.error or ""),
        progress=_shorten(format_progress(job)),
        worker=_shorten(job.worker or ""),
        attempts=job.attempts,
        handle=message.handle,
        stored_at=stored_at(message).timestamp(),
        due_at=None if job.due_at is None else job.due_at.timestamp(),
    )


def _shorten(text: str) -> str:
    return one_line(excerpt(text, MAX_TEXT_CHARS))
