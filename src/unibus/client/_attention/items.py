"""Folds a room's messages into what still needs a person. No I/O or clocks."""

# ruff: noqa: SLF001 - the states' transitions are not public

from collections import Counter
from collections.abc import Callable, Iterable
from datetime import UTC, datetime, timedelta
from typing import TypeVar

from pydantic import AwareDatetime, BaseModel, Field

from unibus.client._attention.alerts import COMMANDS, AlertState, opens_series
from unibus.client._attention.questions import QuestionState, is_from_person
from unibus.client.messages import START, Message, Position, frame_of, status_of
from unibus.model.alerts import read_priority
from unibus.model.questions import normalize_reply
from unibus.model.sizes import pluralize

# The questions, and the alerts, of one room.
MAX_PER_SOURCE = 100
MAX_PER_SENDER = 500
MAX_SENDER_BYTES = 4 * 2**20
SMALL_BYTES = 2048  # small ones are bounded by their number
LOOK_BACK = timedelta(days=7)
_EPOCH = datetime.fromtimestamp(0, UTC)
_State = TypeVar("_State", AlertState, QuestionState)


class SavedItems(BaseModel):
    """The last message that was applied, and by id, the frame of each message that the open items consist of."""

    position: Position
    stored_at: AwareDatetime
    messages: dict[str, int]
    # Each series' ids: of its first, changed and latest message, its acknowledgement and resolution, and its repeats.
    alerts: list[tuple[tuple[str, str, str, str | None, str | None], list[str]]]
    gaps: dict[str, AwareDatetime]
    # 0.2.0 writes none of these, and ignores them.
    senders: dict[str, tuple[str, str]] = {}  # the user id and handle, by the id of each series' latest message
    searched_since: AwareDatetime | None = Field(default_factory=lambda: datetime.now(UTC) - LOOK_BACK)
    started_at: dict[str, AwareDatetime] = {}  # of each series, by the id of its latest message


def stored_at(message: Message) -> datetime:
    """Return when the server stored a message. Unlike `sent_at`, no member can choose it."""
    return _EPOCH + timedelta(microseconds=frame_of(message).checkpoint.stored_at)


def is_relevant(message: Message) -> bool:
    """Return whether a message could change any item."""
    return bool(message.reply_to or message.question or "sequence-id" in message.headers) or opens_series(message)


def describe_removed(handles: Iterable[str], cause: str) -> list[str]:
    """Return a sentence for each sender, given the handle of each open alert that is no longer stored."""
    counts = Counter(handles)
    return [f"{cause} removed {pluralize(count, 'open alert')} from {handle}" for handle, count in counts.items()]


def _has_expired(message: Message, now: datetime, max_age: int | None) -> bool:
    return bool(max_age and (now - stored_at(message)).total_seconds() >= max_age)


def _importance(state: AlertState | QuestionState) -> tuple[int, bool]:
    """Order alerts by priority, and then the acknowledged ones below the others. Questions are all equal."""
    if isinstance(state, QuestionState):
        return 0, True
    return read_priority(state.message.headers), state.acknowledgement is None


def _is_open(state: AlertState | QuestionState, now: datetime) -> bool:
    if isinstance(state, AlertState):
        return state.is_open
    return state.status(now) in {"open", "answered"}


def _is_worth_saving(state: AlertState, now: datetime) -> bool:
    # Whoever closed it with a reply could delete that, and would so have hidden it without leaving a name.
    reply = None if state._end else state.resolution
    return state.is_open or (reply is not None and now - stored_at(reply) < LOOK_BACK)


def _parts(state: AlertState | QuestionState) -> set[Message]:
    if isinstance(state, QuestionState):
        return {state.message, *state._replies}
    parts = state.first, state.changed, state.message, state._acknowledgement, state._resolution, state._end
    return set(filter(None, parts))


