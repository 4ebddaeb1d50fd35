"""Finds what a room's new limits would delete, so that a person can be asked first."""

from datetime import UTC, datetime, timedelta
from itertools import batched
from math import inf

from unibus.client._attention.alerts import stored_at
from unibus.client._queues.job import Job
from unibus.client.messages import submitted_to
from unibus.client.room import Room, open_queue_overview
from unibus.client.values import Retention

MAX_SEARCHED_FRAMES = 50_000  # reading these takes several seconds
_JOBS_PER_READ = 1000


def select_tighter(current: Retention, new: Retention) -> Retention:
    """Return the limits of `new` that are tighter than those of `current`, and None for the others."""
    return Retention(_if_tighter(current.max_age, new.max_age), _if_tighter(current.max_bytes, new.max_bytes))


def _if_tighter(current: int | None, new: int | None) -> int | None:
    return new if new and new < (current or inf) else None


async def describe_endangered_jobs(room: Room, limits: Retention) -> str | None:
    """Return a warning if changing to `limits` can delete unfinished jobs that were submitted to a queue."""
    tighter = select_tighter(room.retention, limits)
    if not (tighter.max_age or tighter.max_bytes) or room.role != "owner":  # the change itself refuses others
        return None
    overview = open_queue_overview(room, max_frames=MAX_SEARCHED_FRAMES)
    await overview.refresh()
    summaries, _ = overview.summarize()
    now = datetime.now(UTC)
    endangered: dict[str, set[str]] = {}  # ids by queue, which has a summary for each list of workers
    for summary in summaries:
        for places in batched(summary.iter_places(), _JOBS_PER_READ, strict=False):
            for job in await overview.fetch_jobs(summary, places):
                if submitted_to(job.message) and _is_endangered(job, tighter, now):
                    endangered.setdefault(summary.queue, set()).add(job.id)
    if endangered:
        counts = ", ".join(f"{len(ids):,} in queue {queue}" for queue, ids in endangered.items())
        return f"the new limit can delete unfinished jobs ({counts})"
    if overview.searched_since is not None:
        return "the new limit can delete unfinished jobs, if there are any (the room is too large to search)"
    return None


def _is_endangered(job: Job, tighter: Retention, now: datetime) -> bool:
    """A size limit can be reached at any time. An age limit must leave a job half its time, as at submission."""
    if tighter.max_bytes or not tighter.max_age:
        return True
    age_when_due = max(now, job.due_at or now) - stored_at(job.message)
    return age_when_due > timedelta(seconds=tighter.max_age / 2)
