"""A room's unread messages. Only the latest of each kind are kept, so that chat cannot bury an alert."""

import math
import time
from collections import Counter, deque
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from itertools import chain, takewhile
from operator import attrgetter
from typing import get_args

from unibus import Client, Message, OpenItems, Position, Room
from unibus.apps.ui.items import RoomItems
from unibus.apps.ui.notifications.notice import MAX_COUNT, Kind
from unibus.apps.ui.preferences import START, NotificationLevel, Preferences
from unibus.apps.ui.views.messages import asks_user, is_incoming, mentions_user
from unibus.model.alerts import DEFAULT_PRIORITY, URGENT, read_priority

KINDS: tuple[Kind, ...] = get_args(Kind)
IMPORTANT: tuple[Kind, ...] = ("urgent", "mention")
MAX_HISTORY_AGE = timedelta(days=1)  # in a room that is new to this interface, older messages do not notify


def classify(message: Message, *, mentioned: bool) -> Kind:
    """Return a message's kind. Only messages of one kind are merged."""
    priority = read_priority(message.headers)
    if (alert := message.alert) and alert.status == "resolved":
        return "resolved"
    if priority == URGENT:
        return "urgent"
    if mentioned:
        return "mention"
    if priority == DEFAULT_PRIORITY:
        return "normal"
    return "high" if priority > DEFAULT_PRIORITY else "low"


def series_tag(message: Message) -> str | None:
    """Return the tag that the notices of a series share, or None without a sequence id."""
    return OpenItems.series_of(message) if message.headers.get("sequence-id") else None


def _is_acknowledgement(message: Message) -> bool:
    """Return whether a message only acknowledges or resolves an alert. One that comes too late is no news either."""
    return OpenItems.is_command(message) and not message.alert


@dataclass(slots=True, eq=False)
class Entry:
    """An incoming message.

    Attributes:
        series: Set if it has a sequence id.
        old: It is history of a room that is new to this interface, and only counted.
        stored: It is from before this launch.
        sent: By outlet, the tag with which it was notified.
    """

    message: Message
    series: str | None
    old: bool
    stored: bool = False
    sent: dict[str, str] = field(default_factory=dict)


