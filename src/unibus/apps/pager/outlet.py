"""Connects the rules to one destination: it reads the clock, calls `decide`, and records each delivery."""

import math
import time
from collections import deque
from collections.abc import Callable
from contextlib import aclosing
from dataclasses import replace
from typing import NamedTuple

from unibus.apps.pager.notice import (
    ALL_CLEAR_ID,
    OUTAGE_TAG,
    Notice,
    choose_lines,
    describe,
    describe_all_clear,
    describe_working_pushes,
)
from unibus.apps.pager.preferences.deliveries import DestinationRecord, RoomRecord
from unibus.apps.pager.rooms.feed import RoomFeed
from unibus.apps.pager.rooms.kinds import KINDS, is_taken
from unibus.apps.pager.rooms.state import Summary
from unibus.apps.pager.rooms.unread import MAX_COUNT
from unibus.apps.pager.rules.decision import Destination, Inputs, PagingDecision, decide
from unibus.apps.pager.rules.notification import Notification, Reason, record_delivery
from unibus.apps.pager.session import UserSession
from unibus.apps.pager.system.backlog import ProblemBacklog


class Due(NamedTuple):
    """A notice to deliver.

    Attributes:
        applies: Returns whether the notice should stay on the screen.
        notification: The rules' reason for the notice, or None if the notice is about the system itself.
    """

    notice: Notice
    applies: Callable[[], bool]
    notification: Notification | None = None


