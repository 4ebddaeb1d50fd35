"""What the Status page shows: the sources that the user may see, joined with the state of the user's rooms."""

from collections.abc import Mapping, Sequence
from typing import Literal

from unibus import AlertState, OpenItems
from unibus.apps._rendering.summary import summarize
from unibus.apps._sources.check_rules import Progress, SourceState, next_run
from unibus.apps._sources.check_state import Outcome, Result
from unibus.apps._sources.kinds import kind_of
from unibus.apps._sources.schedule import Schedule
from unibus.apps._sources.status import GatewayStatus, LastMessage
from unibus.apps._sources.tokens import Token
from unibus.apps._sources.visibility import VisibleSource
from unibus.apps.pager.rooms.feed import RoomFeed
from unibus.apps.ui.views import View
from unibus.apps.ui.views.sources import ManagementView

Refusal = Literal["archived", "lost", "over_budget"]
"""Why the gateway refuses a source's messages. A source is "lost" if the gateway cannot write in its room."""
DisplayState = SourceState | Progress | Refusal | Literal["unknown", "firing", "quiet", "unchecked"]
"""A source without a check or an open alert is "quiet", or "unchecked" if it is of a kind that only pings."""


class LastMessageView(View):
    """A source's last message. `text` is missing if the message is no longer among its room's latest."""

    at: float
    route: str
    text: str | None


class ScheduleView(View):
    """A check's `Schedule`, without the hash of its ping URL."""

    period: int | None
    cron: str | None
    zone: str | None
    grace: int


class ResultView(View):
    """An entry in a check's history.

    Attributes:
        duration: The seconds since the job's `/start`.
        route: Leads to the alert that the result caused, which has a failed job's output.
    """

    at: float
    outcome: Outcome
    exit_status: str | None
    duration: float | None
    route: str | None


class SourceView(View):
    """A token that publishes or pings. The times are those of `SourceReport`.

    Attributes:
        kind: The title of its kind.
        rooms: The labels of the user's rooms that it sends to, by id.
        open_alerts: How many it has in those rooms.
        paused_until: When the pause of its check ends, or None unless the check is paused.
        results: Oldest first.
    """

    name: str
    kind: str | None
    rooms: dict[str, str]
    state: DisplayState
    open_alerts: int
    schedule: ScheduleView | None
    paused_until: float | None
    heard_at: float | None
    next_run_at: float | None
    due_at: float | None
    message: LastMessageView | None
    results: list[ResultView]


class StatusView(View):
    """The Status page, or one source's page.

    Attributes:
        gateway: Whether the bus has one, and whether it is on this machine.
        problem: Sentences that say why the state of all sources is unknown.
        management: Only for administrators.
    """

    gateway: Literal["none", "elsewhere", "here"]
    problem: str | None = None
    sources: Sequence[SourceView] = ()
    management: ManagementView | None = None


def source_view(
    source: VisibleSource, feeds: Mapping[str, RoomFeed], gateway_id: str, status: GatewayStatus
) -> SourceView:
    """Describe a source of a working gateway, whose user has the id `gateway_id`."""
    token = source.token
    report = source.report
    own_feeds = [feeds[room_id] for room_id in source.room_ids]
    open_alerts = _count_open_alerts(token.source, gateway_id, own_feeds)
    refusal = _find_refusal(token, own_feeds, gateway_id, status)
    return SourceView(
        name=token.name,
        kind=kind_of(token).title if token.kind else None,
        rooms={feed.room.id: feed.label for feed in own_feeds},
        state=refusal or _choose_state(source, own_feeds, open_alerts),
        open_alerts=open_alerts,
        schedule=_schedule_view(token.heartbeat) if token.heartbeat else None,
        paused_until=token.heartbeat.paused_until if token.heartbeat and report.state == "paused" else None,
        heard_at=report.heard_at,
        next_run_at=_find_next_run(source),
        due_at=None if report.state == "failed" else report.due_at,
        message=_message_view(report.message, feeds[report.message.room_id]) if report.message else None,
        results=[_result_view(result, token.first_room_id()) for result in report.results],
    )


def _find_refusal(token: Token, feeds: list[RoomFeed], gateway_id: str, status: GatewayStatus) -> Refusal | None:
    """Return why the gateway refuses a token's messages to these rooms, if it does."""
    rooms = {feed.room.id: feed.room for feed in feeds}
    if any(room.archived for room in rooms.values()):
        return "archived"
    if any(room.id in status.lost_rooms or not room.may_write(gateway_id) for room in rooms.values()):
        return "lost"
    overrun = status.overruns.get(token.name)
    return "over_budget" if overrun and overrun.room_id in rooms else None


def _choose_state(source: VisibleSource, feeds: list[RoomFeed], open_alerts: int) -> DisplayState:
    report = source.report
    if report.state in {"failed", "overdue"}:
        return report.state
    if open_alerts:
        return "firing"
    if any(feed.is_failing or feed.key_problem or not feed.state.has_items for feed in feeds):
        return "unknown"  # the room may have an open alert
    if source.token.heartbeat:
        return (report.progress or "ok") if report.state == "ok" else report.state
    if kind_of(source.token).use == "ping":
        return "unchecked"
    return "quiet" if report.state == "ok" else report.state


def _find_next_run(source: VisibleSource) -> float | None:
    """A check waits from its last success, but a failed job runs next after its last failure."""
    report = source.report
    failures = [result.at for result in report.results if result.outcome == "failure"]
    if report.state == "failed" and failures and source.token.heartbeat:
        return next_run(source.token.heartbeat, failures[-1])
    return report.next_run_at


def _count_open_alerts(source: str, gateway_id: str, feeds: list[RoomFeed]) -> int:
    items = [item for feed in feeds for item in feed.summarize().waiting]
    alerts = [item.message for item in items if isinstance(item, AlertState)]
    return sum(message.sender_id == gateway_id and message.source == source for message in alerts)


def _schedule_view(schedule: Schedule) -> ScheduleView:
    return ScheduleView(period=schedule.period, cron=schedule.cron, zone=schedule.zone, grace=schedule.grace)


def _result_view(result: Result, room_id: str) -> ResultView:
    route = f"#/{room_id}/{result.position}/{result.alert_id}" if result.alert_id else None
    return ResultView(
        at=result.at, outcome=result.outcome, exit_status=result.exit_status, duration=result.duration, route=route
    )


def _message_view(last: LastMessage, feed: RoomFeed) -> LastMessageView:
    message = feed.recent.find(last.id)
    text = None
    if message is not None and not message.deleted:
        text = "Ping" if OpenItems.is_ping(message) else summarize(message)
    return LastMessageView(at=last.at, route=f"#/{last.room_id}/{last.position}/{last.id}", text=text)
