"""`unibus queue watch`: keeps one alert open while a room has failed jobs, and another while its jobs are late.

The alerts quote no payload and no error, because their room can have other members, and a server may read it.
"""

import asyncio
import hashlib
import math
import re
import time
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime

from pydantic import BaseModel, ValidationError

from unibus import Alert, AlertState, Room, retry_outages
from unibus._util.durations import format_period
from unibus._util.text import shorten
from unibus._util.times import UNIX_EPOCH
from unibus.client._queues.job_index import EVERY_QUEUE, IndexedJob
from unibus.client._queues.overview import QueueOverview, QueueSummary
from unibus.client._queues.rows import MAX_QUEUES
from unibus.client.room import open_queue_overview
from unibus.errors import ForbiddenError, InvalidInputError
from unibus.model.alerts import QUIET, URGENT
from unibus.model.paging import check_period

# In seconds.
POLL_INTERVAL = 10.0
CONFIRM_TIME = 20.0  # for which a queue must stay late, so that its workers can return after an outage
REPEAT_INTERVAL = 3600.0  # an open alert is repeated, so that it outlasts its room's retention
MIN_CHECK_PERIOD = 60
MAX_CHECK_PERIOD = 900

PINGS_PER_PERIOD = 3
MAX_LINES = 20
_MAX_WORKERS_CHARS = 60
_EXPIRY_HEADER = "queue-watch"
_VARIABLE_WORD = re.compile(r"(?<![\w-])[\w-]*\d[\w-]*")  # without the lookbehind, a search takes quadratic time


@dataclass(slots=True)
class Problems:
    """The content of one alert. Only a new entry in `parts` pages again after an acknowledgement."""

    lines: list[str] = field(default_factory=list)
    parts: set[str] = field(default_factory=set)
    advice: str = ""


class _Expiry(BaseModel):
    """What is known about retention, by queue. Each alert has a part of this in a header, for the next process.

    Attributes:
        oldest: The oldest job that needed attention at the last poll. Retention removes that job first.
        lost: The queues whose oldest job retention has removed.
    """

    oldest: dict[str, IndexedJob] = {}
    lost: set[str] = set()

    def encode(self) -> str:
        """Return the header. Its size does not grow with the number of queues."""
        first = sorted(self.oldest, key=self.oldest.__getitem__)[:1]
        part = _Expiry(oldest={queue: self.oldest[queue] for queue in first}, lost=set(sorted(self.lost)[:MAX_LINES]))
        return part.model_dump_json()


def interleave(summaries: Iterable[QueueSummary]) -> list[QueueSummary]:
    """Put each user's first row before anyone's second, so that forged rows cannot push the others out of an alert."""
    counts = Counter[str]()
    ranked = []
    for summary in summaries:
        counts.update(summary.authors)
        ranked.append((min(counts[author] for author in summary.authors), summary))
    return [summary for _, summary in sorted(ranked, key=lambda pair: pair[0])]


def _describe(summary: QueueSummary, counts: str) -> str:
    if summary.queue == EVERY_QUEUE:
        return f"messages for any queue: {counts} (no worker has started)"
    workers = shorten(", ".join(summary.workers), _MAX_WORKERS_CHARS)
    return f"{summary.queue}: {counts} ({f'workers: {workers}' if workers else 'no worker: is the name mistyped?'})"


def find_failed(summaries: Sequence[QueueSummary]) -> Problems:
    """List the queues with failed jobs. Errors that differ only in words with digits, such as ids, are of one kind.

    A kind gets another part at 10, 100 and 1,000 jobs, and each retry after which a job has failed again is a part.
    """
    problems = Problems(advice="Retry or dismiss them in the room's Jobs view, or on the command line.")
    for summary in interleave(summary for summary in summaries if summary.failed):
        problems.lines.append(_describe(summary, f"{len(summary.failed):,} failed"))
        errors = Counter(shorten(job.error, 200) for job in summary.failed)
        kinds = Counter[str]()
        for error, count in errors.items():
            kinds[_VARIABLE_WORD.sub("#", error)] += count
        for kind, count in kinds.items():
            problems.parts.add(f"{summary.key}: {kind}")
            problems.parts.update(f"{summary.key}, {10**power} times: {kind}" for power in range(1, len(str(count))))
        retries = {summary.retried_at[job.id] for job in summary.failed if job.id in summary.retried_at}
        problems.parts.update(f"{summary.key}, retried at {at}" for at in retries)
    return problems


