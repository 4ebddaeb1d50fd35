"""The messages of the gateway's own check, and of its tokens' checks. See decision 0089."""

import math
from datetime import UTC, datetime

from unibus import Alert
from unibus.apps._sources.status import Activity, due_at
from unibus.apps._sources.tokens import Token
from unibus.errors import InvalidInputError
from unibus.model.alerts import QUIET, URGENT
from unibus.model.paging import check_period, format_period

OWN_CHECK = "gateway"  # its sequence id
OWN_PERIOD = 600  # seconds
OWN_ROOM_SUFFIX = "-heartbeat"
WAITING = "Waiting for its next ping."  # the text of a ping that the source did not send itself


def own_room_name(handle: str) -> str:
    """Return the name of the room in which the gateway with this handle pings for itself."""
    return handle + OWN_ROOM_SUFFIX


def build_own_ping() -> Alert:
    """Return the gateway's ping. Send it without a source, which no token can do."""
    return _build_ping("The gateway is running.", OWN_CHECK, OWN_PERIOD)


def build_ping(token: Token, period: int, text: str = "Ping received.") -> Alert:
    """Return a token's ping. A period of 0 seconds retires its check."""
    return _build_ping(text, _check_name(token), period)


def build_failure(token: Token, exit_status: str | None, output: str, failing_since: float) -> Alert:
    """Return the alert for a job that failed. Further failures are no news, although their output differs."""
    reason = f"Exit status {exit_status}" if exit_status else "It reported a failure."
    return Alert(
        f"{output}\n\n{reason}" if output else reason,
        title=f"{token.source} failed",
        priority=URGENT,
        sequence_id=_check_name(token),
        status="firing",
        parts=[("job", datetime.fromtimestamp(failing_since, UTC))],
    )


def build_rearming(token: Token, activity: Activity, max_age: int | None, now: float) -> list[Alert]:
    """Return the messages that arm a retired check with its old deadline, and that fire it if it is down.

    `max_age` is the room's retention in seconds, and `now` is in Unix seconds.
    """
    due = due_at(token, activity)
    if token.heartbeat is None or due is None:
        return []
    period = token.heartbeat.period
    try:
        check_period(period, max_age)
    except InvalidInputError as error:  # a newer gateway allows this, because it stores no pings
        return [_build_problem(token, "is not watched", f"This version of the gateway {error.message}.")]
    if activity.failed_at:
        failure = build_failure(token, None, "", activity.failed_at)
        return [build_ping(token, period, WAITING), failure]
    if due <= now:
        overdue = _build_problem(token, "is overdue", f"Expected every {format_period(period)}.")
        return [build_ping(token, period, WAITING), overdue]
    remaining = min(period, math.ceil(due - now))
    return [build_ping(token, remaining, WAITING)]


def _build_problem(token: Token, state: str, text: str) -> Alert:
    check = _check_name(token)
    return Alert(text, title=f"{check} {state}", priority=URGENT, sequence_id=check, status="firing")


def _check_name(token: Token) -> str:
    return f"{token.source} heartbeat"  # not its bare name, which it may use for an alert that pings must not resolve


def _build_ping(text: str, check: str, period: int) -> Alert:
    return Alert(text, title=check, priority=QUIET, sequence_id=check, status="resolved", expect=period)
