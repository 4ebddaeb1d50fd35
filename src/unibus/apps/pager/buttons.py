"""The button of a notification. It acknowledges an alert or denies a question, and can never approve one."""

import asyncio
import secrets
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Literal

from unibus import AlertState, Message, OpenItems, Position, Question, QuestionState
from unibus._errors import UnreachableError
from unibus.apps.pager.changes import Changes
from unibus.apps.pager.rooms.feed import RoomFeed
from unibus.errors import ConstraintError, InvalidInputError

Action = Literal["acknowledge", "deny"]
TIMEOUT = 20.0  # seconds; a phone soon ends a service worker that waits


@dataclass(frozen=True, slots=True)
class Button:
    """An action on the message that a notification shows."""

    action: Action
    room: str
    message: str
    position: Position

    @property
    def label(self) -> str:
        """Its text."""
        return self.action.capitalize()

    @property
    def failure(self) -> str:
        """What the user is told if it did not work."""
        return "Not acknowledged" if self.action == "acknowledge" else "Not denied"


def choose_button(item: AlertState | QuestionState, message: Message, user: str) -> Button | None:
    """Return the button for a notification that shows `message`, if `user` could use one."""
    if isinstance(item, QuestionState):
        if user not in item.question.approvers or _find_denial(item.question) is None:
            return None
        return Button("deny", message.room_id, message.id, message.position)
    if item.acknowledgement:
        return None
    return Button("acknowledge", message.room_id, message.id, message.position)


def _find_denial(question: Question) -> str | None:
    """Any other choice, even "no", could set something off, and needs the whole question to be read."""
    choice = question.match("deny")
    return choice if choice in question.choices[1:] else None


async def press(button: Button, feed: RoomFeed, changes: Changes) -> None:
    """Send the button's reply, and return once the room shows that it has counted.

    Raises:
        ConstraintError: The item has changed or ended since it was shown.
        UnreachableError: It is not known to have counted.
    """
    act = _acknowledge if button.action == "acknowledge" else _deny
    try:
        async with asyncio.timeout(TIMEOUT):
            await changes.wait_until(lambda: not feed.state.holds_series)  # after a restart, the items are loading
            await act(button, feed, changes)
    except TimeoutError as error:
        raise UnreachableError("the bus has not confirmed it: open unibus to check") from error


async def _acknowledge(button: Button, feed: RoomFeed, changes: Changes) -> None:
    message = await _find_alert(button, feed)
    series = OpenItems.series_of(message)
    await changes.wait_until(lambda: feed.state.has_items or series in feed.state.items.alerts)
    if not _check_alert(message, feed.state.items):
        await _reply(message, "ack", feed, changes)
    if not _check_alert(message, feed.state.items):
        raise ConstraintError("the reply did not count: open the alert, and acknowledge it there")


async def _deny(button: Button, feed: RoomFeed, changes: Changes) -> None:
    await changes.wait_until(lambda: feed.state.has_items or button.message in feed.state.items.questions)
    state = feed.state.items.questions.get(button.message)
    if state is None:
        raise ConstraintError("the question is no longer open")
    denial = _find_denial(state.question)
    if denial is None:
        raise InvalidInputError("the question has no 'deny' choice: open it to answer")
    if not _check_question(state, denial):
        await _reply(state.message, denial, feed, changes)
    if not _check_question(state, denial):
        raise ConstraintError("the reply did not count: you may not answer this question")


async def _reply(message: Message, text: str, feed: RoomFeed, changes: Changes) -> None:
    position = await feed.sender.send(secrets.token_hex(16), text, message, None, content_type=None, attempted=False)
    await changes.wait_until(lambda: feed.state.position >= position)


async def _find_alert(button: Button, feed: RoomFeed) -> Message:
    for state in feed.state.items.alerts.values():
        if state.message.id == button.message:  # that of an overdue check may no longer be stored
            return state.message
    return await feed.history.find(button.message, button.position)


def _check_alert(shown: Message, items: OpenItems) -> bool:
    """Return whether the alert is acknowledged. Raise if that would mean something else than it did when shown."""
    state = items.alerts.get(OpenItems.series_of(shown))
    if state and shown.position < state.changed.position:
        raise ConstraintError("the alert has changed since this notification: open it to see how")
    if state and state.acknowledgement:
        return True
    if state is None or not (state.is_open or state.flapping):
        raise ConstraintError("the alert is no longer open")
    return False


def _check_question(state: QuestionState, denial: str) -> bool:
    """Return whether the question is denied. Raise if it is too late, which it is not while the asker is deciding."""
    answer = state.answer
    if answer and state.question.match(answer.text) == denial:
        return True
    status = state.status(datetime.now(UTC))
    if answer and status == "decided":
        raise ConstraintError(f"{answer.handle} has already decided otherwise")
    if status in {"expired", "withdrawn"}:
        raise ConstraintError(f"the question is {status}")
    return False
