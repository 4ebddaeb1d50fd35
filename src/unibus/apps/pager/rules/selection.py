"""Applies a person's settings to a room: which of its messages may notify, and when each of its open items does."""

from collections.abc import Mapping

from unibus import AlertState, QuestionState
from unibus.apps.pager.preferences.deliveries import UrgentWait
from unibus.apps.pager.preferences.settings import NotificationLevel, RoomSettings
from unibus.apps.pager.rooms.kinds import IMPORTANT, KINDS, Kind, is_taken
from unibus.apps.pager.rooms.state import Summary
from unibus.apps.pager.rooms.unread import Entry
from unibus.apps.pager.rules.reminders import Trigger, plan_acknowledged, plan_question, plan_unacknowledged
from unibus.model.alerts import URGENT, read_priority

NOTIFIED_KINDS: dict[NotificationLevel, tuple[Kind, ...]] = {
    "all": tuple(kind for kind in KINDS if kind != "job"),
    "mentions": (*IMPORTANT, "resolved"),
    "backup": (*IMPORTANT, "resolved"),
    "none": (),
}


def select_messages(room: Summary, settings: RoomSettings) -> dict[Kind, list[Entry]]:
    """Return the messages that may notify, oldest first. Of a series, only the latest message may."""
    selected = {
        kind: [entry for entry in room.news[kind] if entry.message.position > settings.notify_after]
        for kind in NOTIFIED_KINDS[settings.level]
    }
    if settings.level == "backup":  # the other urgent alerts have a `Trigger`
        selected["urgent"] = [entry for entry in selected["urgent"] if entry.mentioned]
    if "report" in selected:
        selected["report"] = [
            entry for entry in selected["report"] if entry.message.position > room.reports_muted_until
        ]
    in_series = [entry for entries in selected.values() for entry in entries if entry.series]
    latest = {entry.series: entry for entry in sorted(in_series, key=lambda entry: entry.message.position)}
    if not room.has_items:  # a resolution may turn out to be older than the failure
        selected.pop("resolved", None)

    def may_notify(entry: Entry) -> bool:
        position = entry.message.position
        if entry.series and room.held_until is not None and position <= room.held_until:
            return False
        is_replaced = latest.get(entry.series, entry) is not entry
        return not (is_replaced or entry.old or position in room.opened)

    return {kind: list(filter(may_notify, entries)) for kind, entries in selected.items()}


def update_first_seen(room: Summary, known: Mapping[UrgentWait, float], now: float) -> dict[UrgentWait, float]:
    """Return when the pager first saw each urgent alert wait. An alert that flaps keeps its time."""
    if room.held_until is not None:
        return dict(known)
    first_seen = {} if room.has_items else dict(known)
    for key, item in room.items.items():
        if not isinstance(item, AlertState):
            continue
        wait = _find_urgent_wait(key, item)
        if wait and (item.is_open or wait in known):
            first_seen[wait] = min(known.get(wait, now), now)  # the clock may have been set back
    return first_seen


def _find_urgent_wait(key: str, alert: AlertState) -> UrgentWait | None:
    since = alert.unacknowledged_since
    if since is None or read_priority(alert.message.headers) != URGENT:
        return None
    return UrgentWait(key, since.timestamp())


def plan_triggers(
    room: Summary, settings: RoomSettings, first_seen: Mapping[UrgentWait, float], now: float
) -> dict[str, Trigger]:
    """Return, by item key, the trigger of each open item that the room's level admits. Some may be snoozed."""
    if settings.level == "none" or room.held_until is not None:
        return {}
    waiting = set(room.waiting)
    triggers = {}
    for key, item in room.items.items():
        if item not in waiting:
            continue
        if isinstance(item, QuestionState):
            trigger = plan_question(item, now)
        elif item.acknowledgement is None:
            wait = _find_urgent_wait(key, item)
            trigger = plan_unacknowledged(item, first_seen.get(wait) if wait else None, settings.standby_delay)
        elif item.acknowledgement.sender_id == room.user_id:
            trigger = plan_acknowledged(item, item.acknowledgement, now)
        else:
            continue
        if is_taken(item) or trigger.kind in NOTIFIED_KINDS[settings.level]:
            triggers[key] = trigger
    return triggers