def describe_late(late: Sequence[QueueSummary], omitted: set[str], limit: int) -> Problems:
    """List the queues that are late, and the users whose queues are too many to watch."""
    problems = Problems(
        advice=f"A job has been unfinished for over {format_period(limit)}. If a worker's user was replaced, "
        "declare the new user with `unibus queue workers`. If the queue was retired, remove its user from the room. A "
        "room owner must then run `unibus queue purge` with --queue and --worker."
    )
    for summary in late:
        if summary.loses_delayed:
            problems.lines.append(_describe(summary, "the room's retention removes delayed jobs before they are due"))
            problems.parts.add(f"{summary.key}: retention")
        if (summary.age or 0) <= limit:
            continue
        counts = summary.counts
        problems.lines.append(_describe(summary, f"{counts['waiting']:,} waiting, {counts['running']:,} running"))
        problems.parts.add(summary.key)
    for handle in sorted(omitted):
        problems.lines.append(f"Only {MAX_QUEUES} queues of {handle} are watched: choose queues with --queue.")
        problems.parts.add(f"*{handle}")
    return problems


class AlertSeries:
    """Keeps one series of alerts in step with its problems, and open while it reports jobs that retention has removed.

    Args:
        room: The room for the alerts.
        sender: This watcher's user id in that room.
        firing: The series' title, priority and sequence id.
        job_kind: What the alert calls its jobs, such as "failed".
    """

    def __init__(self, room: Room, sender: str, firing: Alert, job_kind: str) -> None:
        self._room = room
        self._sender = sender
        self._job_kind = job_kind
        self._expiry = _Expiry()
        self._announced_losses: set[str] = set()
        self._open_items: str | None = None  # from where to continue reading the room
        self._firing = firing
        self._announced: Problems | None = None
        self._announced_at = 0.0

    async def watch_expiry(self, overview: QueueOverview, oldest: dict[str, IndexedJob]) -> None:
        """Note which of the last call's jobs retention has removed. `oldest` has each queue's oldest job now."""
        if self._open_items is None:
            await self._restore()
        elif self._announced_losses and (state := await self._fetch_state()) and not state.is_open:
            self._expiry.lost -= self._announced_losses
            self._announced_losses = set()
            self._announced = None
        self._expiry.lost |= await overview.select_expired(self._expiry.oldest)
        self._expiry.oldest = oldest

    async def _restore(self) -> None:
        """Continue from the alert that an earlier process has left open."""
        state = await self._fetch_state()
        if state and state.is_open:
            with suppress(ValidationError):
                self._expiry = _Expiry.model_validate_json(state.message.headers.get(_EXPIRY_HEADER, ""))
                self._announced_losses = set(self._expiry.lost)

    async def _fetch_state(self) -> AlertState | None:
        items = await self._room.open_items(self._open_items)
        self._open_items = items.save(datetime.now(UTC))
        own = (state for state in items.alerts.values() if state.message.sender_id == self._sender)
        return next((it for it in own if it.message.headers.get("sequence-id") == self._firing.sequence_id), None)

    async def update(self, problems: Problems, *, with_counts: bool) -> None:
        """Send an alert if the parts have changed. With `with_counts`, also send one if only its text has changed."""
        problems = self._add_losses(problems)
        announced = self._announced
        is_due = bool(problems.parts) and time.monotonic() > self._announced_at + REPEAT_INTERVAL
        if announced is None or is_due or problems.parts != announced.parts or (with_counts and problems != announced):
            headers = {_EXPIRY_HEADER: self._expiry.encode()} if problems.parts else {}
            await self._room.send(self._build_alert(problems), headers=headers)
            self._announced_losses = set(self._expiry.lost)
            self._announced = problems
            self._announced_at = time.monotonic()

    def _add_losses(self, problems: Problems) -> Problems:
        if not self._expiry.lost:
            return problems
        queues = sorted(self._expiry.lost)[:MAX_LINES]
        line = f"Retention has removed jobs that were {self._job_kind} when last seen, in: {', '.join(queues)}."
        advice = "Submit the removed jobs again if they are needed, and then resolve this alert."
        return Problems(
            lines=[line, *problems.lines],
            parts=problems.parts | {f"{queue}, removed" for queue in queues},
            advice=f"{problems.advice} {advice}" if problems.parts else advice,
        )

    def _build_alert(self, problems: Problems) -> Alert:
        if not problems.parts:
            return replace(self._firing, text="No queue has such jobs.", priority=QUIET, status="resolved")
        lines = problems.lines[:MAX_LINES]
        if len(problems.lines) > MAX_LINES:
            lines.append(f"and {len(problems.lines) - MAX_LINES:,} more")
        parts = [(part, UNIX_EPOCH) for part in problems.parts]  # with a fixed time, a restart changes no part
        if self._announced is not None and problems.parts - self._announced.parts:
            # Readers compare over 100 parts only by their number and latest time, so a recovery could hide a new part.
            parts.append(("a further problem", datetime.now(UTC)))
        return replace(self._firing, text="\n".join([*lines, "", problems.advice]), parts=parts)


