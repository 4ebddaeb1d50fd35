"""A room's Jobs view. Its actions go through `Queue`, which decides who may do what, as for the commands."""

import time

from unibus._facade import QueueOverview, QueueSummary, submitted_to
from unibus.apps.ui.routes.table import Audience, Call, Params, RouteTable
from unibus.apps.ui.views.jobs import JobsView, job_view, queue_view, rank_queue
from unibus.errors import ConstraintError, ForbiddenError, LimitReachedError, NotFoundError
from unibus.queues import Job, Queue

MAX_LISTED = 20  # of the failed, the active and the unclaimed jobs each
routes = RouteTable()


class _Choice(Params):
    queue: str = ""  # a `QueueView.key`


class _JobChoice(_Choice):
    job: str | None = None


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
async def _list_jobs(call: Call, params: _Choice) -> JobsView:
    """Return the queues, and the jobs of the chosen one or else of the first."""
    overview = await call.feed.queues.read()
    summaries, omitted = overview.summarize()
    by_key = {summary.key: summary for summary in summaries}
    queues = sorted(map(queue_view, summaries), key=rank_queue)
    view = JobsView(
        queues=queues,
        chosen=None,
        jobs=[],
        may_manage=False,
        omitted=sorted(omitted),
        searched_since=overview.searched_since,
        as_of=time.time(),
    )
    if queues:
        chosen = by_key.get(params.queue) or by_key[queues[0].key]
        view.chosen = chosen.key
        view.may_manage = _may_manage(call, chosen)
        view.jobs = [
            job_view(job, may_retry=_may_retry(call, chosen, job), may_cancel=_may_cancel(call, job))
            for job in await overview.fetch_jobs(chosen, MAX_LISTED)
        ]
    return view


async def _open_queue(call: Call, key: str) -> tuple[QueueOverview, QueueSummary, Queue]:
    overview = await call.feed.queues.read()
    summaries, _ = overview.summarize()
    for summary in summaries:
        if summary.key == key:
            return overview, summary, call.room.queue(summary.queue, workers=summary.workers)
    raise NotFoundError("this queue is gone, or its workers have changed")


async def _find_listed(overview: QueueOverview, summary: QueueSummary, job_id: str | None) -> Job:
    for job in await overview.fetch_jobs(summary, MAX_LISTED):
        if job.id == job_id:
            return job
    raise NotFoundError("this job has ended, or was cancelled")


@routes.post("/api/rooms/{room}/jobs/retry", Audience.PAIRED)
async def _retry_jobs(call: Call, params: _JobChoice) -> None:
    """Retry one job, or else all failed jobs."""
    overview, summary, queue = await _open_queue(call, params.queue)
    if params.job is None:
        jobs = [job async for job in queue.jobs() if job.state == "failed"]
    else:
        jobs = [await _find_listed(overview, summary, params.job)]
    if left := len(jobs) - len(await queue.retry(*jobs)):
        raise LimitReachedError(f"{left:,} jobs were not retried: run `unibus queue retry` as a worker's user")


@routes.post("/api/rooms/{room}/jobs/cancel", Audience.PAIRED)
async def _cancel_job(call: Call, params: _JobChoice) -> None:
    overview, summary, queue = await _open_queue(call, params.queue)
    job = await _find_listed(overview, summary, params.job)
    if not _may_cancel(call, job):
        raise ForbiddenError("this job runs in every queue, or you may not delete it from this browser")
    await queue.cancel(job)


@routes.post("/api/rooms/{room}/jobs/dismiss", Audience.PAIRED)
async def _dismiss_failed_jobs(call: Call, params: _Choice) -> None:
    overview, summary, queue = await _open_queue(call, params.queue)
    summaries, _ = overview.summarize()
    # A purge names only the queue, so a forged row could make an owner dismiss the real row's failures unseen.
    if any(other.queue == summary.queue and other.key != summary.key and other.failed for other in summaries):
        raise ConstraintError(
            f"another row of {summary.queue} has failed jobs, which would be dismissed too: "
            "look at both rows, and then run `unibus queue purge --failed`"
        )
    await queue.purge(failed=True)
