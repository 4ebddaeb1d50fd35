"""The life of one series of alerts: it opens, is acknowledged, changes, flaps and is resolved. No I/O or clocks."""

from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Self

from pydantic import AwareDatetime, BaseModel

from unibus._util.times import UNIX_EPOCH
from unibus.client.messages import Message, frame_of, is_from_member, parts_of, started_at_of, status_of
from unibus.model.alerts import URGENT, read_priority
from unibus.model.questions import normalize_reply

MAX_REPEATS = 100  # how many of an alert's latest repeats accept a reply, besides the original message
RECURRENCE = timedelta(hours=20)  # under a day, so that each failure of a daily job is a change
MAX_CLOCK_LEAD = timedelta(hours=1)  # well above the time for which a signed frame is retried
FLAP_WINDOW = timedelta(minutes=15)
FLAP_COUNT = 3  # reopenings within `FLAP_WINDOW` that make a series count as flapping
_RESOLVE = {"resolve", "resolved"}
COMMANDS = {"ack", "acknowledge", "acknowledged", *_RESOLVE}


class OverdueMessage(Message):
    """The alert of an overdue check. Each reader creates the alert locally, with the id of the series' last message."""

    __slots__ = ()

    @property
    def deleted(self) -> bool:
        """Always False, because deleting a ping must not silence its check."""
        return False


def stored_at(message: Message) -> datetime:
    """Return when the node stored a message. Unlike `sent_at`, no member can choose it."""
    return UNIX_EPOCH + timedelta(microseconds=frame_of(message).checkpoint.stored_at)


def time_of(message: Message) -> datetime:
    """Return the time from which deadlines run. Neither the node nor a sender's clock can postpone it alone."""
    return min(message.sent_at, stored_at(message))


def is_resolve(command: Message) -> bool:
    """Return whether a person's command resolves an alert, rather than acknowledging it."""
    return normalize_reply(command.text) in _RESOLVE


def opens_series(message: Message) -> bool:
    """Return whether a message is firing, or urgent without a status."""
    status = status_of(message)
    return status == "firing" or (status is None and read_priority(message.headers) == URGENT)


def _priority(message: Message) -> int:
    return read_priority(message.headers)


def _content(message: Message) -> tuple[object, ...]:
    return message.headers.get("title", ""), message.data, _priority(message), status_of(message)


def _is_news(message: Message, previous: Message) -> bool:
    parts = parts_of(message)
    if parts is None:
        return _content(message) != _content(previous)
    is_worse = _priority(message) > _priority(previous) or parts.adds_to(parts_of(previous))
    return is_worse or status_of(message) != status_of(previous)


def _is_recurrence(message: Message, changed: Message) -> bool:
    """Return whether `message` came so long after `changed` that even a repeat counts as news.

    The node's timestamps are compared, because they are the same for every reader and no sender can choose them.
    """
    return stored_at(message) - stored_at(changed) >= RECURRENCE


def _start(message: Message) -> datetime:
    if isinstance(message, OverdueMessage):  # any ping resolves an overdue alert, however long the ping was delayed
        return UNIX_EPOCH
    return started_at_of(message) or message.sent_at


def unless_void(reply: Message | None) -> Message | None:
    """Return `reply`, or None if the reply was deleted or its device has been revoked."""
    return None if reply is None or reply.deleted or reply.device_revoked else reply


