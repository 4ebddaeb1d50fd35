"""A room's Jobs view. Its actions go through `Queue`, which decides who may do what, as for the commands."""

import time
from itertools import islice

from pydantic import Field

from unibus.apps.ui.routes.table import Audience, Call, Params, PositionText, RouteTable
from unibus.apps.ui.views.jobs import JobsView, JobView, job_view, queue_view, rank_queue
from unibus.client._queues.overview import QueueOverview, QueueSummary
from unibus.client.messages import submitted_to
from unibus.errors import ConstraintError, ForbiddenError, LimitReachedError, NotFoundError
from unibus.queues import Job, Queue

PAGE_SIZE = 50  # jobs
routes = RouteTable()


class _Choice(Params):
    queue: str = ""  # a `QueueView.key`


class _Page(_Choice):
    first: int = Field(0, ge=0)


class _JobChoice(_Choice):
    job: str | None = None
    position: PositionText | None = None


class _Dismissal(_Choice):
    through: tuple[int, int]


def _may_manage(call: Call, summary: QueueSummary) -> bool:
    return call.room.writable and (call.room.role == "owner" or call.client.user.handle in summary.workers)


def _may_retry(call: Call, summary: QueueSummary, job: Job) -> bool:
    is_senders_retry = call.room.writable and job.message.sender_id == call.client.user_id and job.attempts > 0
    return job.state == "failed" and (is_senders_retry or _may_manage(call, summary))


def _may_cancel(call: Call, job: Job) -> bool:
    """Cancelling deletes the message, which for an ordinary message would cancel it in every queue."""
    if submitted_to(job.message) is None or not call.room.writable:
        return False
    may_delete_others = call.room.role == "owner" and (call.is_administrator or call.session.hosted)
    return may_delete_others or job.message.sender_id == call.client.user_id


@routes.get("/api/rooms/{room}/jobs", Audience.PAIRED)
async def _list_jobs(call: Call, params: _Page) -> JobsView:
    """Return the queues, and a page of the jobs of the chosen one or else of the first."""
    overview = await call.feed.queues.read()
    summaries, omitted = overview.summarize()
    if messages := overview.summarize_messages():
        summaries.insert(0, messages)
    now = time.time()
    by_key = {summary.key: summary for summary in summaries}
    queues = sorted((queue_view(summary, now) for summary in summaries), key=rank_queue)
    view = JobsView(
        queues=queues,
        jobs=[],
        page_size=PAGE_SIZE,
        omitted=sorted(omitted),
        searched_since=overview.searched_since,
        as_of=now,
    )
    if not queues:
        return view

    chosen = by_key.get(params.queue) or by_key[queues[0].key]
    last_page = max(0, sum(chosen.counts.values()) + len(chosen.delayed) - 1) // PAGE_SIZE
    view.chosen = chosen.key
    view.first = min(params.first, last_page * PAGE_SIZE)
    view.through = chosen.through
    view.may_manage = _may_manage(call, chosen)
    places = islice(chosen.iter_places(), view.first, view.first + PAGE_SIZE)
    view.jobs = [_describe_job(call, chosen, job) for job in await overview.fetch_jobs(chosen, places)]
    return view


def _describe_job(call: Call, summary: QueueSummary, job: Job) -> JobView:
    view = job_view(job)
    if job.message.id in summary.expired:
        view.state = "expired"
    view.retried_at = summary.retried_at.get(job.message.id)
    view.may_retry = _may_retry(call, summary, job)
    view.may_cancel = _may_cancel(call, job)
    return view


async def _open_queue(call: Call, key: str) -> tuple[QueueOverview, QueueSummary, Queue]:
    overview = await call.feed.queues.read()
    summaries, _ = overview.summarize()
    for summary in summaries:
        if summary.key == key:
            return overview, summary, call.room.queue(summary.queue, workers=summary.workers)
    raise NotFoundError("this queue is gone, or its workers have changed")


async def _find_job(overview: QueueOverview, summary: QueueSummary, choice: _JobChoice) -> Job:
    places = [place for place in summary.iter_places() if place == choice.position]
    for job in await overview.fetch_jobs(summary, places):
        if job.id == choice.job:
            return job
    raise NotFoundError("this job has ended, or was cancelled")


@routes.post("/api/rooms/{room}/jobs/retry", Audience.PAIRED)
async def _retry_jobs(call: Call, params: _JobChoice) -> None:
    """Retry one job, or else all failed jobs."""
    overview, summary, queue = await _open_queue(call, params.queue)
    if params.job is None:
        jobs = [job async for job in queue.jobs() if job.state == "failed"]
    else:
        jobs = [await _find_job(overview, summary, params)]
    if left := len(jobs) - len(await queue.retry(*jobs)):
        raise LimitReachedError(f"{left:,} jobs were not retried: only a worker's user can, 1,000 at a time")


@routes.post("/api/rooms/{room}/jobs/cancel", Audience.PAIRED)
async def _cancel_job(call: Call, params: _JobChoice) -> None:
    overview, summary, queue = await _open_queue(call, params.queue)
    job = await _find_job(overview, summary, params)
    if not _may_cancel(call, job):
        raise ForbiddenError("this job runs in every queue, or you may not delete it from this browser")
    await queue.cancel(job)


@routes.post("/api/rooms/{room}/jobs/dismiss", Audience.PAIRED)
async def _dismiss_failed_jobs(call: Call, params: _Dismissal) -> None:
    overview, summary, _ = await _open_queue(call, params.queue)
    summaries, _ = overview.summarize()
    # A purge names only the queue, so a forged row could make an owner dismiss the real row's failures unseen.
    if any(other.queue == summary.queue and other.key != summary.key and other.failed for other in summaries):
        options = " --worker ".join([f"--queue {summary.queue}", *summary.workers])
        raise ConstraintError(
            f"another row of {summary.queue} has failed jobs, which would be dismissed too: "
            f"look at both rows, and then run `unibus queue purge {call.room.id} {options} --failed`"
        )
    await overview.purge_failed(summary, params.through)
