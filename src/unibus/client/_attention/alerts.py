"""The life of one series of alerts: it opens, is acknowledged, changes and is resolved. No I/O or clocks."""

from dataclasses import dataclass, field
from datetime import datetime, timedelta

from unibus.client.messages import Message, frame_of, started_at_of, status_of
from unibus.model.alerts import URGENT, read_priority
from unibus.model.questions import normalize_reply

MAX_REPEATS = 100  # to which a reply still counts, besides the first
RECURRENCE = timedelta(hours=20)  # under a day, so that each failure of a daily job is a change
MAX_CLOCK_LEAD = timedelta(hours=1)  # well above the time for which a signed frame is retried
_RESOLVE = {"resolve", "resolved"}
COMMANDS = {"ack", "acknowledge", "acknowledged", *_RESOLVE}


def opens_series(message: Message) -> bool:
    """Return whether a message is firing, or urgent without a status."""
    status = status_of(message)
    return status == "firing" or (status is None and read_priority(message.headers) == URGENT)


def _content(message: Message) -> tuple[object, ...]:
    headers = message.headers
    return headers.get("title", ""), message.data, read_priority(headers), status_of(message)


def _is_recurrence(message: Message, changed: Message) -> bool:
    """Go by the server's times, which are the same for every reader and which no sender can choose."""
    elapsed = frame_of(message).checkpoint.stored_at - frame_of(changed).checkpoint.stored_at
    return timedelta(microseconds=elapsed) >= RECURRENCE


def _start(message: Message) -> datetime:
    return started_at_of(message) or message.sent_at


def _unless_void(reply: Message | None) -> Message | None:
    """Drop a reply that was deleted or may be a thief's."""
    return None if reply is None or reply.deleted or reply.device_revoked else reply


@dataclass(slots=True, eq=False)
class AlertState:
    """A series of alerts, since it last opened. Get it from `OpenItems`. Provisional.

    Attributes:
        first: The message that opened it.
        changed: The latest message that was news. Those after it are identical repeats, within 20 hours.
        message: The latest message, apart from the one that resolved it. Reply to it with "ack" or "resolved".
    """

    first: Message
    changed: Message
    message: Message
    _repeats: list[str] = field(default_factory=list, repr=False)  # their ids
    _acknowledgement: Message | None = field(default=None, repr=False)
    _resolution: Message | None = field(default=None, repr=False)  # a person's reply
    _end: Message | None = field(default=None, repr=False)  # its sender's alert, which outlasts a void reply
    _started_at: datetime = field(init=False, repr=False)  # the latest start of its messages, in whatever order

    def __post_init__(self) -> None:
        self._started_at = _start(self.message)

    @property
    def acknowledgement(self) -> Message | None:
        """The reply of the person who has taken it on since it last changed."""
        return _unless_void(self._acknowledgement)

    @property
    def resolution(self) -> Message | None:
        """What closed it: its sender's alert, a person's reply or, if it has no status, the acknowledgement."""
        reply = _unless_void(self._resolution)
        if reply is None and not status_of(self.message):
            reply = self.acknowledgement
        if reply is not None:
            return reply
        if self._end is None or self._end.deleted:
            return None
        return self._end

    @property
    def is_open(self) -> bool:
        """Whether it is neither closed nor deleted."""
        return self.resolution is None and not self.message.deleted

    def _update(self, message: Message) -> None:
        if _content(message) == _content(self.message) and not _is_recurrence(message, self.changed):
            self._repeats = [*self._repeats, message.id][-MAX_REPEATS:]
        else:
            self._change(message)
        self.message = message
        if not self._is_overtaken(message):
            self._started_at = _start(message)

    def _change(self, message: Message) -> None:
        self.changed = message
        self._repeats = []
        self._acknowledgement = None

    def _is_overtaken(self, message: Message) -> bool:
        """Return whether a message started no later than one that was stored before it.

        A start long after `message` was signed is from a clock that was ahead. It must not keep the series open.
        """
        return _start(message) <= self._started_at and self._started_at - message.sent_at <= MAX_CLOCK_LEAD

    def _add_resolution(self, message: Message) -> None:
        if started_at_of(message) and self._is_overtaken(message):
            if self.changed is not self.message and _start(self.changed) < _start(message):
                self._change(self.message)  # it had recovered in between, so what seemed a repeat is a new failure
            return
        if self.is_open or self._end is None:
            self._end = message

    def _is_current(self, message_id: str) -> bool:
        """Return whether a reply to this message counts. One to an earlier message must not silence what came later."""
        return message_id in self._repeats or message_id == self.changed.id

    def _add_reply(self, message: Message) -> None:
        if normalize_reply(message.text) in _RESOLVE:
            self._resolution = message
        else:
            self._acknowledgement = self.acknowledgement or message