class Unread:
    """Collects a room's incoming messages, oldest first.

    Attributes:
        label: The room's name, made unique among the user's rooms.
        complete: The unread history has been added.
    """

    def __init__(self, client: Client, room: Room, preferences: Preferences, items: RoomItems, max_bytes: int) -> None:
        self.room = room
        self.label = room.name
        self.complete = False
        self.watched_until = 0.0  # on the monotonic clock
        self._user = client.user_id
        self._handle = client.user.handle
        self._preferences = preferences
        self._items = items
        self._max_bytes = max_bytes
        self._is_new = room.id not in preferences.notify_after
        self._history_before = datetime.now(UTC) - MAX_HISTORY_AGE
        self._entries: dict[Kind, deque[Entry]] = {kind: deque() for kind in KINDS}

    @property
    def is_watched(self) -> bool:
        """Whether someone is at a tab that shows this room's new messages. Notifications wait meanwhile."""
        return time.monotonic() < self.watched_until

    @property
    def level(self) -> NotificationLevel:
        """What the user wants to be notified of. `mentions` includes urgent alerts."""
        return self._preferences.notification_levels.get(self.room.id, "all")

    @property
    def read(self) -> Position:
        """The position up to which the user has read, in any browser."""
        return self._preferences.read.get(self.room.id, START)

    @property
    def _notify_after(self) -> Position:
        return self._preferences.notify_after.get(self.room.id, START)

    def add(self, message: Message, *, stored: bool = False) -> None:
        """Add the next message. `stored` means that it is from before this launch."""
        typed = self._preferences.typed.setdefault(self.room.id, {})
        if not is_incoming(message, self._user):
            typed[message.id] = message.position
            if len(typed) > MAX_COUNT:
                del typed[min(typed, key=typed.__getitem__)]
            return
        mentioned = message.reply_to in typed or asks_user(message, self._user) or mentions_user(message, self._handle)
        # Repeats are left out here too, or they would displace the message that they repeat. But until the series'
        # last change is known, what looks like a repeat may be a recurrence.
        is_settled = self._items.complete and self._is_settled(message)
        if not is_settled and (mentioned or not _is_acknowledgement(message)):
            old = stored and self._is_new and message.sent_at < self._history_before
            entries = self._entries[classify(message, mentioned=mentioned)]
            self._append(entries, Entry(message, series_tag(message), old, stored))

    def _append(self, entries: deque[Entry], entry: Entry) -> None:
        """Keep at most `MAX_COUNT`, of which the earlier ones fit into the limit in bytes."""
        while sum(item.message.footprint for item in entries) > self._max_bytes:
            entries.remove(self._least_important(entries, lambda message: message.footprint))
        entries.append(entry)
        if len(entries) > MAX_COUNT:
            entries.remove(self._least_important(entries, lambda _: 1))

    def _least_important(self, entries: deque[Entry], cost: Callable[[Message], int]) -> Entry:
        """Choose among the messages of the costliest sender and source, so that a flood displaces only its own.

        Those that their series no longer needs go first. Then the lowest priority, the highest cost and the oldest do.
        """
        own = list(entries)
        for origin in (attrgetter("sender_id"), attrgetter("source")):
            totals = Counter[str | None]()
            for entry in own:
                totals[origin(entry.message)] += cost(entry.message)
            [(costliest, _)] = totals.most_common(1)
            own = [entry for entry in own if origin(entry.message) == costliest]
        news = {entry.series: entry for entry in own if entry.series and not self._is_settled(entry.message)}

        def rank(entry: Entry) -> tuple[bool, int, int]:
            is_needed = entry.series is None or news.get(entry.series) is entry
            return is_needed, read_priority(entry.message.headers), -cost(entry.message)

        return min(own, key=rank)

    def _is_settled(self, message: Message) -> bool:
        """Return whether a message is known to be no news: a repeat, or an alert that was acknowledged or resolved."""
        if (state := self._items.state.alerts.get(OpenItems.series_of(message))) is None:
            return self._items.has_ended(message)
        if message.position <= state.message.position:
            return bool(state.acknowledgement or state.resolution) or message.position > state.changed.position
        has_closed = state.resolution is not None and state.resolution.id == message.id
        return not has_closed and classify(message, mentioned=False) == "resolved"

    def prepend(self, older: "Unread") -> None:
        """Add the rest of the unread history."""
        for kind, entries in older._entries.items():  # noqa: SLF001 - the same class
            for entry in self._entries[kind]:
                self._append(entries, entry)
            self._entries[kind] = entries
        # A sender chooses the time, so old history ends at the first message that is not old.
        ordered = sorted(chain(*self._entries.values()), key=lambda entry: entry.message.position)
        history = [entry.message.position for entry in takewhile(lambda entry: entry.old, ordered)]
        self._preferences.notify_after[self.room.id] = max([self._notify_after, *history])
        self.complete = True

    def mark_read(self, position: Position, *, only: bool = False) -> None:
        """Record that the user has read up to a message, or `only` that one."""
        opened = self._preferences.opened.pop(self.room.id, set()) | {position}
        if not only:
            self._preferences.read[self.room.id] = max(self.read, position)
        if opened := {item for item in opened if item > self.read}:
            self._preferences.opened[self.room.id] = set(sorted(opened)[-MAX_COUNT:])

    def _list(self, kind: Kind) -> list[Entry]:
        entries, read = self._entries[kind], self.read
        while entries and entries[0].message.position <= read:
            entries.popleft()
        return [entry for entry in entries if not (entry.message.deleted or self._is_settled(entry.message))]

    def count_important(self) -> int:
        """Return the number of unread mentions and urgent alerts."""
        return sum(not self._preferences.has_read(entry.message) for kind in IMPORTANT for entry in self._list(kind))

    def wanted(self) -> dict[Kind, list[Entry]]:
        """Return the messages that may notify, oldest first. Of those with one sequence id, that is the latest."""
        start = self._notify_after
        kinds = {"all": KINDS, "mentions": (*IMPORTANT, "resolved"), "none": ()}[self.level]
        found = {kind: [entry for entry in self._list(kind) if entry.message.position > start] for kind in kinds}
        in_series = (entry for entries in found.values() for entry in entries if entry.series)
        latest = {entry.series: entry for entry in sorted(in_series, key=lambda entry: entry.message.position)}

        def is_wanted(entry: Entry) -> bool:
            if entry.series and entry.stored and not self._items.attempted.is_set():
                return False  # it may repeat an alert that is not loaded yet
            return latest.get(entry.series, entry) is entry and not (
                entry.old or self._preferences.has_read(entry.message)
            )

        if not self._items.complete:  # a resolution may turn out to be older than the failure
            found.pop("resolved", None)
        return {kind: list(filter(is_wanted, entries)) for kind, entries in found.items()}

    def unattended(self, now: float) -> dict[Message, float]:
        """Return the open urgent alerts that nobody has acknowledged and this user has not opened, oldest first.

        Each has the time at which this interface first saw it, because senders choose their own times.
        """
        if not self._items.complete:
            return {}
        known, starts, found = self._preferences.remind_from.get(self.room.id, {}), {}, {}
        max_age = self.room.retention.max_age or math.inf
        for state in sorted(self._items.state.alerts.values(), key=lambda state: state.message.position):
            if state.is_open and not state.acknowledgement and read_priority(state.message.headers) == URGENT:
                opened = any(map(self._preferences.has_read, (state.changed, state.message)))
                start = starts[state.changed.id] = None if opened else known.get(state.changed.id, now)
                if start is not None and now - start < max_age:
                    found[state.message] = start
        self._preferences.remind_from[self.room.id] = starts
        return found if self.level != "none" and self.room.role and not self.room.archived else {}

    def rewind(self, end: Position) -> None:
        """Forget what came after `end`. After a restore of the server, new messages may get those positions."""
        for entries in self._entries.values():
            while entries and entries[-1].message.position > end:
                entries.pop()
        preferences = self._preferences
        if opened := preferences.opened.get(self.room.id):
            opened -= {position for position in opened if position > end}
        for positions in (preferences.read, preferences.notify_after, *preferences.notified.values()):
            positions |= {key: min(value, end) for key, value in positions.items() if key.startswith(self.room.id)}
