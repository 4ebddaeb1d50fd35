"""What a room's messages mean for one user: its open items and its unread messages. No I/O.

Each message is applied once, in order. Everything else is derived in `Summary`, which is computed after a change or a
deadline, however many pages and phones ask for it. See decision 0087.
"""

import math
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from itertools import takewhile

from pydantic import BaseModel

from unibus import AlertState, Client, Message, OpenItems, Position, QuestionState, Room
from unibus.apps.ui.preferences import START, NotificationLevel, Preferences
from unibus.apps.ui.rooms.unread import IMPORTANT, KINDS, Entry, Kind, UnreadMessages, classify
from unibus.apps.ui.views.messages import asks_user, is_incoming, mentions_user
from unibus.model.alerts import URGENT, read_priority

MAX_HISTORY_AGE = timedelta(days=1)  # in a room that is new to this interface, older messages do not notify
_NOTIFIED_KINDS: dict[NotificationLevel, tuple[Kind, ...]] = {
    "all": KINDS,
    "mentions": (*IMPORTANT, "resolved"),
    "none": (),
}


class SavedUnread(BaseModel):
    """The last message that was applied, and those up to it that were unread and still news."""

    position: Position
    messages: set[Position]


@dataclass(frozen=True, slots=True)
class Summary:
    """Everything that pages and notifications need from a room's state.

    Attributes:
        important: The number of unread mentions and urgent alerts.
        wanted: The messages that may notify, oldest first. Of those with one sequence id, that is the latest.
        waiting: The questions and alerts that need this user.
        unattended: The open urgent alerts that nobody has acknowledged, oldest first.
        gaps: A sentence for each reason why `waiting` may be incomplete.
        version: Changes with any item's state.
        expires_at: When time alone will change it, in Unix seconds, or infinity.
    """

    important: int
    wanted: dict[Kind, list[Entry]]
    waiting: list[QuestionState | AlertState]
    unattended: list[AlertState]
    gaps: list[str]
    version: str
    expires_at: float


