"""A room's Jobs view: its queues, and the unfinished jobs of one of them."""

from unibus._facade import DEFAULT_LATE, QueueSummary, stored_at
from unibus.apps._rendering.summary import one_line
from unibus.apps.ui.views import View
from unibus.model.characters import excerpt
from unibus.queues import Job

MAX_TEXT_CHARS = 200


class QueueView(View):
    """One row. `key` identifies it, and `age` is that of its oldest waiting or running job, in seconds."""

    key: str
    name: str
    workers: list[str]
    abandoned: bool
    waiting: int
    running: int
    failed: int
    age: float | None
    late: bool


class JobView(View):
    """An unfinished job. All texts are shortened, with invisible characters spelled out."""

    id: str
    state: str
    text: str
    error: str
    worker: str
    attempts: int
    handle: str
    stored_at: float
    may_retry: bool
    may_cancel: bool


class JobsView(View):
    """The queues, with the troubled ones first.

    Attributes:
        chosen: The key of the queue that `jobs` belong to.
        may_manage: Whether the user may retry and dismiss all failed jobs of that queue.
        omitted: The members who have more queues than are shown.
        searched_since: If the room has older messages than were searched, the time of the oldest one searched.
    """

    queues: list[QueueView]
    chosen: str | None
    jobs: list[JobView]
    may_manage: bool
    omitted: list[str]
    searched_since: float | None
    as_of: float


def queue_view(summary: QueueSummary) -> QueueView:
    """Describe a queue."""
    age = summary.age
    return QueueView(
        key=summary.key,
        name=summary.queue,
        workers=list(summary.workers),
        abandoned=summary.is_abandoned,
        age=age,
        late=age is not None and age > DEFAULT_LATE,
        **summary.counts,
    )


def rank_queue(queue: QueueView) -> tuple[bool, ...]:
    """Return a key that sorts troubled queues first. It ignores the numbers, so that rows rarely move."""
    return not queue.late, not queue.failed, bool(queue.workers), queue.age is None


def job_view(job: Job, *, may_retry: bool, may_cancel: bool) -> JobView:
    """Describe a job."""
    message = job.message
    text = message.text or (message.attachment.name if message.attachment else "")
    return JobView(
        id=job.id,
        state=job.state,
        text=_shorten(text),
        error=_shorten(job.error or ""),
        worker=_shorten(job.worker or ""),
        attempts=job.attempts,
        handle=message.handle,
        stored_at=stored_at(message).timestamp(),
        may_retry=may_retry,
        may_cancel=may_cancel,
    )


def _shorten(text: str) -> str:
    return one_line(excerpt(text, MAX_TEXT_CHARS))