class Outlet:
    """A destination, such as this machine or one phone. Call `next`, deliver the notice, and then `acknowledge` it.

    Args:
        session: The user's session.
        name: Identifies the delivery record, which outlasts the process. A new name skips the messages loaded so far.
        merge_interval: See `Destination`.
        replaces: See `Destination`.

    Attributes:
        take_count: How often `take` was called. The desktop shows notices only while no tab takes them.
    """

    def __init__(self, session: UserSession, name: str, merge_interval: float = 5.0, *, replaces: bool = True) -> None:
        self.take_count = 0
        self._session = session
        self._name = name
        self._destination = Destination(merge_interval, replaces=replaces)
        rooms = {room_id: RoomRecord(dict.fromkeys(KINDS, feed.last)) for room_id, feed in session.feeds.items()}
        self._new_record = DestinationRecord(rooms)
        self._decisions: dict[str, tuple[Inputs, PagingDecision]] = {}  # the latest, by room id
        self._announced: set[str] = set()  # the ids of the system's current notices that were delivered
        self._all_clears: dict[str, Notice] = {}  # that the delivered notices will end with, by tag
        self._backlog = ProblemBacklog()
        self._delivered: deque[tuple[str, Callable[[], bool]]] = deque(maxlen=MAX_COUNT)

    @property
    def _record(self) -> DestinationRecord:
        return self._session.preferences.deliveries.destinations.setdefault(self._name, self._new_record)

    async def next(self) -> Due:
        """Wait for the most important notice. After a failed delivery, call this again instead of reusing it."""
        async with aclosing(self._session.changes.follow()) as changes:
            due = None
            while due is None:
                await anext(changes)  # the first returns at once
                due = self.refresh()
        return due

    def refresh(self) -> Due | None:
        """Decide for the rooms that have changed, ask to be woken in time, and return the most important notice."""
        notification = min(self._decide_rooms(), key=lambda item: item.rank, default=None)
        status = self._find_status()
        if notification is None:
            return status
        is_urgent_news = notification.kind == "urgent" and notification.reason is not Reason.REMINDER
        if status and not is_urgent_news:
            return status
        feed = self._session.feeds[notification.room_id]
        notice = describe(notification, feed.label, direct=feed.room.is_direct, gateway=self._session.local_gateway)
        return Due(notice, self._choose_lifetime(notification, feed), notification)

    def acknowledge(self, due: Due) -> None:
        """Record that a notice was delivered."""
        now = self._read_clock()
        self._backlog.record_delivery(due.notice, time.monotonic())
        if due.notification:
            record_delivery(self._record, due.notification, now)
            self._decisions.pop(due.notification.room_id, None)
        elif due.notice.id == ALL_CLEAR_ID:
            self._record.outage_at = None
        else:
            self._announced.add(due.notice.id)
            if due.notice.all_clear:
                self._all_clears[due.notice.tag] = due.notice.all_clear
            else:
                self._all_clears.pop(due.notice.tag, None)
            if due.notice.tag == OUTAGE_TAG:
                self._record.outage_at = now
        self._delivered.append((due.notice.id, due.applies))
        self._session.changes.notify()

    def record_failure(self) -> None:
        """Record that a notice could not be delivered."""
        self._backlog.is_failing = True

    def take(self) -> list[Notice]:
        """Acknowledge and return all notices that are due now."""
        self.take_count += 1
        taken = []
        while due := self.refresh():
            self.acknowledge(due)
            taken.append(due.notice)
        return taken

    def count_unread(self) -> int:
        """Return how many of the latest `MAX_COUNT` delivered notices still apply."""
        return sum(applies() for _, applies in self._delivered)

    def withdrawn(self) -> list[str]:
        """Return the ids of recent notices that no longer apply, such as those of read or deleted messages."""
        latest = dict(self._delivered)
        return [notice for notice, applies in latest.items() if not applies()]

    def _read_clock(self) -> float:
        now = time.time()
        if now < self._record.used_at:
            self._record.clamp_times(now)
            self._decisions.clear()
        self._record.used_at = now
        return now

    def _decide_rooms(self) -> list[Notification]:
        """Return the most important notification of each room."""
        rooms = {feed: feed.summarize() for feed in self._session.feeds.values()}
        now = self._read_clock()
        own_gateway = self._session.own_gateway
        due = []
        wake_in = math.inf
        for feed, room in rooms.items():
            decision = self._decide_if_changed(room, own_gateway, now)
            wake_in = min(wake_in, decision.wake_at - now)
            watched_for = feed.watched_until - time.monotonic()
            if watched_for > 0 and feed.is_loaded:  # the person sees this room's messages arrive
                wake_in = min(wake_in, watched_for)
                # Otherwise a stolen phone could silence every device, without a trace, by claiming to watch.
                due += [item for item in decision.due if item.reason is Reason.REMINDER]
            else:
                due += decision.due[:1]
        self._session.changes.notify_in(wake_in)
        return due

    def _decide_if_changed(self, room: Summary, own_gateway: str | None, now: float) -> PagingDecision:
        room_id = room.room_id
        settings = self._session.preferences.notifications.for_room(room_id)
        if room_id in self._decisions:
            last, decision = self._decisions[room_id]
            if (last.room, last.settings, last.own_gateway) == (room, settings, own_gateway) and now < decision.wake_at:
                return decision
        record = self._record
        first_seen = self._session.preferences.deliveries.first_seen
        inputs = Inputs(
            room=room,
            settings=settings,
            own_gateway=own_gateway,
            destination=self._destination,
            record=record.room(room_id),
            shown=record.shown,
            first_seen=first_seen.get(room_id, {}),
            now=now,
        )
        decision = decide(inputs)
        self._decisions[room_id] = inputs, decision
        record.rooms[room_id] = decision.record
        first_seen[room_id] = decision.first_seen
        for notification in decision.skipped:
            record_delivery(record, notification, now)
        return decision

    def _find_status(self) -> Due | None:
        """Return the first of the system's notices that this destination has not got, or else an all-clear."""
        notices = self._session.status_notices()
        self._announced &= {notice.id for notice in notices}
        now = time.monotonic()
        # This destination's own problem never waits, because only a delivery can end that problem.
        self._backlog.update([notice for notice in self._session.problems() if notice.tag != self._name], now)
        pending = [notice for notice in notices if notice.id not in self._announced and not notice.is_ending]
        delays = [self._backlog.hold(notice, now) for notice in pending]
        if 0 in delays:
            new = pending[delays.index(0)]
            return Due(new, lambda: new.id in self._announced)
        if math.inf in delays:
            return Due(describe_working_pushes(), lambda: True)
        if delays:
            self._session.changes.notify_in(min(delays))
            return None
        return self._find_all_clear(notices)

    def _find_all_clear(self, notices: list[Notice]) -> Due | None:
        """Return the news that a problem is no longer among the current `notices`."""
        missed = self._backlog.describe_missed()
        if missed and not self._session.find_failure():  # a failure that has returned has no notice for some minutes
            return Due(missed, lambda: True)
        if ended := self._all_clears.keys() - {notice.tag for notice in notices}:
            return Due(replace(self._all_clears[min(ended)], at=time.time()), lambda: True)
        if self._record.outage_at is not None and self._session.has_evidence and not self._session.find_failure():
            return Due(describe_all_clear(), lambda: True)
        return None

    def _choose_lifetime(self, notification: Notification, feed: RoomFeed) -> Callable[[], bool]:
        """A notice of open items stays until someone attends to them. Any other stays until its messages are read."""
        if notification.triggers:
            was_taken = {trigger.item: is_taken(trigger.item) for trigger in notification.triggers.values()}
            return lambda: any(was_taken.get(item) == is_taken(item) for item in feed.summarize().waiting)
        quoted = choose_lines(notification.messages)
        if notification.reply:
            quoted.append(notification.reply)

        def is_unread() -> bool:
            is_read = all(map(self._session.preferences.read_marks.has_read, quoted))
            return not is_read and not any(message.deleted for message in quoted)

        return is_unread