class RoomState:
    """Folds a room's messages for the user of `client`.

    Args:
        client: The user's client.
        room: The room.
        preferences: The user's read marks and notification levels.
        max_bytes: The limit for the unread messages of each kind.
        history_end: The room's last message when this launch began to follow it.
        items: All open items. Without them, the state is only a stand-in while they load: it is not `complete`.

    Attributes:
        position: That of the last message that was applied.
        notifies_history: Whether the messages up to `history_end` may notify. A stand-in cannot tell which are repeats.
    """

    def __init__(
        self,
        client: Client,
        room: Room,
        preferences: Preferences,
        max_bytes: int,
        history_end: Position,
        items: OpenItems | None = None,
    ) -> None:
        self.items = items or OpenItems(room.may_write)
        self.complete = items is not None
        self.position = START
        self.notifies_history = self.complete
        self._client = client
        self._room = room
        self._preferences = preferences
        self._history_end = history_end
        self._user = client.user_id
        self._handle = client.user.handle
        self._is_new = room.id not in preferences.notify_after
        self._old_before = datetime.now(UTC) - MAX_HISTORY_AGE
        self._unread = UnreadMessages(max_bytes, self._is_settled)
        self._summary: Summary | None = None
        self._summary_inputs: object = None

    def add(self, message: Message) -> None:
        """Apply the room's next message."""
        self.position = message.position
        if message.position > self.items.position:  # they were loaded up to the room's end
            self.items.add(message)
        if not is_incoming(message, self._user):
            self._preferences.remember_typed(message)
            return
        mentioned = self._is_mentioned(message)
        if self._is_news(message, mentioned=mentioned):
            is_old = self._is_new and message.position <= self._history_end and message.sent_at < self._old_before
            self._unread.add(classify(message, mentioned=mentioned), Entry(message, is_old))

    def _is_mentioned(self, message: Message) -> bool:
        is_reply_to_user = message.reply_to in self._preferences.typed.get(self._room.id, ())
        return is_reply_to_user or asks_user(message, self._user) or mentions_user(message, self._handle)

    def _is_news(self, message: Message, *, mentioned: bool) -> bool:
        question = self.items.questions.get(message.reply_to or "")
        if question and question.closing_id == message.id and question.answer:
            return question.answer.sender_id != self._user  # otherwise it only confirms their own answer
        # Repeats are left out, or they would displace the message that they repeat. But until the series' last change
        # is known, what looks like a repeat may be a recurrence.
        if self.complete and self._is_settled(message):
            return False
        is_acknowledgement = OpenItems.is_command(message) and not message.alert
        return mentioned or not is_acknowledgement

    def _is_settled(self, message: Message) -> bool:
        """Return whether a message is known to be no news: a repeat, or an item that needs nobody any more."""
        state = self.items.alerts.get(OpenItems.series_of(message))
        if state is None:
            return self._has_ended(message)
        if message.position <= state.message.position:
            return bool(state.acknowledgement or state.resolution) or message.position > state.changed.position
        has_closed = state.resolution is not None and state.resolution.id == message.id
        return not has_closed and classify(message, mentioned=False) == "resolved"

    def _has_ended(self, message: Message) -> bool:
        """Return whether a message is a question that is known to need no answer."""
        question = message.question
        if question is None:
            return False
        now = datetime.now(UTC)
        if state := self.items.questions.get(message.id):
            return state.status(now) != "open"
        return question.deadline <= now or (self.complete and not self.items.gaps(now))

    def take_over(self, stand_in: "RoomState") -> None:
        """Keep what only the stand-in knows: what was notified meanwhile, and the items that had already ended."""
        sent = {entry.message.id: entry.sent for entry in stand_in._unread}  # noqa: SLF001 - the same class
        for entry in self._unread:
            entry.sent = sent.get(entry.message.id, entry.sent)
        closed_questions = {key: item for key, item in stand_in.items.questions.items() if item.closed}
        closed_alerts = {key: item for key, item in stand_in.items.alerts.items() if not item.is_open}
        self.items.questions = closed_questions | self.items.questions
        self.items.alerts = closed_alerts | self.items.alerts
        # A sender chooses the time, so old history ends at the first message that is not old.
        ordered = sorted(self._unread, key=lambda entry: entry.message.position)
        history = [entry.message.position for entry in takewhile(lambda entry: entry.old, ordered)]
        notify_after = self._preferences.notify_after
        notify_after[self._room.id] = max([notify_after.get(self._room.id, START), *history])

    def save(self) -> None:
        """Put positions and ids, but no content, into the preferences, so that the next launch continues from here."""
        read = self._preferences.read_position(self._room.id)
        unread = {entry.message.position for kind in KINDS for entry in self._unread.news(kind, read)}
        self._preferences.unread[self._room.id] = SavedUnread(position=self.position, messages=unread).model_dump_json()
        self._preferences.open_items[self._room.id] = self.items.save(datetime.now(UTC))

    def summarize(self) -> Summary:
        """Return the current summary. It is the same object until something that it depends on has changed."""
        preferences = self._preferences
        room_id = self._room.id
        inputs = (
            self.position,
            self.notifies_history,
            self._room.change_count,  # deletions, roles and retention
            self._client.admin.directory.sequence,  # revocations
            preferences.read_position(room_id),
            frozenset(preferences.opened.get(room_id, ())),
            preferences.level(room_id),
            preferences.notify_after.get(room_id),
        )
        now = datetime.now(UTC)
        if self._summary is None or inputs != self._summary_inputs or now.timestamp() >= self._summary.expires_at:
            self._summary = self._compute_summary(now)
            self._summary_inputs = inputs
        return self._summary

    def _compute_summary(self, now: datetime) -> Summary:
        read = self._preferences.read_position(self._room.id)
        news = {kind: self._unread.news(kind, read) for kind in KINDS}
        important = [entry for kind in IMPORTANT for entry in news[kind]]
        max_age = self._room.retention.max_age
        is_active = self._room.role is not None and not self._room.archived
        gaps = self.items.gaps(now, max_age) if self.complete else ["still being read"]
        next_change = self.items.next_change(now, max_age)
        return Summary(
            important=sum(not self._preferences.has_read(entry.message) for entry in important),
            wanted=self._choose_wanted(news),
            waiting=self.items.waiting(self._user, now, max_age) if is_active else [],
            unattended=self._list_unattended(),
            gaps=gaps,
            version=self._hash_items(now, gaps),
            expires_at=next_change.timestamp() if next_change else math.inf,
        )

    def _choose_wanted(self, news: dict[Kind, list[Entry]]) -> dict[Kind, list[Entry]]:
        start = self._preferences.notify_after.get(self._room.id, START)
        if not self.notifies_history:
            start = max(start, self._history_end)
        kinds = _NOTIFIED_KINDS[self._preferences.level(self._room.id)]
        found = {kind: [entry for entry in news[kind] if entry.message.position > start] for kind in kinds}
        in_series = [entry for entries in found.values() for entry in entries if entry.series]
        latest = {entry.series: entry for entry in sorted(in_series, key=lambda entry: entry.message.position)}
        if not self.complete:  # a resolution may turn out to be older than the failure
            found.pop("resolved", None)

        def is_wanted(entry: Entry) -> bool:
            is_replaced = latest.get(entry.series, entry) is not entry
            return not (is_replaced or entry.old or self._preferences.has_read(entry.message))

        return {kind: list(filter(is_wanted, entries)) for kind, entries in found.items()}

    def _list_unattended(self) -> list[AlertState]:
        untaken = [state for state in self.items.alerts.values() if state.is_open and not state.acknowledgement]
        urgent = [state for state in untaken if read_priority(state.message.headers) == URGENT]
        return sorted(urgent, key=lambda state: state.message.position)

    def _hash_items(self, now: datetime, gaps: list[str]) -> str:
        questions = [
            (key, state.status(now), state.answer and state.answer.id) for key, state in self.items.questions.items()
        ]
        alerts = [
            (state.message.position, state.is_open, not state.acknowledgement) for state in self.items.alerts.values()
        ]
        return str(hash((*questions, *alerts, *gaps)))

    def reminder_starts(self, now: float) -> dict[Message, float]:
        """Return the unattended alerts that this user has not opened and wants to be reminded of, oldest first.

        Each has the time at which this interface first saw it, in Unix seconds, because senders choose their own times.
        """
        if not self.complete:
            return {}
        preferences = self._preferences
        known = preferences.remind_from.get(self._room.id, {})
        max_age = self._room.retention.max_age or math.inf
        starts: dict[str, float | None] = {}
        found = {}
        for state in self.summarize().unattended:
            opened = preferences.has_read(state.changed) or preferences.has_read(state.message)
            start = None if opened else known.get(state.changed.id, now)
            starts[state.changed.id] = start
            if start is not None and now - start < max_age:
                found[state.message] = start
        preferences.remind_from[self._room.id] = starts
        is_silent = preferences.level(self._room.id) == "none" or not self._room.role or self._room.archived
        return {} if is_silent else found