class Timing(BaseModel):
    """The timestamps of a series. They contain no message content, so `OpenItems.save` stores them unchanged.

    Attributes:
        waiting_since: The time of the first unacknowledged urgent news, or else of the first unacknowledged news.
        was_urgent: Whether any news since `waiting_since` was urgent.
        reopened_at: When the node stored the series' latest reopenings.
        steady_at: When the series stops flapping, or None if it is not flapping.
        acknowledge_from: When flapping last ended with the series open. Earlier acknowledgements do not count.
    """

    news_id: str
    news_at: AwareDatetime
    waiting_since: AwareDatetime
    was_urgent: bool
    reopened_at: list[AwareDatetime] = []
    steady_at: AwareDatetime | None = None
    acknowledge_from: AwareDatetime = UNIX_EPOCH

    @classmethod
    def of_news(cls, message: Message) -> Self:
        """Return the timing of a series that `message` opens."""
        at = time_of(message)
        news_id = f"{message.id} overdue" if isinstance(message, OverdueMessage) else message.id
        return cls(news_id=news_id, news_at=at, waiting_since=at, was_urgent=_priority(message) == URGENT)


@dataclass(slots=True, eq=False)
class AlertState:
    """The state of a series of alerts since the series last opened. Get it from `OpenItems`. Provisional.

    "News" is a change in the series that people should be notified of.

    Attributes:
        first: The message that opened the series.
        changed: The latest message that was news. Later messages are quiet: they are identical, add nothing to `parts`,
            or are flaps.
        message: The latest message, apart from the message that resolved the series. Reply to `message` with "ack" or
            "resolved". While the series is `overdue`, this is the `CheckState.message`.
    """

    first: Message
    changed: Message
    message: Message
    _repeats: list[str] = field(default_factory=list, repr=False)  # ids of the quiet messages since `changed`
    _acknowledgement: Message | None = field(default=None, repr=False)
    _resolution: Message | None = field(default=None, repr=False)  # a person's reply
    # The sender's "resolved" alert, which keeps the series closed even if a person's reply becomes void.
    _end: Message | None = field(default=None, repr=False)
    # The latest start time among the series' messages, whatever the order in which they were stored.
    _started_at: datetime = field(init=False, repr=False)
    _timing: Timing = field(init=False, repr=False)

    def __post_init__(self) -> None:
        self._started_at = _start(self.message)
        self._timing = Timing.of_news(self.changed)

    @property
    def news_id(self) -> str:
        """An id that changes whenever the series has news.

        If the news was the arrival of the message `changed`, this is that message's id. Other news, such as an overdue
        check, gets an id of its own.
        """
        return self._timing.news_id

    @property
    def news_at(self) -> datetime:
        """When the latest news came."""
        return self._timing.news_at

    @property
    def unacknowledged_since(self) -> datetime | None:
        """The time of the first unacknowledged urgent news, or else of the first unacknowledged news.

        Neither flaps nor further news move this time. None while the series is acknowledged.
        """
        return None if self.acknowledgement else self._timing.waiting_since

    @property
    def flapping(self) -> bool:
        """Whether the series has reopened three times in 15 minutes, and has not been steady for 15 minutes since."""
        return self._timing.steady_at is not None

    @property
    def overdue(self) -> bool:
        """Whether the series opened because a ping was missed, and its sender has not fired since."""
        return isinstance(self.message, OverdueMessage)

    @property
    def acknowledgement(self) -> Message | None:
        """The reply of the person who has acknowledged the series since its last change.

        It ends when that person is revoked or leaves the room, unless it has closed the series.
        """
        reply = unless_void(self._acknowledgement)
        if reply is not None and status_of(self.message) and not is_from_member(reply):
            return None
        return reply

    @property
    def resolution(self) -> Message | None:
        """The message that closed the series: its sender's alert, or a person's reply.

        A series without a status is closed by its acknowledgement.
        """
        reply = unless_void(self._resolution)
        if reply is None and not status_of(self.message):
            reply = self.acknowledgement
        if reply is not None:
            return reply
        if self._end is None or self._end.deleted:
            return None
        return self._end

    @property
    def is_open(self) -> bool:
        """Whether the series is neither closed nor deleted."""
        return self.resolution is None and not self.message.deleted

    def _update(self, message: Message) -> None:
        self._apply(message, is_news=_is_news(message, self.message))

    def _apply(self, message: Message, *, is_news: bool) -> None:
        if is_news or _is_recurrence(message, self.changed):
            self._change(message)
        else:
            self._repeats = [*self._repeats, message.id][-MAX_REPEATS:]
        self.message = message
        if self.overdue or not self._is_overtaken(message):
            self._started_at = _start(message)

    def _change(self, message: Message) -> None:
        self._record_news(Timing.of_news(message))
        self.changed = message
        self._repeats = []

    def _record_news(self, news: Timing) -> None:
        """Record news, which needs a new acknowledgement."""
        timing = self._timing
        timing.news_id = news.news_id
        timing.news_at = news.news_at
        if self.acknowledgement or (news.was_urgent and not timing.was_urgent):
            timing.waiting_since = news.news_at
            timing.was_urgent = news.was_urgent
        self._acknowledgement = None

    def _is_flap(self, message: Message) -> bool:
        """Return whether a message fires again shortly after its own sender closed the series."""
        if self._end is None or self.resolution is not self._end:
            return False
        return status_of(message) == "firing" and stored_at(message) - stored_at(self._end) < FLAP_WINDOW

    def _reopen(self, message: Message) -> None:
        """Reopen a series that fires again shortly after it was resolved, and detect flapping."""
        timing = self._timing
        at = stored_at(message)
        is_news = not self.flapping or _priority(message) > _priority(self.changed)
        recent = [earlier for earlier in timing.reopened_at if at - earlier < FLAP_WINDOW]
        timing.reopened_at = [*recent, at][-FLAP_COUNT:]
        if not self.flapping:
            self.first = message
        if self.flapping or len(timing.reopened_at) == FLAP_COUNT:
            timing.steady_at = at + FLAP_WINDOW
        self._end = None
        self._resolution = None
        self._apply(message, is_news=is_news)
        self._started_at = _start(message)

    def _settle(self, now: datetime) -> None:
        """End flapping if the series has been steady until `now`. A series that is still open then counts as news."""
        timing = self._timing
        steady_at = timing.steady_at
        if steady_at is None or now < steady_at:
            return
        timing.steady_at = None
        timing.reopened_at = []
        if self.is_open:
            news = Timing.of_news(self.message)
            news.news_id = f"{self.message.id} steady"
            news.news_at = steady_at
            self._record_news(news)
            timing.acknowledge_from = steady_at

    def _is_overtaken(self, message: Message) -> bool:
        """Return whether `message` started no later than a message of the series that was stored before it.

        If the series' start time is long after `message` was signed, that time came from a clock that was ahead. Such a
        time is ignored, so that it cannot keep the series open.
        """
        return _start(message) <= self._started_at and self._started_at - message.sent_at <= MAX_CLOCK_LEAD

    def _add_resolution(self, message: Message) -> None:
        if started_at_of(message) and self._is_overtaken(message):
            if self.changed is not self.message and _start(self.changed) < _start(message):
                # The sender recovered between the two alerts, so the apparent repeat is a new failure.
                self._change(self.message)
                self._timing.news_id = f"{self.message.id} again"
            return
        if self.is_open and self.flapping:
            self._timing.steady_at = stored_at(message) + FLAP_WINDOW
        if self.is_open or self._end is None:
            self._end = message

    def _is_current(self, message_id: str) -> bool:
        """Return whether a reply to this message counts. A reply to an older message must not silence later news."""
        return message_id in self._repeats or message_id == self.changed.id

    def _add_reply(self, message: Message) -> None:
        # Use the reply's time, so that the result is the same whether or not this reader has already passed a deadline.
        at = time_of(message)
        self._settle(at)
        if self.overdue and at < self.message.sent_at and not self.flapping:
            return
        if is_resolve(message):
            if self.is_open:
                self._resolution = message
        elif (self.is_open or self.flapping) and at >= self._timing.acknowledge_from:
            self._acknowledgement = self.acknowledgement or message
