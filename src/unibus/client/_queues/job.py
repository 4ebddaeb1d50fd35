"""The public classes for jobs, the ids by which jobs are looked up, and their due times. No I/O."""

import json
import math
import re
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any, Literal, cast

from pydantic_core import to_jsonable_python

from unibus._util.durations import format_duration
from unibus.client._queues.events import ClaimedJob
from unibus.client.messages import Message, Receipt, SendOptions, copy_message, due_of, from_unix_ms
from unibus.crypto.encoding import load_json
from unibus.errors import InvalidInputError, NotFoundError
from unibus.model.headers import MESSAGE_ID
from unibus.model.numbering import MAX_NUMBER

MAX_DELAY_DAYS = 366


@dataclass(frozen=True, slots=True)
class Job:
    """A message and its state in a queue, from `Queue.job` or `Queue.jobs`.

    Attributes:
        message: The message.
        state: "waiting" for its due time or an attempt, "running", "failed" with no attempt left, or "done". A job
            whose lease has expired is waiting again.
        attempts: How many attempts have begun. The count is 0 once the job is done.
        worker: The host name, process id and random suffix of the worker that holds its lease, if it is running.
        error: Why the job's last attempt failed, if an attempt has failed and the job is not done.
        reply: A listed worker's reply, if the job is done. A reply that was deleted, or whose device has been revoked,
            is omitted.
        progress: The last value that the handler has passed to `JobMessage.progress`, if the job is running.
    """

    message: Message
    state: Literal["waiting", "running", "failed", "done"]
    attempts: int = 0
    worker: str | None = None
    error: str | None = None
    reply: Message | None = None
    progress: Any = field(default=None, hash=False)

    @property
    def id(self) -> str:
        """The job's id for `Queue.job`, as `Queue.enqueue` returns it."""
        return format_job_id(self.message.position.sequence, self.message.id)

    @property
    def due_at(self) -> datetime | None:
        """When the job may start, if it was delayed with `delay` or `at`."""
        due = due_of(self.message)
        return from_unix_ms(due) if due else None


@dataclass(slots=True, eq=False)
class JobMessage(Message):
    """The message that a queue's handler gets, together with what belongs to this attempt.

    Attributes:
        attempt: The attempt's number, from 1.
    """

    attempt: int = 1
    _on_progress: Callable[[str], None] | None = field(default=None, repr=False)

    def __reduce__(self) -> tuple[object, ...]:
        """Pickle and copy the message without its connection."""
        return start_attempt, (copy_message(self, Message), self.attempt, None)

    @property
    def job_id(self) -> str:
        """The id that `Queue.enqueue` returned for this job."""
        return format_job_id(self.position.sequence, self.id)

    async def progress(self, value: object) -> None:
        """Report how far the job is. `Queue.job` shows the last value while this attempt runs.

            await job.progress({"done": 40, "of": 120})

        The call never waits, and the worker stores at most one value a second. Every member of the room can read it.

        Args:
            value: A number, a text, a dict, a list or a pydantic model. A value of more than 200 bytes of JSON is
                dropped with a warning, so that it cannot fail the job.

        Raises:
            InvalidInputError: The value cannot be serialized, or the message is a copy.
        """
        report_progress(self, value)


def report_progress(job: JobMessage, value: object) -> None:
    """Pass a progress value to the job's worker, as printable JSON text."""
    on_progress = job._on_progress  # noqa: SLF001 - same module
    if on_progress is None:
        raise InvalidInputError("a copied message has no connection: report progress in the handler's own process")
    try:
        text = json.dumps(to_jsonable_python(value), ensure_ascii=False, allow_nan=False, separators=(",", ":"))
    except ValueError as error:
        raise InvalidInputError(f"cannot serialize the progress as JSON: {error}") from error
    on_progress(text if text.isprintable() else json.dumps(json.loads(text), separators=(",", ":")))


