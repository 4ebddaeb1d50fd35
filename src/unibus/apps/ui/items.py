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
    """

    def __init__(self, room: Room, user: str, read: Callable[[Position], Awaitable[list[Message]]]) -> None:
        self._room = room
        self._user = user
        self._read = read
        self._lock = asyncio.Lock()
        self.reset()

    def reset(self) -> None:
        """Forget everything."""
        self.state, self.complete = OpenItems(self._room.may_write), False
        self._unknown: set[Position] = set()  # questions whose outcome `load` did not find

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

    def has_ended(self, message: Message) -> bool:
        """Return whether a message is a question that is known to need no answer."""
        if state := self.state.questions.get(message.id):
            return state.status(datetime.now(UTC)) != "open"
        return (question := message.question) is not None and question.deadline <= datetime.now(UTC)

    def version(self) -> str:
        """Return a value that changes with any question's state, also when only time passes."""
        now = datetime.now(UTC)
        states = self.state.questions.items()
        return str(hash(tuple((key, state.status(now), state.answer and state.answer.id) for key, state in states)))

    async def load(self, positions: set[Position]) -> list[QuestionState]:
        """Return the states of the questions at these positions, where they can be known."""
        async with self._lock:
            known = {state.message.position for state in self.state.questions.values()}
            if (missing := positions - known - self._unknown) and self._room.role:
                await self._read_forward(missing)
        return [state for state in self.state.questions.values() if state.message.position in positions]

    async def _read_forward(self, positions: set[Position]) -> None:
        """Read to the feed's end if a question may be open, and otherwise for one page after the last question."""
        items, unknown = self.state, self._unknown  # a `reset` discards the result
        older = OpenItems(self._room.may_write)
        first, last, now = min(positions), max(positions), datetime.now(UTC)
        after = Position(first.sequence, first.offset - 1)
        while page := await self._read(after):
            for message in page:
                if message.position in positions or message.reply_to in older.questions:
                    older.add(message)
            unclosed = [state for state in older.questions.values() if not state.closed]
            if after >= last and all(state.question.deadline <= now for state in unclosed):
                older.questions = {key: state for key, state in older.questions.items() if state.closed}
                break
            after = page[-1].position
        items.questions = older.questions | items.questions
        unknown |= positions - {state.message.position for state in older.questions.values()}
