"""Decides which messages notify the user, and merges them until a page takes them."""

from collections import defaultdict, deque
from datetime import UTC, datetime, timedelta

from unibus import Message, Position, Room
from unibus._facade import START
from unibus.apps.notification import DEFAULT_PRIORITY, URGENT, read_priority
from unibus.apps.ui.preferences import NotificationLevel, Preferences
from unibus.apps.ui.views.messages import mentions_user
from unibus.apps.ui.views.notifications import IMPORTANT, Kind, NotificationView, notification_view

MAX_MESSAGES = 100  # of each kind; the page shows this count as "99+"
MAX_MISSED_AGE = timedelta(hours=1)


def classify(priority: int, *, mentioned: bool) -> Kind:
    """Return a message's kind. Only messages of one kind are merged, so that chat cannot bury an alert."""
    if priority == URGENT:
        return "urgent"
    if mentioned:
        return "mention"
    if priority == DEFAULT_PRIORITY:
        return "normal"
    return "high" if priority > DEFAULT_PRIORITY else "low"


class NotificationQueue:
    """One room's messages that no page has notified of yet. They wait here while no page is open."""

    def __init__(self, room: Room, handle: str, preferences: Preferences) -> None:
        self._room = room
        self._handle = handle
        self._preferences = preferences
        self._waiting: defaultdict[Kind, deque[Message]] = defaultdict(lambda: deque(maxlen=MAX_MESSAGES))
        self._important: deque[Message] = deque(maxlen=MAX_MESSAGES)
        self.latest: str | None = None  # the id of the last waiting message

    @property
    def level(self) -> NotificationLevel:
        """What the user wants to be notified of. `mentions` includes urgent alerts."""
        return self._preferences.notification_levels.get(self._room.id, "all")

    @property
    def _read(self) -> Position:
        return self._preferences.read.get(self._room.id, START)

    def _is_wanted(self, kind: Kind) -> bool:
        return self.level == "all" or (self.level == "mentions" and kind in IMPORTANT)

    def _was_missed(self, message: Message) -> bool:
        return message.position > self._read and datetime.now(UTC) - message.sent_at < MAX_MISSED_AGE

    def add(self, message: Message, *, live: bool) -> None:
        """Add an incoming message. Of those from before this launch, only recent, unread, important ones notify."""
        kind = classify(read_priority(message.headers), mentioned=mentions_user(message, self._handle))
        if kind in IMPORTANT:
            self._important.append(message)
        if self._is_wanted(kind) and (live or (kind in IMPORTANT and self._was_missed(message))):
            self._waiting[kind].append(message)
            self.latest = message.id

    def take(self) -> list[NotificationView]:
        """Remove the waiting messages, and return one notification for each kind."""
        views = []
        for kind in filter(self._is_wanted, self._waiting):
            # A page marks what it shows as read, even if nobody is at the screen.
            due = [message for message in self._waiting[kind] if kind == "urgent" or message.position > self._read]
            if messages := [message for message in due if not message.deleted]:
                views.append(notification_view(kind, messages))
        self._waiting.clear()
        self.latest = None
        return views

    def count_important(self) -> int:
        """Return the number of unread mentions and urgent alerts."""
        read = self._read
        return sum(message.position > read and not message.deleted for message in self._important)

    def discard_from(self, sequence: int) -> None:
        """Stop counting the messages that a restore of the server has lost."""
        while self._important and self._important[-1].position.sequence >= sequence:
            self._important.pop()
