"""Runs `decide` for one room and one phone on a simulated clock, with the real room state.

The clock jumps from each event to the next, or to a wake-up that was asked for. So a missing wake-up fails a test.
"""

from collections.abc import Callable, Mapping
from copy import deepcopy
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any

import pytest

from tests.support.builders import identity
from unibus import Message, Position
from unibus.apps.pager.notice import describe
from unibus.apps.pager.preferences.deliveries import LOCAL_OUTLET
from unibus.apps.pager.preferences.file import Preferences
from unibus.apps.pager.preferences.read_marks import START
from unibus.apps.pager.preferences.settings import NotificationLevel, Snooze
from unibus.apps.pager.rooms.state import RoomState
from unibus.apps.pager.rules.decision import Destination, Inputs, PagingDecision, decide
from unibus.apps.pager.rules.notification import record_delivery
from unibus.client.messages import FrameInfo
from unibus.model.headers import add_headers, split_headers

ROOM = "room"
START_TIME = datetime(2030, 1, 1, tzinfo=UTC).timestamp()
USER_IDS = {handle: identity(handle).device.nkey for handle in ("me", "bob", "nas")}
MERGE_INTERVAL = 60.0  # seconds
_NOTHING_VOID: Any = SimpleNamespace(
    _is_revoked=lambda _device: False, _is_deleted=lambda _sender, _id: False, may_read=lambda _user: True
)


class Simulation:
    """The room "ops" as the user "me" sees it. nas sends alerts and questions, and bob is another person."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, *, replaces: bool = True) -> None:
        self._now = START_TIME
        monkeypatch.setattr("unibus.apps.pager.rooms.state.datetime", SimpleNamespace(now=lambda _: self._datetime))
        self._destination = Destination(MERGE_INTERVAL, replaces)
        self._is_reachable = True
        self._messages: list[Message] = []
        self._by_title: dict[str, Message] = {}
        self._preferences = Preferences()
        self.restart()

    @property
    def _datetime(self) -> datetime:
        return datetime.fromtimestamp(self._now, UTC)

    def run(self, events: Mapping[int, list[Callable[[Simulation], None]]], minutes: int) -> dict[float, list[str]]:
        """Apply the events of each minute, and return the titles of the notifications by minute."""
        remaining = {START_TIME + minute * 60: actions for minute, actions in events.items()}
        delivered: dict[float, list[str]] = {}
        while self._now <= START_TIME + minutes * 60:
            for action in remaining.pop(self._now, []):
                action(self)
            self._state.items.advance(self._datetime)
            while (decision := self._decide()).due and self._is_reachable:
                notification = decision.due[0]
                record_delivery(self._preferences.deliveries.destinations[LOCAL_OUTLET], notification, self._now)
                titles = delivered.setdefault((self._now - START_TIME) / 60, [])
                titles.append(describe(notification, "ops", direct=False).title)
                assert len(titles) < 100, "a delivered notification stays due"
            self._now = min([decision.wake_at, *remaining])
        return delivered

    def _decide(self) -> PagingDecision:
        deliveries = self._preferences.deliveries
        record = deliveries.destinations[LOCAL_OUTLET]
        inputs = Inputs(
            room=self._state.summarize(),
            settings=self._preferences.notifications.for_room(ROOM),
            own_gateway=None,
            destination=self._destination,
            record=record.room(ROOM),
            shown=record.shown,
            first_seen=deliveries.first_seen.get(ROOM, {}),
            now=self._now,
        )
        before = deepcopy(self._preferences)
        decision = decide(inputs)
        assert self._preferences == before, "the decision has changed its inputs"
        record.rooms[ROOM] = decision.record
        deliveries.first_seen[ROOM] = decision.first_seen
        for notification in decision.skipped:
            record_delivery(record, notification, self._now)
        return decision

    def restart(self) -> None:
        """Keep only what the preferences file holds, and read the room again."""
        self._preferences = Preferences.parse(self._preferences.dump())
        client: Any = SimpleNamespace(
            user_id=USER_IDS["me"],
            user=SimpleNamespace(handle="me"),
            admin=SimpleNamespace(directory=SimpleNamespace(sequence=0)),
        )
        room: Any = SimpleNamespace(
            id=ROOM,
            role="member",
            writable=True,
            archived=False,
            change_count=0,
            retention=SimpleNamespace(max_age=None),
            may_write=lambda _: True,
        )
        self._state = RoomState(client, room, self._preferences, 2**20, START)
        self._state.adopt_items(self._state.items)
        for message in self._messages:
            self._state.add(message)
        self._state.items.advance(self._datetime)
        self._state.finish_loading()

    def say(self, sender: str, text: str, **members: object) -> None:
        number = len(self._messages) + 1
        block, data = split_headers(add_headers(members, text.encode()))
        checkpoint = FrameInfo().checkpoint._replace(stored_at=int(self._now * 1e6))
        frame = FrameInfo(f"{number:040x}", checkpoint=checkpoint)
        position = Position(number, 0)
        message = Message(ROOM, USER_IDS[sender], sender, data, self._datetime, position, block, frame, _NOTHING_VOID)
        self._messages.append(message)
        self._by_title[message.headers.get("title", text)] = message
        self._state.add(message)

    def fire(self, *titles: str, text: str = "details", priority: int = 5, source: str | None = None) -> None:
        for title in titles:
            headers = {"title": title, "priority": str(priority), "sequence-id": title}
            self.say("nas", text, headers=headers, status="firing", source=source)

    def resolve(self, title: str, expect: int | None = None) -> None:
        self.say("nas", "fine", headers={"title": title, "sequence-id": title}, status="resolved", expect=expect)

    def ask(self, text: str, minutes: int, status: str | None = None) -> None:
        approvers = [USER_IDS["me"], USER_IDS["bob"]]
        deadline = int(self._now) + minutes * 60
        question = {"choices": ["approve", "deny"], "approvers": approvers, "deadline": deadline}
        self.say("nas", text, question=question, status=status)

    def reply(self, sender: str, text: str, to: str) -> None:
        self.say(sender, text, reply_to=self._by_title[to].id)

    def read(self) -> None:
        self._preferences.read_marks.mark_read(ROOM, self._messages[-1].position)

    def set_level(self, level: NotificationLevel) -> None:
        self._preferences.notifications.set_level(ROOM, level, backup_minutes=10)

    def snooze(self, minutes: int, source: str | None = None) -> None:
        sender = USER_IDS["nas"] if source else None
        snooze = Snooze(room=ROOM, sender=sender, source=source, until=self._now + minutes * 60)
        self._preferences.notifications.set_snooze(snooze, self._now)

    def go_offline(self) -> None:
        self._is_reachable = False

    def go_online(self) -> None:
        self._is_reachable = True
