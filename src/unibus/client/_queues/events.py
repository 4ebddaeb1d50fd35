"""The events that workers store in a room; see "Queue groups" in docs/reference/protocol.md."""

from dataclasses import dataclass
from typing import Annotated, Literal, NamedTuple

from pydantic import ConfigDict, Field, TypeAdapter, ValidationError
from pydantic_core import to_json

from unibus.client.messages import Message
from unibus.crypto.encoding import load_json
from unibus.errors import InvalidInputError
from unibus.model.bodies import StrictModel
from unibus.model.headers import MESSAGE_ID, QUEUE_EVENT, add_headers
from unibus.model.numbering import MAX_NUMBER

MAX_WAIT = 86_400.0  # seconds of a lease or a retry delay
MAX_ERROR_BYTES = 200
MAX_PROGRESS_BYTES = 200  # of JSON

_Id = Annotated[str, Field(pattern=MESSAGE_ID)]
_Number = Annotated[int, Field(ge=0, le=MAX_NUMBER)]
_Seconds = Annotated[float, Field(ge=0, le=MAX_WAIT)]
# Worker and sender ids are short, because other workers copy them into checkpoints, which must fit in a frame.
_Worker = Annotated[str, Field(pattern=r"^[A-Za-z0-9._:-]{1,40}$")]
_Sender = Annotated[str, Field(pattern=r"^[A-Za-z0-9]{0,56}$")]
Place = tuple[_Number, Annotated[int, Field(ge=-1, le=MAX_NUMBER)]]
"""A `Position` as a plain tuple, which is faster to validate."""
JobRef = tuple[_Id, Place]
DelayedRef = tuple[_Id, Place, Annotated[int, Field(ge=1, le=MAX_NUMBER)]]
"""A delayed job's id, its place, and its due time in Unix milliseconds."""
NO_PLACE: Place = (0, -1)
LAST_PLACE: Place = (MAX_NUMBER, MAX_NUMBER)


class Mark(NamedTuple):
    """Stands for the delayed jobs between two places that are due before `due`, or at `due` up to the place `last`."""

    after: Place
    through: Place
    due: _Number
    last: Place

    def covers(self, place: Place, due: int) -> bool:
        return self.after < place <= self.through and (due, place) <= (self.due, self.last)

    def contains(self, other: Mark) -> bool:
        is_wider = self.after <= other.after and other.through <= self.through
        return is_wider and (other.due, other.last) <= (self.due, self.last)


class FirstDelayed(NamedTuple):
    """The delayed job before whose place no job is pending. While it is pending, its absence proves a loss."""

    id: _Id
    place: Place
    due: _Number
    sender: _Sender


class _Tolerant(StrictModel):
    """An event that ignores unknown fields. Later versions may add fields that do not change the queue's state."""

    model_config = ConfigDict(extra="ignore")


class Failure(_Tolerant):
    """A failed attempt. `delay` is the seconds until the next attempt, or None if no attempt is left."""

    id: _Id
    sender: _Sender
    attempts: _Number
    error: str
    delay: _Seconds | None = None


class Update(_Tolerant):
    """A worker's results, renewals and claims, which apply in the order of the fields.

    The worker gets the first `count` jobs of `reclaim` and `claim` that are still free. A worker names more jobs than
    it wants, so workers that claim at the same moment all get work. Jobs of `claim` that are also in `reject` or `skip`
    are not counted: they fail or are dropped instead. `leave` gives back every job that the worker holds.

    `replied` names the jobs of `done` for which the worker has stored a handler's return value, so that no other reply
    can pass for that result.

    `workers` is the sender's list of workers, for `QueueOverview`. Workers ignore the field, so any value is valid.

    `progress` maps ids in `renew` to JSON texts. Any value is valid here too, because not all workers know the field.
    """

    type: Literal["update"] = "update"
    worker: _Worker
    lease: _Seconds
    done: tuple[JobRef, ...] = ()
    replied: tuple[_Id, ...] = ()
    failed: tuple[Failure, ...] = ()
    renew: tuple[_Id, ...] = ()
    count: _Number = 0
    reclaim: tuple[tuple[_Id, _Number], ...] = ()
    claim: tuple[JobRef, ...] = ()
    reject: tuple[Failure, ...] = ()
    skip: tuple[_Id, ...] = ()
    leave: bool = False
    workers: object = None
    progress: object = None

    def find_progress(self, job_id: str) -> str:
        """Return the JSON text of a job's progress, or "" if there is none or it is invalid."""
        text = self.progress.get(job_id) if isinstance(self.progress, dict) else None
        return text if isinstance(text, str) and text.isprintable() and len(text.encode()) <= MAX_PROGRESS_BYTES else ""


class Release(_Tolerant):
    """Makes delayed jobs active, unless an earlier mark covers them. The jobs in `reject` fail instead.

    `jobs` lists every job under `mark` that was pending when the sender wrote the event.
    """

    type: Literal["release"] = "release"
    mark: Mark
    jobs: tuple[DelayedRef, ...] = ()
    reject: tuple[Failure, ...] = ()


