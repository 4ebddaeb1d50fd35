"""What the interface remembers between launches. It is the same in every browser and on every port."""

import logging
from collections.abc import Mapping
from pathlib import Path
from typing import Literal, Self

from pydantic import BaseModel

from unibus import Message, Position
from unibus._util.versions import FileFormat
from unibus.errors import UnibusError

START = Position(0, 0)
Theme = Literal["system", "light", "dark"]
NotificationLevel = Literal["all", "mentions", "none"]
LOCAL_OUTLET = "local"
MAX_REMEMBERED = 100  # opened messages, and typed ones, of one room
_SILENCED = {"none": "Silenced, even for urgent alerts", "mentions": "Only mentions and urgent alerts"}
_FORMAT = FileFormat("preferences file", "settings, read marks and the list of compared fingerprints start empty")
_log = logging.getLogger(__name__)


class Preferences(BaseModel):
    """The theme, the last room used, the compared fingerprints, and room settings.

    Attributes:
        opened: By room, the messages after the read position that were opened from their notifications.
        notify_after: By room, the end of its old history, or its last position when the level was set.
        notified: By outlet, and then by room and kind of message, the position up to which all were delivered.
        shown: By outlet, when it got each open series, by the hash of its tag, and each room's latest reminder.
        remind_from: By room and message id, when an open urgent alert was first seen, or None once it was opened.
        typed: By room and message id, the positions of this user's latest messages, to recognize replies to them.
        open_items: By room, the result of `OpenItems.save`.
        unread: By room, a `SavedUnread` as JSON.
        invite_rooms: By open invite, the rooms to which its user will be added.
        last_reset: The id of the last `unibus ui hosted reset` that has cleared the notification levels.
    """

    theme: Theme = "system"
    last_room: str | None = None
    read: dict[str, Position] = {}
    opened: dict[str, set[Position]] = {}
    notification_levels: dict[str, NotificationLevel] = {}
    notify_after: dict[str, Position] = {}
    notified: dict[str, dict[str, Position]] = {LOCAL_OUTLET: {}}
    shown: dict[str, dict[str, float]] = {}
    remind_from: dict[str, dict[str, float | None]] = {}
    typed: dict[str, dict[str, Position]] = {}
    open_items: dict[str, str] = {}
    unread: dict[str, str] = {}
    invite_rooms: dict[str, list[str]] = {}
    verified: set[str] = set()
    last_reset: str = ""

    def level(self, room: str) -> NotificationLevel:
        """Return what the user wants to be notified of in a room. `mentions` includes urgent alerts."""
        return self.notification_levels.get(room, "all")

    def read_position(self, room: str) -> Position:
        """Return the position up to which the user has read a room, in any browser."""
        return self.read.get(room, START)

    def has_read(self, message: Message) -> bool:
        """Return whether the user has read a message, in any browser."""
        room = message.room_id
        return message.position <= self.read_position(room) or message.position in self.opened.get(room, ())

    def mark_read(self, room: str, position: Position, *, only: bool = False) -> None:
        """Record that the user has read up to a message, or `only` that one."""
        if not only:
            self.read[room] = max(self.read_position(room), position)
        opened = self.opened.pop(room, set()) | {position}
        later = sorted(item for item in opened if item > self.read_position(room))
        if later:
            self.opened[room] = set(later[-MAX_REMEMBERED:])

    def remember_typed(self, message: Message) -> None:
        """Record one of the user's own messages."""
        typed = self.typed.setdefault(message.room_id, {})
        typed[message.id] = message.position
        if len(typed) > MAX_REMEMBERED:
            del typed[min(typed, key=typed.__getitem__)]

    def rewind(self, room: str, end: Position) -> None:
        """Forget what came after `end`. After a restore of the server, new messages may get those positions."""
        if opened := self.opened.get(room):
            opened -= {position for position in opened if position > end}
        for positions in (self.read, self.notify_after, *self.notified.values()):
            positions |= {key: min(value, end) for key, value in positions.items() if key.startswith(room)}

    def describe_silenced(self, labels: Mapping[str, str] | None) -> str:
        """Say which rooms do not notify of every message, or return "" if all do.

        Args:
            labels: The names of the user's rooms, by id. If they are not known, ids are shown.
        """
        if labels is None:
            labels = {room: room for room in self.notification_levels}
        sentences = []
        for level, heading in _SILENCED.items():
            rooms = sorted(label for room, label in labels.items() if self.notification_levels.get(room) == level)
            if rooms:
                sentences.append(f"{heading}: {', '.join(rooms)}.")
        return " ".join(sentences)

    @classmethod
    def load(cls, path: Path) -> Self:
        """Read the file, or return the defaults if there is none."""
        return _FORMAT.load(path, cls.model_validate) or cls()

    def save(self, path: Path) -> None:
        """Write the file. A failure is only logged, because chat works without it."""
        try:
            _FORMAT.save(path, self.model_dump(mode="json"))
        except UnibusError as error:
            _log.warning("cannot save the preferences: %s", error.message)