def start_attempt(message: Message, attempt: int, on_progress: Callable[[str], None] | None) -> JobMessage:
    return copy_message(message, JobMessage, attempt=attempt, _on_progress=on_progress)


def describe_claimed(message: Message, claimed: ClaimedJob, *, has_failed: bool, has_expired: bool = False) -> Job:
    """Return the public form of a job that has been claimed and is not done. `has_expired` refers to its lease."""
    if has_expired:
        return Job(message, "waiting", claimed.attempts, error="its worker has stopped responding")
    worker = claimed.worker if claimed.wait else ""  # a revoked device's lease has no length
    return Job(
        message,
        "failed" if has_failed else "running" if worker else "waiting",
        claimed.attempts,
        worker or None,
        claimed.error or None,
        progress=_parse_progress(claimed.progress),
    )


def _parse_progress(text: str) -> object:
    with suppress(InvalidInputError):  # also if there is none
        return load_json(text.encode())
    return None


def format_progress(job: Job) -> str:
    """Return a job's progress for people, or "" if it has none."""
    if job.progress is None or isinstance(job.progress, str):
        return job.progress or ""
    return json.dumps(job.progress, ensure_ascii=False)


def label_state(job: Job) -> str:
    """Return the state that people see, in which a job that is not due yet is "delayed"."""
    is_delayed = job.state == "waiting" and job.due_at is not None and job.due_at > datetime.now(UTC)
    return "delayed" if is_delayed else job.state


def format_job_id(sequence: int, message_id: str) -> str:
    """Join where a job is stored with its message's id. After a restore, another job can get the same position."""
    return f"{sequence}-{message_id}"


def claimed_job_id(job: ClaimedJob) -> str:
    """Return the id that the job's sender holds."""
    return format_job_id(job.place[0], job.id)


def parse_job_id(job_id: str) -> Receipt:
    """Return the receipt of the job's message, or raise `NotFoundError` if the id is malformed."""
    sequence, _, message_id = str(job_id).partition("-")
    is_sequence = re.fullmatch(r"[1-9][0-9]{0,15}", sequence) and int(sequence) <= MAX_NUMBER
    if not (is_sequence and re.fullmatch(MESSAGE_ID, message_id)):
        raise NotFoundError(f"invalid job id {job_id!r:.80}: use an id from `queue submit --no-wait` or Queue.enqueue")
    frame_id, _, offset = message_id.partition("-")
    return Receipt(int(sequence), int(offset), frame_id)


def delay_options(delay: float | timedelta | None, at: datetime | None, now: float, max_age: int | None) -> SendOptions:
    """Return the options that give a job its due time, or none if it is due now. `max_age` is the room's age limit."""
    if at is not None:
        if delay is not None:
            raise InvalidInputError("pass either delay or at")
        if getattr(at, "tzinfo", None) is None:
            raise InvalidInputError(
                f"at must be a datetime with a time zone, such as datetime.now(UTC), got {at!r:.80}"
            )
        delay = at.timestamp() - now
    seconds = 0.0 if delay is None else _to_seconds(delay)
    if seconds <= 0:
        return {}
    if seconds > timedelta(days=MAX_DELAY_DAYS).total_seconds():
        raise InvalidInputError(f"a job can be delayed by at most {MAX_DELAY_DAYS} days")
    if max_age and seconds > max_age / 2:
        raise InvalidInputError(
            f"the room deletes messages after {format_duration(max_age)}, and a job can be delayed by at most half "
            "of that: raise the room's retention, or use another room"
        )
    return cast("SendOptions", {"_due": math.ceil((now + seconds) * 1000)})


def _to_seconds(delay: object) -> float:
    if isinstance(delay, timedelta):
        return delay.total_seconds()
    if isinstance(delay, bool) or not isinstance(delay, int | float) or delay != delay:  # noqa: PLR0124 - NaN
        raise InvalidInputError(f"delay must be a number of seconds or a timedelta, got {delay!r:.80}")
    return delay
