"""Where questions and alerts stand, and the list of those that need attention."""

from collections import defaultdict
from datetime import UTC, datetime
from itertools import count
from operator import attrgetter

from unibus import AlertState, OpenItems, QuestionState
from unibus.apps._rendering.summary import MAX_SUMMARY_CHARS
from unibus.apps.pager.notice import name_stopped_gateway
from unibus.apps.pager.rooms.kinds import is_dismissal, is_gateway_down, is_taken
from unibus.apps.ui.views import View
from unibus.apps.ui.views.messages import MAX_TITLE_CHARS, MessageView
from unibus.model.alerts import read_priority, read_times
from unibus.model.characters import excerpt, reveal_question
from unibus.model.questions import read_reason

MAX_REASON_CHARS = 500


class QuestionStateView(View):
    """Where a question stands, and who gave which answer."""

    status: str
    handle: str | None = None
    answer: str | None = None
    reason: str | None = None


class OverdueView(View):
    """What to show in place of the last message of a check that is overdue."""

    title: str
    text: str
    times: list[int]  # in the text, to be shown in the browser's time zone


class AlertStateView(View):
    """Where a series stands. `handle` is the person who has it or closed it. Replies go to `id`, at `position`."""

    open: bool
    handle: str | None
    since: float
    until: float | None
    id: str
    position: str
    changed: str  # a reply to a message before this position does not count
    flapping: bool
    dismissed: bool  # the alert has ended, but the job has not recovered
    overdue: OverdueView | None


StateViews = dict[str, QuestionStateView | AlertStateView]  # by `MessageView.item`


class AttentionView(View):
    """What needs the user, most pressing first, and the reasons why that list may be incomplete."""

    messages: list[MessageView]
    states: StateViews
    gaps: list[str]
    since: float | None  # in some room, the messages before this time were not searched


def rank(item: QuestionState | AlertState) -> tuple[bool, bool, int, float]:
    """Sort questions first and acknowledged alerts last, and otherwise by priority. A repeat moves nothing."""
    if isinstance(item, QuestionState):
        return False, False, 0, item.question.deadline.timestamp()
    return True, is_taken(item), -read_priority(item.message.headers), -item.news_at.timestamp()


def choose_listed(items: list[QuestionState | AlertState], limit: int) -> list[QuestionState | AlertState]:
    """Return at most `limit` items, by `rank`. Senders and their sources take turns, so a flood hides only its own."""
    items = sorted(items, key=rank)
    for origin in (attrgetter("sender_id", "source"), attrgetter("sender_id")):
        turns = defaultdict[object, "count[int]"](count)
        items.sort(key=lambda item: next(turns[origin(item.message)]))
    return sorted(items[:limit], key=rank)


def state_views(items: list[QuestionState | AlertState]) -> StateViews:
    """Describe the items' states now. Of two for one series, the later one counts."""
    views: StateViews = {}
    for item in items:
        if isinstance(item, QuestionState):
            views[item.message.id] = _question_view(item)
        elif not item.message.deleted:
            views[OpenItems.series_of(item.message)] = _alert_view(item)
    return views


def _question_view(state: QuestionState) -> QuestionStateView:
    status = "unconfirmed" if state.answer_missing else state.status(datetime.now(UTC))
    if (reply := state.outcome) is None:
        return QuestionStateView(status=status)
    answer = state.question.match(reply.text) or ""
    label = reveal_question(answer) if state.question.choices else answer
    reason = read_reason(state.question, reply.text)
    return QuestionStateView(
        status=status,
        handle=reply.handle,
        answer=excerpt(label, MAX_SUMMARY_CHARS),
        reason=reason and excerpt(reason, MAX_REASON_CHARS),
    )


def _alert_view(state: AlertState) -> AlertStateView:
    end = state.resolution
    reply = end or state.acknowledgement
    is_from_sender = reply is not None and OpenItems.series_of(reply) == OpenItems.series_of(state.message)
    overdue = None
    if state.overdue:
        title = name_stopped_gateway(state.message) if is_gateway_down(state) else state.message.headers["title"]
        overdue = OverdueView(
            title=excerpt(title, MAX_TITLE_CHARS),
            text=state.message.text,
            times=read_times(state.message.headers),
        )
    return AlertStateView(
        open=state.is_open,
        handle=reply.handle if reply and not is_from_sender else None,
        since=state.first.sent_at.timestamp(),
        until=end.sent_at.timestamp() if end else None,
        id=state.message.id,
        position=str(state.message.position),
        changed=str(state.changed.position),
        flapping=state.flapping and state.is_open,
        dismissed=end is not None and is_dismissal(end),
        overdue=overdue,
    )
