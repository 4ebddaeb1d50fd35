"""Decides which notifications are due for one room and one destination. `decide` is pure.

Nothing is queued: each decision starts from the room as it is now. So a retry never shows a message that has been
deleted, read or silenced meanwhile.
"""

import math
from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

from unibus import AlertState, Message, OpenItems, QuestionState
from unibus.apps._json_file import hash_secret
from unibus.apps.pager.buttons import choose_button
from unibus.apps.pager.preferences.deliveries import Lane, Rate, RoomRecord, Shown, UrgentWait
from unibus.apps.pager.preferences.read_marks import START
from unibus.apps.pager.preferences.settings import RoomSettings
from unibus.apps.pager.rooms.kinds import Kind, is_gateway_down, is_taken, item_tag, states_outcome
from unibus.apps.pager.rooms.state import Summary
from unibus.apps.pager.rooms.unread import Entry
from unibus.apps.pager.rules.notification import Notification, Reason, list_recent_singles
from unibus.apps.pager.rules.reminders import STILL_OPEN, UNANSWERED, Trigger, next_reminder
from unibus.apps.pager.rules.selection import plan_triggers, select_messages, update_first_seen
from unibus.model.characters import reveal_question

MAX_SINGLE = 10  # in `RATE_PERIOD`, for each lane
MAX_BURST = 5  # one source's further messages within `BURST_PERIOD` are a storm
BURST_PERIOD = timedelta(minutes=1)
MAX_SINGLE_TRIGGERS = 3  # more that are due together, as after a snooze, are merged
_NEVER_SHOWN = Shown(0, is_waiting=False)


class Destination(NamedTuple):
    """How a destination shows notifications.

    Attributes:
        merge_interval: The least number of seconds between two merged notifications of one lane.
        replaces: Whether a notification replaces the one with the same tag, instead of being shown beside it.
    """

    merge_interval: float
    replaces: bool


@dataclass(frozen=True, slots=True)
class Inputs:
    """Everything that a decision depends on. `record`, `shown` and `first_seen` are the delivery records.

    `own_gateway` is the user id of the gateway that the self-test watches, if there is one.
    """

    room: Summary
    settings: RoomSettings
    own_gateway: str | None
    destination: Destination
    record: RoomRecord
    shown: Mapping[str, Shown]
    first_seen: Mapping[UrgentWait, float]
    now: float


@dataclass(frozen=True, slots=True)
class PagingDecision:
    """What to do for one room and one destination.

    Attributes:
        due: The notifications to send, most important first. Decide again after each delivery.
        wake_at: When to decide again even if nothing has changed, or infinity.
        skipped: The notifications to record as delivered, without sending them.
        record: The room's record to keep from now on, whether or not any notification is delivered.
        first_seen: The times of the urgent alerts to keep from now on.
    """

    due: list[Notification]
    wake_at: float
    skipped: list[Notification]
    record: RoomRecord
    first_seen: dict[UrgentWait, float]


