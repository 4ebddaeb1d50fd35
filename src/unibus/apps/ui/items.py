"""The state of a room's questions and alerts. A state is kept only if no reply that could change it was skipped."""

import asyncio
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime

from unibus import AlertState, Message, OpenItems, Position, QuestionState, Room


class RoomItems:
    """Folds the feed's messages, and older ones on demand. `read` returns the page after a position, or nothing.

    Attributes:
        state: It knows only the feed's latest messages until `complete`.
        complete: `load_open` has finished.
        attempted: Set once `load_open` has finished or failed. Notifications wait for this, and not for `complete`,
            so that a lasting error cannot silence them.
    """

    def __init__(self, room: Room, user: str, read: Callable[[Position], Awaitable[list[Message]]]) -> None:
        self.attempted = asyncio.Event()
        self._room = room
        self._user = user
        self._read = read
        self._lock = asyncio.Lock()
        self.reset()

    def reset(self) -> None:
        """Forget everything."""
        self.state, self.complete = OpenItems(self._room.may_write), False
        self._closed = OpenItems(self._room.may_write)  # from the history that `load` last read
        self._searched: set[Position] = set()

    async def load_open(self, saved: str | None) -> None:
        """Find all open items, starting from an earlier launch's `OpenItems.save` if there is one."""
        loaded = await self._room.open_items(saved)
        while page := await self._read(loaded.position):  # the feed has moved on meanwhile
            for message in page:
                loaded.add(message)
        # Items that were closed before `saved` are still needed for their cards.
        loaded.questions = {key: item for key, item in self.state.questions.items() if item.closed} | loaded.questions
        loaded.alerts = {key: item for key, item in self.state.alerts.items() if not item.is_open} | loaded.alerts
        self.state, self.complete = loaded, True

    def add(self, message: Message) -> bool:
        """Apply the feed's next message, and return whether it only confirms this user's own answer."""
        state = self.state.questions.get(message.reply_to or "")
        was_open = state is not None and not state.closed
        if message.position > self.state.position:  # `load_open` can be ahead of the feed
            self.state.add(message)
        return bool(state and was_open and state.closed and state.answer and state.answer.sender_id == self._user)

    def waiting(self) -> list[QuestionState | AlertState]:
        """Return what needs this user."""
        if self._room.archived or not self._room.role:
            return []
        return self.state.waiting(self._user, datetime.now(UTC), self._room.retention.max_age)

    def gaps(self) -> list[str]:
        """Return a sentence for each reason why `waiting` may be incomplete."""
        if not self.complete:
            return ["still being read"]
        return self.state.gaps(datetime.now(UTC), self._room.retention.max_age)

    def has_ended(self, message: Message) -> bool:
        """Return whether a message is a question that is known to need no answer."""
        if state := self.state.questions.get(message.id):
            return state.status(datetime.now(UTC)) != "open"
        if (question := message.question) is None:
            return False
        return question.deadline <= datetime.now(UTC) or (self.complete and not self.state.gaps(datetime.now(UTC)))

    def version(self) -> str:
        """Return a value that changes with any item's state, also when only time passes."""
        now = datetime.now(UTC)
        questions = [
            (key, item.status(now), item.answer and item.answer.id) for key, item in self.state.questions.items()
        ]
        alerts = [
            (item.message.position, item.is_open, not item.acknowledgement) for item in self.state.alerts.values()
        ]
        return str(hash((self.complete, *questions, *alerts, *self.gaps())))

    async def load(self, start: Position, positions: set[Position]) -> list[QuestionState | AlertState]:
        """Return the states of the items from `start` to the last of `positions`, where they can be known."""
        async with self._lock:
            known = {item.message.position for item in _list(self.state)}
            known |= {item.resolution.position for item in self.state.alerts.values() if item.resolution}
            if (missing := positions - known) - self._searched and self.complete and self._room.role:
                await self._read_closed(start, missing)
        # Until `complete`, the acknowledgement of an alert may be among the messages that are not read yet.
        items = [*_list(self._closed), *(_list(self.state) if self.complete else self.state.questions.values())]
        end = max(positions)
        return [item for item in items if start <= item.message.position and _first(item).position <= end]

    async def _read_closed(self, start: Position, positions: set[Position]) -> None:
        """Read up to one page after the last position. Only items that have ended are kept: `state` has the others."""
        state, older = self.state, OpenItems(self._room.may_write)
        after, last, now = Position(start.sequence, start.offset - 1), max(positions), datetime.now(UTC)
        while page := await self._read(after):
            for message in page:
                older.add(message)
            if after >= last:
                break
            after = page[-1].position
        # Only at the room's end is it certain that a question expired without an answer.
        older.questions = {
            key: item
            for key, item in older.questions.items()
            if item.closed or (not page and item.question.deadline <= now)
        }
        older.alerts = {key: item for key, item in older.alerts.items() if not item.is_open}
        if self.state is state:  # a `reset` discards the result
            self._closed, self._searched = older, positions


def _first(item: QuestionState | AlertState) -> Message:
    return item.first if isinstance(item, AlertState) else item.message


def _list(items: OpenItems) -> list[QuestionState | AlertState]:
    return [*items.questions.values(), *items.alerts.values()]