class OpenItems:
    """The state of a room's questions and alerts, computed from its messages. Provisional.

    `Room.open_items` returns one that has read the room. Of each kind, it keeps 100 items for each sender and source,
    and 500 or 4 MiB for each sender, so a flood hides only its own. Closed items are forgotten first, and then
    those of the lowest priority.

    Args:
        may_write: The room's `Room.may_write`.

    Attributes:
        questions: The open and the recently closed questions, oldest first, by message id.
        alerts: The open and the recently closed series, oldest first, by `series_of`.
        searched_since: Items from before this time may be missing. None if no older messages were left out.
    """

    def __init__(self, may_write: Callable[[str], bool]) -> None:
        self.questions: dict[str, QuestionState] = {}
        self.alerts: dict[str, AlertState] = {}
        self.searched_since: datetime | None = None
        self._may_write = may_write
        self._last: Message | None = None
        self._gaps: dict[str, datetime] = {}  # each sentence, and the time of the latest message that it may hide

    @property
    def position(self) -> Position:
        """The position of the last message that was applied. Continue after it."""
        return self._last.position if self._last else START

    @staticmethod
    def series_of(message: Message) -> str:
        """Return a key that the messages of one room, sender, source and sequence id share, or else the message id."""
        name = message.headers.get("sequence-id")
        if not name:
            return message.id
        return f"{message.room_id} {message.sender_id} {message.source!r} {name}"

    @staticmethod
    def is_command(message: Message) -> bool:
        """Return whether a message is a person's reply, such as "ack", that would acknowledge or resolve an alert."""
        return bool(message.reply_to) and is_from_person(message) and normalize_reply(message.text) in COMMANDS

    def add(self, message: Message) -> None:
        """Apply the room's next message."""
        self._last = message
        if not is_relevant(message):
            return
        if message.reply_to is not None:
            self._add_reply(message, message.reply_to)
        if (question := message.question) is None:
            self._add_alert(message)
        elif message.id not in self.questions:
            self.questions[message.id] = QuestionState(message, question, self._may_write)
            self._limit_count(self.questions, message)
        if message.footprint > SMALL_BYTES:
            self._limit_bytes(self.alerts, message)
            self._limit_bytes(self.questions, message)

    def waiting(self, user_id: str, now: datetime, max_age: int | None) -> list[QuestionState | AlertState]:
        """List what needs a person. Do not call it for an archived room, where nobody can close anything.

        Args:
            user_id: The person's id.
            now: The current time, with a time zone.
            max_age: That of `Room.retention`. Older items are left out, and `gaps` says so.

        Returns:
            The unanswered questions that they may answer, and then the open alerts.
        """
        questions = self.questions.values() if self._may_write(user_id) else ()
        states: list[QuestionState | AlertState] = [
            *(state for state in questions if user_id in state.question.approvers and state.status(now) == "open"),
            *(state for state in self.alerts.values() if state.is_open),
        ]
        return [state for state in states if not _has_expired(state.message, now, max_age)]

    def gaps(self, now: datetime, max_age: int | None = None) -> list[str]:
        """Return a sentence for each reason why `waiting` may be incomplete. Each lasts for seven days.

        Args:
            now: The current time, with a time zone.
            max_age: That of `Room.retention`, to report the open alerts that have passed it.
        """
        alerts = [state.message for state in self.alerts.values() if state.is_open]
        expired = [message for message in alerts if _has_expired(message, now, max_age)]
        handles = [message.handle for message in expired if not _has_expired(message, now - LOOK_BACK, max_age)]
        recorded = [text for text, at in self._gaps.items() if now - at < LOOK_BACK]
        return recorded + describe_removed(handles, "retention")

    def next_change(self, now: datetime, max_age: int | None) -> datetime | None:
        """Return when time alone will next change `waiting`, `gaps` or a question's status, or None if it never will.

        Args:
            now: The current time, with a time zone.
            max_age: That of `Room.retention`.
        """
        times = [state.question.deadline for state in self.questions.values() if not state.closed]
        times += [at + LOOK_BACK for at in self._gaps.values()]
        if max_age:
            states: list[AlertState | QuestionState] = [*self.alerts.values(), *self.questions.values()]
            expiries = [stored_at(state.message) + timedelta(seconds=max_age) for state in states]
            times += [*expiries, *(expiry + LOOK_BACK for expiry in expiries)]
        return min((at for at in times if at > now), default=None)

    def save(self, now: datetime) -> str:
        """Return a text from which `Room.open_items` continues. It has positions and ids, but no content.

        Args:
            now: The current time, with a time zone.
        """
        questions = [state for state in self.questions.values() if _is_open(state, now)]
        alerts = [state for state in self.alerts.values() if _is_worth_saving(state, now)]
        messages = [message for state in questions for message in (state.message, *state._replies)]
        series = []
        for state in alerts:
            parts = state.first, state.changed, state.message, state.acknowledgement, state.resolution
            messages += filter(None, parts)
            part_ids = [part.id if part else None for part in parts]
            series.append((part_ids, state._repeats))
        saved = {
            "position": self.position,
            "stored_at": stored_at(self._last) if self._last else _EPOCH,
            "messages": {message.id: message.position.sequence for message in messages},
            "alerts": series,
            "gaps": self._gaps,
            "senders": {state.message.id: (state.message.sender_id, state.message.handle) for state in alerts},
            "searched_since": self.searched_since,
            "started_at": {state.message.id: state._started_at for state in alerts},
        }
        return SavedItems.model_validate(saved).model_dump_json()

    def _limit_count(self, states: dict[str, _State], new: Message) -> None:
        """Drop one item if `new` has opened one too many. That can be the new item itself."""
        own = {key: state for key, state in states.items() if state.message.sender_id == new.sender_id}
        sources = {key: state.message.source for key, state in own.items()}
        counts = Counter(sources.values())
        now = stored_at(new)
        if counts[new.source] > MAX_PER_SOURCE:
            crowded = [key for key in own if sources[key] == new.source]
        elif len(own) > MAX_PER_SENDER:
            crowded = list(own)
        else:
            return
        victim = next((key for key in crowded if not _is_open(own[key], now)), None)
        if victim is None:
            # The least important of the busiest source, and of several such, the oldest.
            victim = min(crowded, key=lambda key: (-counts[sources[key]], _importance(own[key])))
            self._gaps[f"{new.handle} had so many open items that some are not listed"] = now
        del states[victim]

    def _limit_bytes(self, states: dict[str, _State], new: Message) -> None:
        sizes = {}
        sources = Counter[str | None]()
        now = stored_at(new)
        for key, state in states.items():
            if state.message.sender_id == new.sender_id:  # only its own count, or a long reply could hide an item
                sizes[key] = sum(part.footprint for part in _parts(state) if part.sender_id == new.sender_id)
                sources[state.message.source] += sizes[key]

        def rank(key: str) -> tuple[bool, int, tuple[int, bool], int]:
            state = states[key]
            return _is_open(state, now), -sources[state.message.source], _importance(state), -sizes[key]

        while sources.total() > MAX_SENDER_BYTES:
            victim = min(sizes, key=rank)
            state = states.pop(victim)
            sources[state.message.source] -= sizes.pop(victim)
            if _is_open(state, now):
                self._gaps[f"{new.handle} had such large open items that some are not listed"] = now

    def _add_reply(self, message: Message, target: str) -> None:
        if question := self.questions.get(target):
            question._add_reply(message)
        elif self.is_command(message):
            for state in self.alerts.values():
                if state._is_current(target) and state.is_open:
                    state._add_reply(message)

    def _add_alert(self, message: Message) -> None:
        series = self.series_of(message)
        state = self.alerts.get(series)
        if state and status_of(message) == "resolved":
            state._add_resolution(message)
        elif state and state.is_open:
            state._update(message)
        elif opens_series(message):
            self.alerts.pop(series, None)  # a series that reopens becomes the newest
            self.alerts[series] = AlertState(message, message, message)
            self._limit_count(self.alerts, message)
