"""Finds out whether the user's reply to a question or an alert has counted. It may have waited out an outage."""

import asyncio
from datetime import UTC, datetime

from unibus import AlertState, Message, OpenItems, Position, QuestionState
from unibus.apps._rendering.summary import summarize
from unibus.apps.pager.changes import Changes
from unibus.apps.ui.session.timeline import RoomTimeline
from unibus.errors import NotFoundError
from unibus.model.characters import excerpt

TIMEOUT = 10.0  # seconds for the room's reader to reach the reply; the room's next message waits meanwhile
MAX_QUOTED_CHARS = 80
_UNKNOWN = "This was sent, but whether it counted is unknown. Check it in the room."


async def find_answer_problem(
    feed: RoomTimeline, changes: Changes, target_id: str, near: Position, reply: Position
) -> str | None:
    """Return a sentence for the user, unless their reply at the position `reply` has had the intended effect."""
    try:
        async with asyncio.timeout(TIMEOUT):
            await changes.wait_until(lambda: feed.state.position >= reply)
    except TimeoutError:
        return _UNKNOWN
    if _has_plainly_counted(feed.state.items, target_id, reply):
        return None
    try:
        target = await feed.history.find(target_id, near)
    except NotFoundError:
        return "This did not count, because the message that it answers is gone."
    if target.question is None:
        return _judge_command(feed.state.items.alerts.get(OpenItems.series_of(target)), target, reply)
    states = await feed.cards.find(feed.state, target.position, {target.position})
    messages = await feed.history.newer(Position(reply.sequence, reply.offset - 1), limit=1)
    for state in states:
        if isinstance(state, QuestionState) and state.message.id == target_id and messages:
            return _judge_answer(state, messages[0].text)
    return _UNKNOWN


def _has_plainly_counted(items: OpenItems, target_id: str, reply: Position) -> bool:
    """Decide the usual cases without the room's history, which a node that has just started may not serve yet."""
    if question := items.questions.get(target_id):
        return question.outcome is not None and question.outcome.position == reply
    return any(alert.message.id == target_id for alert in items.alerts.values())


def _judge_command(state: AlertState | None, target: Message, reply: Position) -> str | None:
    if state and state.is_open and target.position < state.changed.position < reply:
        return f"This did not count: {_quote(target)} changed before your reply arrived, and is still open."
    return None


def _judge_answer(state: QuestionState, text: str) -> str | None:
    outcome = state.outcome
    status = state.status(datetime.now(UTC))
    if outcome and state.question.match(outcome.text) == state.question.match(text):
        return None
    if outcome:
        return f"This did not count: {outcome.handle} gave another answer to {_quote(state.message)}."
    if status == "open":
        return f"This did not count as an answer to {_quote(state.message)}, which is still open."
    ending = "had expired" if status == "expired" else "was withdrawn"
    return f"This did not count: {_quote(state.message)} {ending} before your answer arrived."


def _quote(message: Message) -> str:
    return f"“{excerpt(summarize(message), MAX_QUOTED_CHARS)}”"
