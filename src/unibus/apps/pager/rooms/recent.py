"""Keeps a room's latest messages in memory, within limits on their number and size."""

from collections import deque
from collections.abc import Iterator

from unibus import Message, Position, Room
from unibus.apps.pager.preferences.read_marks import START


class RecentMessages:
    """Iterates from the oldest message to the newest.

    Attributes:
        after: Every message after this position is in memory.
        max_bytes: Beyond this size, only the newest message is kept.
        lost_count: How many of the messages a restore of the server has removed.
    """

    def __init__(self, room: Room, max_count: int, max_bytes: int) -> None:
        self.after = START
        self.lost_count = 0
        self.max_bytes = max_bytes
        self._room = room
        self._max_count = max_count
        self._messages: deque[Message] = deque()
        self._bytes = 0
        self._last_evicted = START

    def __iter__(self) -> Iterator[Message]:
        return iter(self._messages)

    @property
    def oldest(self) -> Message | None:
        """The first message in memory."""
        return self._messages[0] if self._messages else None

    @property
    def newest(self) -> Message | None:
        """The last message in memory."""
        return self._messages[-1] if self._messages else None

    @property
    def last(self) -> Position:
        """The position of the room's latest message."""
        return self._messages[-1].position if self._messages else self._last_evicted

    def covers(self, position: Position) -> bool:
        """Return whether all messages after `position` are in memory. A former member can read no others."""
        return position >= self.after or not self._room.role

    def list_after(self, position: Position) -> list[Message]:
        """Return the messages in memory that follow a position."""
        return [message for message in self._messages if message.position > position]

    def find(self, message_id: str) -> Message | None:
        """Return the message with an id, if that message is in memory."""
        return next((message for message in self._messages if message.id == message_id), None)

    def add(self, message: Message) -> None:
        """Append the room's next message, and evict the oldest messages that no longer fit."""
        self._messages.append(message)
        self._bytes += message.footprint
        while len(self._messages) > (1 if self._bytes > self.max_bytes else self._max_count):
            evicted = self._messages.popleft()
            self._bytes -= evicted.footprint
            self.after = evicted.position
            self._last_evicted = evicted.position

    def clear(self) -> None:
        """Start again as if the room were empty."""
        self._messages.clear()
        self._bytes = 0
        self.after = START
        self._last_evicted = START

    def drop_deleted(self) -> None:
        """Forget the messages that were deleted."""
        for message in [message for message in self._messages if message.deleted]:
            self._messages.remove(message)
        self._bytes = sum(message.footprint for message in self._messages)

    def drop_lost(self, sequence: int) -> None:
        """Forget the messages from `sequence` on, because a restore of the server has removed them."""
        while self._messages and self.last.sequence >= sequence:
            self._bytes -= self._messages.pop().footprint
            self.lost_count += 1
        self.after = min(self.after, Position(sequence, 0))
        if self._last_evicted.sequence >= sequence:
            self._last_evicted = START
