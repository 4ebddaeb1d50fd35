"""The state of a room's questions. A state is kept only if no reply that could change it was skipped."""

import asyncio
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime

from unibus import Message, OpenItems, Position, QuestionState, Room

_BEFORE_ANY_DEADLINE = datetime.min.replace(tzinfo=UTC)


def is_closed(state: QuestionState) -> bool:
    """Return whether the asker has ended a question. One that only the clock has ended may have an unread decision."""
    return state.status(_BEFORE_ANY_DEADLINE) not in {"open", "answered"}


class Questions:
    """Folds the feed's messages, and older ones on demand. `read` returns the page after a position, or nothing."""

    def __init__(self, room: Room, user: str, read: Callable[[Position], Awaitable[list[Message]]]) -> None:
        self._room = room
        self._user = user
        self._read = read
        self._lock = asyncio.Lock()
        self.reset()

    def reset(self) -> None:
        """Forget everything."""
        self._items = OpenItems(self._room.may_write)
        self._unknown: set[Position] = set()  # questions whose outcome `load` did not find

    def add(self, message: Message) -> bool:
        """Apply the feed's next message, and return whether it only confirms this user's own answer."""
        state = self._items.questions.get(message.reply_to or "")
        was_open = state is not None and not is_closed(state)
        self._items.add(message)
        return bool(state and was_open and is_closed(state) and state.answer and state.answer.sender_id == self._user)

    def has_ended(self, message: Message) -> bool:
        """Return whether a message is a question that is known to need no answer."""
        if state := self._items.questions.get(message.id):
            return state.status(datetime.now(UTC)) != "open"
        return (question := message.question) is not None and question.deadline <= datetime.now(UTC)

    def version(self) -> str:
        """Return a value that changes with any question's state, also when only time passes."""
        now = datetime.now(UTC)
        states = self._items.questions.items()
        return str(hash(tuple((key, state.status(now), state.answer and state.answer.id) for key, state in states)))

    async def load(self, positions: set[Position]) -> list[QuestionState]:
        """Return the states of the questions at these positions, where they can be known."""
        async with self._lock:
            known = {state.message.position for state in self._items.questions.values()}
            if (missing := positions - known - self._unknown) and self._room.role:
                await self._read_forward(missing)
        return [state for state in self._items.questions.values() if state.message.position in positions]

    async def _read_forward(self, positions: set[Position]) -> None:
        """Read to the feed's end if a question may be open, and otherwise for one page after the last question."""
        items, unknown, older = self._items, self._unknown, OpenItems(self._room.may_write)  # a `reset` discards the result
        first, last, now = min(positions), max(positions), datetime.now(UTC)
        after = Position(first.sequence, first.offset - 1)
        while page := await self._read(after):
            for message in page:
                if message.position in positions or message.reply_to in older.questions:
                    older.add(message)
            unclosed = [state for state in older.questions.values() if not is_closed(state)]
            if after >= last and all(state.question.deadline <= now for state in unclosed):
                older.questions = {key: state for key, state in older.questions.items() if is_closed(state)}
                break
            after = page[-1].position
        items.questions = older.questions | items.questions
        unknown |= positions - {state.message.position for state in older.questions.values()}
