"""Folds a room's messages into what still needs a person. No I/O or clocks."""

# ruff: noqa: SLF001 - the states' transitions are not public

from collections import Counter
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import TypeVar

from pydantic import AwareDatetime, BaseModel

from unibus.client._attention.alerts import COMMANDS, AlertState, opens_series
from unibus.client._attention.questions import QuestionState, is_from_person
from unibus.client.messages import START, Message, Position, frame_of, status_of
from unibus.model.questions import normalize_reply

MAX_PER_SOURCE, MAX_PER_SENDER = 100, 500  # questions, and alerts, of one room
MAX_SENDER_BYTES, SMALL_BYTES = 4 * 2**20, 2048  # small ones are bounded by their number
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
    started_at: dict[str, AwareDatetime] = {}  # of each series, by the id of its latest message


def stored_at(message: Message) -> datetime:
    """Return when the server stored a message. Unlike `sent_at`, no member can choose it."""
    return _EPOCH + timedelta(microseconds=frame_of(message).checkpoint.stored_at)


def is_relevant(message: Message) -> bool:
    """Return whether a message could change any item."""
    return bool(message.reply_to or message.question or "sequence-id" in message.headers) or opens_series(message)


def _is_open(state: AlertState | QuestionState, now: datetime) -> bool:
    return state.is_open if isinstance(state, AlertState) else state.status(now) in {"open", "answered"}


def _parts(state: AlertState | QuestionState) -> set[Message]:
    if isinstance(state, QuestionState):
        return {state.message, *state._replies}
    parts = state.first, state.changed, state.message, state._acknowledgement, state._resolution, state._end
    return set(filter(None, parts))


class OpenItems:
    """The state of a room's questions and alerts, computed from its messages. Provisional.

    `Room.open_items` returns one that has read the room. Of each kind, it keeps 100 items for each sender and source,
    and 500 or 4 MiB for each sender, so a flood hides only its own. Closed items are forgotten first.

    Args:
        may_write: The room's `Room.may_write`.

    Attributes:
        questions: The open and the recently closed questions, oldest first, by message id.
        alerts: The open and the recently closed series, oldest first, by `series_of`.
    """

    def __init__(self, may_write: Callable[[str], bool]) -> None:
        self.questions: dict[str, QuestionState] = {}
        self.alerts: dict[str, AlertState] = {}
        self._may_write = may_write
        self._last: Message | None = None
        self._gaps: dict[str, datetime] = {}  # each sentence, and the time of the latest message that it may hide

    @property
    def position(self) -> Position:
        """The position of the last message that was applied. Continue after it."""
        return self._last.position if self._last else START

    @staticmethod
    def series_of(message: Message) -> str:
        """Return a key that the messages of one sender, source and sequence id share, or else the message's id."""
        name = message.headers.get("sequence-id")
        return f"{message.sender_id} {message.source!r} {name}" if name else message.id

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
            self._make_space(self.questions, message)
            self.questions[message.id] = QuestionState(message, question, self._may_write)
        if message.footprint > SMALL_BYTES:
            self._limit_bytes(self.alerts, message)
            self._limit_bytes(self.questions, message)

    def waiting(self, user_id: str, now: datetime, max_age: int | None) -> list[QuestionState | AlertState]:
        """List what needs a person. Do not call it for an archived room, where nobody can close anything.

        Args:
            user_id: The person's id.
            now: The current time, with a time zone.
            max_age: That of `Room.retention`. Older items are left out.

        Returns:
            The unanswered questions that they may answer, and then the open alerts.
        """
        questions = self.questions.values() if self._may_write(user_id) else ()
        states: list[QuestionState | AlertState] = [
            *(state for state in questions if user_id in state.question.approvers and state.status(now) == "open"),
            *(state for state in self.alerts.values() if state.is_open),
        ]
        return [state for state in states if not max_age or (now - stored_at(state.message)).total_seconds() < max_age]

    def gaps(self, now: datetime) -> list[str]:
        """Return a sentence for each reason why `waiting` may be incomplete at `now`."""
        return [text for text, at in self._gaps.items() if now - at < LOOK_BACK]

    def save(self, now: datetime) -> str:
        """Return a text from which `Room.open_items` continues. It has positions and ids, but no content.

        Args:
            now: The current time, with a time zone.
        """
        questions = (state for state in self.questions.values() if _is_open(state, now))
        messages, alerts = [item for state in questions for item in (state.message, *state._replies)], []
        starts = {}
        for state in self.alerts.values():
            # Whoever closed it with a reply could delete that, and would so have hidden it without leaving a name.
            reply = None if state._end else state.resolution
            if state.is_open or (reply and now - stored_at(reply) < LOOK_BACK):
                parts = state.first, state.changed, state.message, state.acknowledgement, state.resolution
                messages += filter(None, parts)
                alerts.append(([part and part.id for part in parts], state._repeats))
                starts[state.message.id] = state._started_at
        saved = {"messages": {item.id: item.position.sequence for item in messages}, "alerts": alerts}
        end = {"position": self.position, "stored_at": stored_at(self._last) if self._last else _EPOCH}
        return SavedItems.model_validate({**saved, **end, "gaps": self._gaps, "started_at": starts}).model_dump_json()

    def _make_space(self, states: dict[str, _State], new: Message) -> None:
        own = {key: state for key, state in states.items() if state.message.sender_id == new.sender_id}
        now, source, sources = stored_at(new), new.source, {key: state.message.source for key, state in own.items()}
        crowded = [key for key in own if sources[key] == source]
        if len(crowded) < MAX_PER_SOURCE and len(own) < MAX_PER_SENDER:
            return
        crowded = crowded if len(crowded) >= MAX_PER_SOURCE else list(own)
        victim = next((key for key in crowded if not _is_open(own[key], now)), None)
        if victim is None:
            counts = Counter(sources[key] for key in crowded)
            victim = max(crowded, key=lambda key: counts[sources[key]])  # the oldest of the busiest source
            self._gaps[f"{new.handle} had so many open items that older ones are not listed"] = now
        del states[victim]

    def _limit_bytes(self, states: dict[str, _State], new: Message) -> None:
        sizes, sources, now = {}, Counter[str | None](), stored_at(new)
        for key, state in states.items():
            if state.message.sender_id == new.sender_id:  # only its own count, or a long reply could hide an item
                sizes[key] = sum(part.footprint for part in _parts(state) if part.sender_id == new.sender_id)
                sources[state.message.source] += sizes[key]

        def rank(key: str) -> tuple[bool, int, int]:
            return not _is_open(states[key], now), sources[states[key].message.source], sizes[key]

        while sources.total() > MAX_SENDER_BYTES:
            state = states.pop(victim := max(sizes, key=rank))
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
        if (state := self.alerts.get(series)) and status_of(message) == "resolved":
            state._add_resolution(message)
        elif state and state.is_open:
            state._update(message)
        elif opens_series(message):
            if self.alerts.pop(series, None) is None:
                self._make_space(self.alerts, message)
            self.alerts[series] = AlertState(message, message, message)