def decide(inputs: Inputs) -> PagingDecision:
    """Return the notifications that are due, and the next wake-up."""
    room = inputs.room
    settings = inputs.settings
    now = inputs.now

    # 1. Apply the person's level and snoozes to the unread messages and the open items.
    messages = select_messages(room, settings)
    resolutions = messages.pop("resolved", [])
    first_seen = update_first_seen(room, inputs.first_seen, now)
    triggers = plan_triggers(room, settings, first_seen, now)
    snoozed = {key for key, trigger in triggers.items() if settings.is_snoozed(trigger.item.message, now)}
    silenced = snoozed | {key for key, trigger in triggers.items() if _is_left_to_self_test(inputs, trigger)}
    triggers = {key: trigger for key, trigger in triggers.items() if key not in silenced}

    # 2. Plan a notification for whatever the destination has not got yet.
    planned = [
        *_plan_messages(inputs, messages),
        *_plan_triggered(inputs, triggers),
        *_plan_reminder(inputs, triggers),
        *_plan_resolutions(inputs, resolutions),
    ]
    skipped = []
    for outcome in _plan_outcomes(inputs):
        if _is_worth_sending(inputs, outcome):
            planned.append(outcome)
        else:
            skipped.append(outcome)

    # 3. Separate what is due now from what is due later.
    due = sorted((item for item in planned if item.at <= now), key=lambda item: item.rank)
    times = [room.expires_at, *(item.at for item in planned)]
    times += [at for trigger in triggers.values() for at in (trigger.at, trigger.next_at)]
    times += [snooze.until for snooze in settings.snoozes]

    # 4. Note what snoozes hold back, and forget what has ended.
    record = _update_messages(inputs, inputs.record, messages)
    record = _update_triggers(room, record, triggers, snoozed)
    return PagingDecision(
        due=due,
        wake_at=min((at for at in times if at > now), default=math.inf),
        skipped=[] if due else skipped,  # a skipped outcome must not cancel a resolution that is still to be sent
        record=record,
        first_seen=first_seen,
    )


def _is_left_to_self_test(inputs: Inputs, trigger: Trigger) -> bool:
    """The self-test pages with the cause of a missing heartbeat, and gives the gateway time to start."""
    return is_gateway_down(trigger.item) and trigger.item.message.sender_id == inputs.own_gateway


def _plan_messages(inputs: Inputs, messages: Mapping[Kind, list[Entry]]) -> Iterator[Notification]:
    """Chat and storms are merged. Every other message notifies singly, up to the rate limit."""
    for kind, entries in messages.items():
        audible = [entry for entry in entries if not inputs.settings.is_snoozed(entry.message, inputs.now)]
        pending = _list_unhandled(inputs.record, kind, audible)
        if not pending:
            continue
        allowed, merge_at = _check_rate(inputs, Lane(kind, of_open_items=False))
        standalone = _select_standalone(kind, audible)
        singles = [entry for entry in standalone if entry in pending][:allowed]
        for entry in singles:
            yield _add_item_details(inputs, Notification(Reason.MESSAGE, kind, [entry.message]))
        if len(pending) > len(singles):
            # This notification replaces the previous merged one, and so counts the previous messages too.
            merged = []
            for entry in audible:
                is_single = entry in singles if entry in pending else entry in standalone
                assumed = "single" if is_single else "merged"  # a restart forgets how each message was handled
                if inputs.record.messages.get(entry.message.id, assumed) == "merged":
                    merged.append(entry.message)
            yield Notification(Reason.MESSAGE, kind, merged, merge_at, merged=True)


def _select_standalone(kind: Kind, entries: list[Entry]) -> list[Entry]:
    """Return the messages that are neither chat nor part of a storm. Urgent alerts, series and questions go first."""
    items = []
    others = []
    times_by_source = defaultdict[tuple[str, str | None], list[datetime]](list)
    for entry in entries:
        if kind == "urgent" or entry.series or entry.message.question:
            items.append(entry)
        elif not entry.is_chat:
            earlier = times_by_source[entry.sender, entry.source]
            is_storm = len(earlier) >= MAX_BURST and entry.message.sent_at - earlier[-MAX_BURST] < BURST_PERIOD
            earlier.append(entry.message.sent_at)
            if not is_storm:
                others.append(entry)
    return items + others


def _list_unhandled(record: RoomRecord, kind: Kind, entries: list[Entry]) -> list[Entry]:
    cursor = record.cursors.get(kind, START)
    return [entry for entry in entries if entry.message.position > cursor and entry.message.id not in record.messages]


def _check_rate(inputs: Inputs, lane: Lane) -> tuple[int, float]:
    """Return how many more single notifications a lane may have, and when it may have a merged notification."""
    rate = inputs.record.rates.get(lane, Rate())
    allowed = max(0, MAX_SINGLE - len(list_recent_singles(rate, inputs.now)))
    return allowed, rate.merged_at + inputs.destination.merge_interval


