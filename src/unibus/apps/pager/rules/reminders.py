"""When an open item notifies without a new message: reminders, standbys, and news that time has made.

No I/O or clocks. Times are Unix seconds.
"""

import math
from dataclasses import dataclass

from unibus import AlertState, Message, QuestionState
from unibus.apps.pager.rooms.kinds import Kind, classify

# In seconds.
DELAYS: tuple[float, ...] = tuple(minutes * 60 for minutes in (5, 15, 30, 60, *range(5 * 60, 25 * 60 + 1, 4 * 60)))
DAY = 86400.0
OVERDUE_GRACE = 20.0  # after a restart, senders may be about to ping, and other rooms about to be read
STILL_OPEN = "Still open"
UNANSWERED = "Still unanswered"


@dataclass(frozen=True, slots=True)
class Trigger:
    """The occasion on which an open item notifies next, or last did.

    Attributes:
        id: Each destination gets it once.
        at: When it is due.
        label: What precedes the notice's title.
        by_message: Its message notifies as it arrives, so this is needed only if a snooze has held that back.
        remind_from: When the clock of an urgent alert's reminders starts.
        next_at: When time alone replaces it with another trigger.
    """

    item: AlertState | QuestionState
    id: str
    at: float = 0
    label: str = ""
    by_message: bool = False
    remind_from: float | None = None
    next_at: float = math.inf

    @property
    def kind(self) -> Kind:
        """The kind of its message."""
        return classify(self.item.message, mentioned=isinstance(self.item, QuestionState))


def plan_question(state: QuestionState, now: float) -> Trigger:
    """An unanswered question reminds once, when half of its time has passed."""
    message = state.message
    half = (message.sent_at.timestamp() + state.question.deadline.timestamp()) / 2
    if now < half:
        return Trigger(state, message.id, by_message=True, next_at=half)
    return Trigger(state, f"{message.id} half", half, UNANSWERED)


def plan_acknowledged(state: AlertState, acknowledgement: Message, now: float) -> Trigger:
    """An alert that is still open reminds the person who has it once a day."""
    start = acknowledgement.sent_at.timestamp()
    days = max(1, int((now - start) // DAY))
    at = start + days * DAY
    return Trigger(state, f"{acknowledgement.id} {days}", at, "Still yours", next_at=at + DAY)


def plan_unacknowledged(state: AlertState, seen_at: float | None, standby_delay: float | None) -> Trigger:
    """Plan an alert that nobody has.

    Args:
        state: The alert.
        seen_at: When this interface first saw it waiting as urgent, or None if it is not urgent.
        standby_delay: For how many seconds it is left to others, if the user is a standby in the room.
    """
    by_message = state.news_id == state.changed.id
    since = state.unacknowledged_since
    if seen_at is None or since is None:
        return Trigger(state, state.news_id, by_message=by_message)
    at = seen_at
    if state.overdue:
        lateness = seen_at - state.news_at.timestamp()
        at += min(max(lateness, 0), OVERDUE_GRACE)
    if standby_delay is None:
        return Trigger(state, state.news_id, at, by_message=by_message, remind_from=at)
    at = max(at, min(since.timestamp(), seen_at) + standby_delay)  # no clock that is ahead can postpone it
    return Trigger(state, state.news_id, at, "Not acknowledged", remind_from=at)


def count_reminders(age: float) -> int:
    """Return how many reminders have become due within `age` seconds. After the last of `DELAYS`, they are daily."""
    daily = max(0, int((age - DELAYS[-1]) // DAY))
    return sum(delay <= age for delay in DELAYS) + daily


def _next_delay(age: float) -> float:
    """Return the delay of the first reminder that is not due within `age` seconds."""
    count = count_reminders(age)
    if count < len(DELAYS):
        return DELAYS[count]
    days = count - len(DELAYS) + 1
    return DELAYS[-1] + days * DAY


def next_reminder(alerts: list[tuple[float, float]], previous: float) -> float:
    """Return when a room needs a reminder after the one at `previous`, or infinity if it has no alerts.

    Each of its `alerts` is the start of its clock, and when it last notified by itself. One reminder stands for all
    that were missed, and two are never closer together than the first delay.
    """
    times = [start + _next_delay(max(notified, previous) - start) for start, notified in alerts]
    return max(min(times, default=math.inf), previous + DELAYS[0])