class QueueWatcher:
    """Watches the queues of `room`, and sends its alerts and pings to `alerts`.

    Args:
        bus_id: The bus of `room`.
        room: The room whose queues are watched.
        alerts: The room for the alerts.
        sender: The user id with which the alerts are sent.
        name: What the alerts call `room`.
        queues: The queues to watch. By default, all.
        late: The seconds after which an unfinished job is late.

    Raises:
        InvalidInputError: A queue's name is invalid, `alerts` is the watched room, or its retention is too short.
        ForbiddenError: This identity cannot write in `alerts`.
    """

    def __init__(
        self, bus_id: str, room: Room, alerts: Room, *, sender: str, name: str, queues: Sequence[str], late: int
    ) -> None:
        period = min(max(late, MIN_CHECK_PERIOD), MAX_CHECK_PERIOD)
        if alerts.id == room.id:
            raise InvalidInputError(f"each alert in {room.name} would be a job: choose another room for --alerts")
        if not alerts.writable:
            raise ForbiddenError(f"cannot send alerts to {alerts.name}: you are only a reader, or it is archived")
        check_period(period, alerts.retention.max_age)
        self._room = room
        self._alerts = alerts
        self._late = late
        self._overview = open_queue_overview(room, queues=queues)
        self._late_since: dict[str, float] = {}  # by row, on the monotonic clock

        # Two watchers must neither resolve each other's alerts, nor hide each other's death.
        digest = hashlib.sha256(" ".join([bus_id, room.id, *sorted(set(queues))]).encode()).hexdigest()
        series = f"queue-watch-{name}-{digest[:12]}"
        failed = Alert("", title=f"Jobs have failed in {name}", sequence_id=f"{series}-failed", status="firing")
        overdue = replace(failed, title=f"Jobs are late in {name}", sequence_id=f"{series}-late", priority=URGENT)
        self._failed_series = AlertSeries(alerts, sender, failed, "failed")
        self._late_series = AlertSeries(alerts, sender, overdue, "unfinished")
        self._ping = Alert(f"Watching the queues of {name}.", sequence_id=series, status="resolved", expect=period)
        self._ping_interval = period / PINGS_PER_PERIOD
        self._pinged_at = -math.inf
        self._first_read_at = math.inf

    async def run(self) -> None:
        """Poll until cancelled, and wait out any outage."""
        while True:
            await retry_outages(self._poll)
            await asyncio.sleep(POLL_INTERVAL)

    async def _poll(self) -> None:
        # 1. Read the room, and report failed jobs at once.
        started_at = time.monotonic()
        is_ping_due = started_at >= self._pinged_at + self._ping_interval
        await self._overview.refresh()
        read_at = time.monotonic()
        summaries, omitted = self._overview.summarize()
        if messages := self._overview.summarize_messages():
            summaries.append(messages)
        limit = self._find_limit()
        await self._watch_expiry(summaries, limit)
        await self._failed_series.update(find_failed(summaries), with_counts=is_ping_due)

        # 2. Report the queues that have stayed late. Until one could have, leave an earlier process's alert as it is.
        late = {summary.key: summary for summary in summaries if (summary.age or 0) > limit or summary.loses_delayed}
        self._late_since = {name: self._late_since.get(name, read_at) for name in late}
        self._first_read_at = min(self._first_read_at, read_at)
        if started_at < self._first_read_at + CONFIRM_TIME:
            return
        confirmed = [late[name] for name, since in self._late_since.items() if started_at >= since + CONFIRM_TIME]
        await self._late_series.update(describe_late(interleave(confirmed), omitted, limit), with_counts=is_ping_due)

        # 3. Ping last, so that a watcher that cannot read or report becomes overdue.
        if is_ping_due:
            await self._alerts.send(self._ping)
            self._pinged_at = started_at

    async def _watch_expiry(self, summaries: Sequence[QueueSummary], limit: int) -> None:
        """Follow each queue's oldest failed and oldest unfinished job. A job that runs in time needs no message."""
        failed = defaultdict[str, list[tuple[int, int]]](list)
        unfinished = defaultdict[str, list[tuple[int, int]]](list)
        for summary in summaries:
            is_late = (summary.age or 0) > limit
            stuck = [job for job in summary.active if is_late or not job.worker or job.id in summary.expired]
            failed[summary.queue] += (job.place for job in summary.failed)
            unfinished[summary.queue] += (job.place for job in stuck)
            unfinished[summary.queue] += (jobs[0].position for jobs in (*summary.unclaimed, summary.delayed) if jobs)
        for series, places in ((self._failed_series, failed), (self._late_series, unfinished)):
            oldest = {queue: job for queue in places if (job := self._overview.find_first(places[queue]))}
            await series.watch_expiry(self._overview, oldest)

    def _find_limit(self) -> int:
        """Return the age at which a job is late. A job must become late before retention removes it."""
        max_age = self._room.retention.max_age
        return min(self._late, max_age // 2) if max_age else self._late