class Retry(_Tolerant):
    """Gives failed jobs a new set of attempts.

    The evicted jobs count only if a worker sent the event, because the state can no longer confirm that they failed.
    """

    type: Literal["retry"] = "retry"
    jobs: tuple[_Id, ...] = ()
    evicted: tuple[JobRef, ...] = ()
    evicted_delayed: tuple[DelayedRef, ...] = ()


class Cancel(_Tolerant):
    """Asks the worker that runs a deleted job to interrupt the job. This event does not change the queue's state."""

    type: Literal["cancel"] = "cancel"
    job: _Id


class Purge(_Tolerant):
    """Drops the waiting and the failed jobs up to these places, and the delayed jobs under the mark `delayed`.

    A room owner's purge takes effect once a worker has repeated the event. That worker lists in `keep` the jobs that
    were retried meanwhile.
    """

    type: Literal["purge"] = "purge"
    waiting: Place = (0, -1)
    failed: Place = (0, -1)
    keep: tuple[_Id, ...] = ()
    delayed: Mark | None = None


@dataclass(slots=True)
class ClaimedJob:
    """A job that has been claimed and is not done.

    Attributes:
        id: The message's id.
        place: The message's position.
        attempts: How many attempts have begun.
        revision: Counts the changes, so that a claim loses if it was made without knowing the latest one.
        worker: Who holds the lease, if anyone does.
        wait: The length of the lease or of the retry delay.
        sender: The message's sender, once an attempt has failed.
        error: Why the last attempt failed.
        confirmed: Whether a worker's user retried the job after the frame `QueueState.erased`, so the job may run.
        stops: How often a stopping worker has given the job back.
        due: When a delayed job was due, in Unix milliseconds, or 0 for an ordinary job.
        progress: What the handler has reported in the running attempt, as JSON text.
        failed_at: When the retry delay began, in Unix milliseconds by the failing worker's clock, or 0 if unknown.
    """

    id: _Id
    place: Place
    attempts: _Number = 0
    revision: _Number = 0
    worker: str = ""
    wait: _Seconds = 0.0
    sender: str = ""
    error: str = ""
    confirmed: bool = False
    stops: _Number = 0
    due: _Number = 0
    progress: str = ""
    failed_at: _Number = 0


class Snapshot(_Tolerant):
    """A checkpoint: the `QueueState` after the message at `through`. `workers` is as in an `Update`.

    A worker that knows no delayed jobs omits `marks`, and ignores the second type, which lists such jobs.
    """

    type: Literal["checkpoint", "checkpoint-with-delayed"] = "checkpoint"
    through: Place = (0, -1)
    start: Place = (0, -1)
    start_time: _Number = 0
    cursor: Place = (0, -1)
    last_job: Place = (0, -1)
    active: tuple[ClaimedJob, ...] = ()
    failed: tuple[ClaimedJob, ...] = ()
    has_evicted: bool = False
    devices: tuple[str, ...] = ()
    erased: tuple[_Number, str] = (0, "")
    erased_at: _Number = 0
    start_due: _Number = 0
    marks: tuple[Mark, ...] | None = None
    first_delayed: FirstDelayed | None = None
    workers: object = None

    def rewind(self) -> Snapshot:
        """Return the checkpoint from which all events of the queue can be applied again."""
        beginning = self.model_dump(include={"start", "start_time", "start_due"})
        return Snapshot(through=self.start, marks=(), first_delayed=self.first_delayed, **beginning)


class RequestClaim(_Tolerant):
    """Claims a request, which is not stored itself."""

    type: Literal["request"] = "request"
    worker: str
    request: str


MemberEvent = Retry | Cancel | Purge
QueueEvent = Update | Release | Snapshot | RequestClaim | MemberEvent
_EVENT: TypeAdapter[QueueEvent] = TypeAdapter(
    Annotated[QueueEvent, Field(discriminator="type")], config=ConfigDict(defer_build=True)
)


def encode_event(queue: str, event: QueueEvent) -> bytes:
    """Return the message that carries `event`."""
    body = event.model_dump(exclude_defaults=True) | {"type": event.type}
    return add_headers({"kind": QUEUE_EVENT, "queue": queue}, to_json(body))


def parse_event(message: Message) -> QueueEvent | None:
    """Return the event in a message of the kind `queue`, or None if it is malformed or of an unknown type."""
    try:
        load_json(message.data)  # workers must agree on what is malformed, whatever their version of pydantic
        return _EVENT.validate_json(message.data)
    except InvalidInputError, ValidationError:
        return None


def to_line(text: str) -> str:
    """Replace each unprintable character with a space."""
    return "".join(char if char.isprintable() else " " for char in text)


def shorten_error(text: str, max_bytes: int = MAX_ERROR_BYTES) -> str:
    """Return one printable line that takes at most `max_bytes` in JSON, so that a checkpoint fits in a frame."""
    line = to_line(text[:max_bytes])
    while len(to_json(line)) > max_bytes:
        line = line[:-1]
    return line.strip()