def _plan_triggered(inputs: Inputs, triggers: Mapping[str, Trigger]) -> Iterator[Notification]:
    """A few open items whose time has come notify singly, and more are merged."""
    due = _list_due_triggers(inputs, triggers)
    for kind in {trigger.kind for trigger in due.values()}:
        of_kind = {key: trigger for key, trigger in due.items() if trigger.kind == kind}
        allowed, merge_at = _check_rate(inputs, Lane(kind, of_open_items=True))
        if len(of_kind) <= min(MAX_SINGLE_TRIGGERS, allowed):
            for key, trigger in of_kind.items():
                yield _notify_of_open_items(inputs, Reason.TRIGGER, {key: trigger}, trigger.label)
        else:
            labels = {trigger.label for trigger in of_kind.values()}
            label = labels.pop() if len(labels) == 1 else ""
            yield replace(_notify_of_open_items(inputs, Reason.TRIGGER, of_kind, label), at=merge_at, merged=True)


def _list_due_triggers(inputs: Inputs, triggers: Mapping[str, Trigger]) -> dict[str, Trigger]:
    due = {}
    for key, trigger in triggers.items():
        if trigger.at > inputs.now:
            continue
        is_delivered = trigger.by_message or inputs.record.triggers.get(key) == trigger.id
        # A question that first notified after half of its time needs no reminder.
        was_shown_late = trigger.label == UNANSWERED and inputs.shown.get(key, _NEVER_SHOWN).at >= trigger.at
        if key in inputs.record.snoozed:
            due[key] = replace(trigger, label=trigger.label or STILL_OPEN)
        elif not (is_delivered or was_shown_late):
            due[key] = trigger
    return due


def _plan_reminder(inputs: Inputs, triggers: Mapping[str, Trigger]) -> Iterator[Notification]:
    """One reminder covers all urgent alerts of the room that nobody has acknowledged."""
    waiting = {}
    clocks = []
    for key, trigger in triggers.items():
        if trigger.remind_from is not None and trigger.at <= inputs.now:
            waiting[key] = trigger
            clocks.append((trigger.remind_from, inputs.shown.get(key, _NEVER_SHOWN).at))
    if waiting:
        reminder = _notify_of_open_items(inputs, Reason.REMINDER, waiting, STILL_OPEN)
        yield replace(reminder, at=next_reminder(clocks, inputs.record.reminded_at))


def _notify_of_open_items(inputs: Inputs, reason: Reason, triggers: Mapping[str, Trigger], label: str) -> Notification:
    first = next(iter(triggers.values()))
    messages = sorted((trigger.item.message for trigger in triggers.values()), key=lambda message: message.position)
    notification = Notification(reason, first.kind, messages, label=label, triggers=triggers)
    if len(messages) > 1:
        return replace(notification, merged=True)
    if is_gateway_down(first.item):
        note = "Check this gateway's machine. Alerts that are sent through it cannot arrive."
        notification = replace(notification, note=note)
    return _add_item_details(inputs, notification)


def _add_item_details(inputs: Inputs, notification: Notification) -> Notification:
    """If a notification's only message is a question or an alert, add the button, and expect an outcome."""
    (message,) = notification.messages
    item = inputs.room.items.get(hash_secret(item_tag(message)))
    if _is_flapping(item) and not notification.label:
        notification = replace(notification, label="Flapping", note="Until it is steady, only reminders follow.")
    if item is None or message.position > item.message.position:
        alert = message.alert  # its series may not be loaded yet
        return replace(notification, item_status="open" if alert and alert.status else None)
    button = choose_button(item, message, inputs.room.user_id) if inputs.room.writable else None
    return replace(notification, button=button, item_status="open" if is_taken(item) else "waiting")


def _is_flapping(item: AlertState | QuestionState | None) -> bool:
    return isinstance(item, AlertState) and item.flapping


