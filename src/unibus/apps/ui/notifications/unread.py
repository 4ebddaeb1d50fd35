"""A room's unread messages. Only the latest of each kind are kept, so that chat cannot bury an alert."""

import time
from collections import deque
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import get_args

from unibus import Client, Message, Position, Room
from unibus._facade import START, directory_of
from unibus.apps.notification import DEFAULT_PRIORITY, URGENT, read_priority
from unibus.apps.ui.notifications.notice import MAX_COUNT, Kind
from unibus.apps.ui.preferences import NotificationLevel, Preferences
from unibus.apps.ui.views.messages import is_incoming, mentions_user

KINDS: tuple[Kind, ...] = get_args(Kind)
IMPORTANT: tuple[Kind, ...] = ("urgent", "mention")
MAX_HISTORY_AGE = timedelta(days=1)  # in a room that is new to this interface, older messages do not notify


def classify(priority: int, *, mentioned: bool) -> Kind:
    """Return a message's kind. Only messages of one kind are merged."""
    if priority == URGENT:
        return "urgent"
    if mentioned:
        return "mention"
    if priority == DEFAULT_PRIORITY:
        return "normal"
    return "high" if priority > DEFAULT_PRIORITY else "low"


@dataclass(slots=True, eq=False)
class Entry:
    """A message. `series` is set if it has a sequence id, and `sent` has the tag with which each outlet notified it."""

    message: Message
    series: str | None
    sent: dict[str, str] = field(default_factory=dict)


class Unread:
    """Collects a room's incoming messages, oldest first.

    Attributes:
        label: The room's name, made unique among the user's rooms.
        complete: The unread history has been added.
    """

    def __init__(self, client: Client, room: Room, preferences: Preferences) -> None:
        self.room = room
        self.label = room.name
        self.complete = False
        self.watched_until = 0.0  # on the monotonic clock
        self._user = client.user_id
        self._handle = directory_of(client).handle_of(client.user_id)
        self._preferences = preferences
        self._is_new = room.id not in preferences.notify_after
        self._history_before = datetime.now(UTC) - MAX_HISTORY_AGE
        self._entries: dict[Kind, deque[Entry]] = {kind: deque(maxlen=MAX_COUNT) for kind in KINDS}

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
        if stored and self._is_new and message.sent_at < self._history_before:
            self._preferences.notify_after[self.room.id] = max(self._notify_after, message.position)
        if is_incoming(message, self._user):
            headers = message.headers
            kind = classify(read_priority(headers), mentioned=mentions_user(message, self._handle))
            series = headers.get("sequence-id") and f"{self.room.id} {message.sender_id} {headers['sequence-id']}"
            self._entries[kind].append(Entry(message, series))

    def prepend(self, older: "Unread") -> None:
        """Add the rest of the unread history."""
        for kind, entries in older._entries.items():  # noqa: SLF001 - the same class
            self._entries[kind] = deque([*entries, *self._entries[kind]], MAX_COUNT)
        self._preferences.notify_after.setdefault(self.room.id, START)
        self.complete = True

    def _list(self, kind: Kind) -> list[Entry]:
        entries, read = self._entries[kind], self.read
        while entries and entries[0].message.position <= read:
            entries.popleft()
        return [entry for entry in entries if not entry.message.deleted]

    def count_important(self) -> int:
        """Return the number of unread mentions and urgent alerts."""
        return sum(len(self._list(kind)) for kind in IMPORTANT)

    def wanted(self) -> dict[Kind, list[Entry]]:
        """Return the messages that may notify, oldest first. Of those with one sequence id, that is the latest."""
        start = self._notify_after
        kinds = {"all": KINDS, "mentions": IMPORTANT, "none": ()}[self.level]
        found = {kind: [entry for entry in self._list(kind) if entry.message.position > start] for kind in kinds}
        in_series = (entry for entries in found.values() for entry in entries if entry.series)
        latest = {entry.series: entry for entry in sorted(in_series, key=lambda entry: entry.message.position)}
        return {
            kind: [item for item in items if latest.get(item.series, item) is item] for kind, items in found.items()
        }

    def rewind(self, end: Position) -> None:
        """Forget what came after `end`. After a restore of the server, new messages may get those positions."""
        for entries in self._entries.values():
            while entries and entries[-1].message.position > end:
                entries.pop()
        preferences = self._preferences
        for positions in (preferences.read, preferences.notify_after, *preferences.notified.values()):
            positions |= {key: min(value, end) for key, value in positions.items() if key.startswith(self.room.id)}
