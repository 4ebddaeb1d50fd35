"""The public `Job` class, and the ids by which jobs are looked up. No I/O."""

import re
from dataclasses import dataclass
from typing import Literal

from unibus.client._queues.events import ClaimedJob
from unibus.client.messages import Message, Receipt
from unibus.errors import NotFoundError
from unibus.model.headers import MESSAGE_ID
from unibus.model.numbering import MAX_NUMBER


@dataclass(frozen=True, slots=True)
class Job:
    """A message and its state in a queue, from `Queue.job` or `Queue.jobs`.

    Attributes:
        message: The message.
        state: "waiting" for its first or next attempt, "running", "failed" with no attempt left, or "done".
        attempts: How many attempts have begun. The count is 0 once the job is done.
        worker: The host name, process id and random suffix of the worker that holds its lease, if it is running.
        error: Why the job's last attempt failed, if an attempt has failed and the job is not done.
        reply: A listed worker's reply, if the job is done. A reply that was deleted, or whose device has been revoked,
            is omitted.
    """

    message: Message
    state: Literal["waiting", "running", "failed", "done"]
    attempts: int = 0
    worker: str | None = None
    error: str | None = None
    reply: Message | None = None

    @property
    def id(self) -> str:
        """The job's id for `Queue.job`, as `Queue.enqueue` returns it."""
        return format_job_id(self.message.position.sequence, self.message.id)


def describe_claimed(message: Message, claimed: ClaimedJob, *, has_failed: bool) -> Job:
    """Return the public form of a job that has been claimed and is not done."""
    worker = claimed.worker if claimed.wait else ""  # a revoked device's lease has no length
    return Job(
        message,
        "failed" if has_failed else "running" if worker else "waiting",
        claimed.attempts,
        worker or None,
        claimed.error or None,
    )


def format_job_id(sequence: int, message_id: str) -> str:
    """Join where a job is stored with its message's id. After a restore, another job can get the same position."""
    return f"{sequence}-{message_id}"


def parse_job_id(job_id: str) -> Receipt:
    """Return the receipt of the job's message, or raise `NotFoundError` if the id is malformed."""
    sequence, _, message_id = str(job_id).partition("-")
    is_sequence = re.fullmatch(r"[1-9][0-9]{0,15}", sequence) and int(sequence) <= MAX_NUMBER
    if not (is_sequence and re.fullmatch(MESSAGE_ID, message_id)):
        raise NotFoundError(f"invalid job id {job_id!r:.80}: use an id from `queue submit --no-wait` or Queue.enqueue")
    frame_id, _, offset = message_id.partition("-")
    return Receipt(int(sequence), int(offset), frame_id)