def _plan_resolutions(inputs: Inputs, entries: list[Entry]) -> Iterator[Notification]:
    """A resolution only replaces a notification that the destination got, so it needs no cursor or rate limit."""
    for entry in entries:
        key = hash_secret(entry.series or "")
        is_flapping = _is_flapping(inputs.room.items.get(key))  # the alert would reopen without a word
        if key in inputs.shown and not is_flapping:
            label = "" if states_outcome(entry.message) else "Resolved"
            yield Notification(Reason.RESOLUTION, "resolved", [entry.message], label=label, item_status="closed")


def _plan_outcomes(inputs: Inputs) -> Iterator[Notification]:
    """An outcome quietly replaces a notification that asks for a person, once the item needs nobody."""
    if inputs.room.held_until is not None:
        return
    now = datetime.fromtimestamp(inputs.now, UTC)
    for key, item in inputs.room.items.items():
        if inputs.shown.get(key, _NEVER_SHOWN).is_waiting and (outcome := _describe_outcome(item, now)):
            label, reply = outcome
            is_open = isinstance(item, AlertState) and (item.is_open or item.flapping)
            notification = Notification(Reason.OUTCOME, "resolved", [item.message], label=label, reply=reply)
            yield replace(notification, item_status="open" if is_open else "closed")


def _is_worth_sending(inputs: Inputs, outcome: Notification) -> bool:
    is_own = outcome.reply is not None and outcome.reply.sender_id == inputs.room.user_id
    return inputs.destination.replaces and not is_own and not outcome.messages[0].deleted


def _describe_outcome(item: AlertState | QuestionState, now: datetime) -> tuple[str, Message | None] | None:
    """Return a label for what has ended an item's wait, and the person's reply if there is one.

    Return None while it waits, and if its own sender has resolved it.
    """
    if isinstance(item, QuestionState):
        status = item.status(now)
        if item.answer and status == "decided":
            choice = item.question.match(item.answer.text) if item.question.choices else None
            decision = f" ({reveal_question(choice)})" if choice else ""
            return f"Decided by {item.answer.handle}{decision}", item.answer
        return (status.capitalize(), None) if status in {"expired", "withdrawn"} else None
    resolution = item.resolution
    if resolution and resolution is not item.acknowledgement and OpenItems.is_command(resolution):
        return f"Resolved by {resolution.handle}", resolution
    if item.acknowledgement:
        return f"Acknowledged by {item.acknowledgement.handle}", item.acknowledgement
    return None


def _update_messages(inputs: Inputs, record: RoomRecord, messages: Mapping[Kind, list[Entry]]) -> RoomRecord:
    """Mark the snoozed messages as handled, and move the cursor of each kind that has no message left to notify."""
    handled = {key: handling for key, handling in record.messages.items() if key in inputs.room.kept_ids}
    cursors = dict(record.cursors)
    for kind, entries in messages.items():
        unhandled = _list_unhandled(record, kind, entries)
        snoozed = [entry for entry in unhandled if inputs.settings.is_snoozed(entry.message, inputs.now)]
        for entry in snoozed:
            handled[entry.message.id] = "snoozed"
        # Until the whole backlog is read, a cursor could pass an older message.
        if entries and snoozed == unhandled and inputs.room.has_unread:
            cursors[kind] = max(cursors.get(kind, START), entries[-1].message.position)
    return replace(record, messages=handled, cursors=cursors)


def _update_triggers(
    room: Summary, record: RoomRecord, triggers: Mapping[str, Trigger], snoozed: set[str]
) -> RoomRecord:
    """Remember the snoozed items, and forget the items that are known to be gone."""
    delivered = {key: trigger_id for key, trigger_id in record.triggers.items() if key not in snoozed}
    held_back = record.snoozed
    if room.has_items:
        delivered = {key: trigger_id for key, trigger_id in delivered.items() if key in room.items}
        held_back = held_back & triggers.keys()
    return replace(record, triggers=delivered, snoozed=held_back | snoozed)
