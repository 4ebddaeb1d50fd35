"""New alerts notify while the node refuses readers of its history, and older alerts notify afterwards."""

import asyncio
import sys
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from tests.support.bus import RunningBus, run_bus
from tests.support.polling import eventually
from tests.support.ui import account_of
from unibus import Alert, Position, Room
from unibus._errors import BrokerUnavailableError, UnreachableError
from unibus.apps.pager.buttons import press
from unibus.apps.pager.outlet import Outlet
from unibus.apps.pager.preferences.deliveries import LOCAL_OUTLET
from unibus.apps.pager.rooms import feed as feed_module
from unibus.apps.pager.rooms import state_loader
from unibus.apps.pager.rooms.feed import RoomFeed
from unibus.apps.pager.rooms.history import RoomHistory
from unibus.apps.ui.server import serve_ui
from unibus.apps.ui.session.account import Account
from unibus.apps.ui.session.session import Session
from unibus.server.broker.consumers.manager import ConsumerManager
from unibus.server.broker.consumers.registry import Delivery


@dataclass
class PeriodSince:
    """Stands in for a `timedelta` that always reaches back to `start`."""

    start: datetime

    def __rsub__(self, _now: datetime) -> datetime:
        return self.start


class SkippingClock:
    """The state loader's clock, which a test moves `skipped` seconds ahead."""

    time = staticmethod(time.time)

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.skipped = 0.0
        monkeypatch.setattr(state_loader, "time", self)

    def monotonic(self) -> float:
        return time.monotonic() + self.skipped


@dataclass
class Scenario:
    """bob sends to the room `ops`, and ada runs the pager. The node refuses deliveries from before `loaded_after`."""

    bus: RunningBus
    ops: Room
    account: Account
    monkeypatch: pytest.MonkeyPatch
    loaded_after: int = 0
    refusals: int = 0
    sessions: list[Session] = field(default_factory=list)
    outlets: list[Outlet] = field(default_factory=list)
    titles: list[str] = field(default_factory=list)

    @property
    def session(self) -> Session:
        return self.sessions[-1]

    @property
    def feed(self) -> RoomFeed:
        return self.session.feeds[self.ops.id]

    @asynccontextmanager
    async def run_pager(self) -> AsyncIterator[None]:
        async with serve_ui(self.account):
            await eventually(lambda: self.ops.id in self.session.feeds)
            self.outlets.append(Outlet(self.session, LOCAL_OUTLET, merge_interval=0))
            yield

    async def unload_history(self) -> None:
        """Refuse readers of all messages so far, as if those were older than the stopgap's ten minutes."""
        self.loaded_after = (await self.bus.node.broker.messages.state()).last
        await asyncio.sleep(0.01)  # a reader's start has a resolution of a millisecond
        self.monkeypatch.setattr(feed_module, "STOPGAP_PERIOD", PeriodSince(datetime.now(UTC)))

    async def close_deliveries(self) -> None:
        """Make the pager's readers reopen, as after a restart of the node."""
        await self.bus.node.broker.disconnect(self.session.client.user_id)

    async def wait_for_refusals(self, count: int) -> None:
        expected = self.refusals + count
        await eventually(lambda: self.refusals >= expected)

    async def fire(self, title: str) -> None:
        await self.ops.send(Alert("details", title=title, priority=5, sequence_id=title, status="firing"))

    def take_titles(self) -> list[str]:
        """Return the titles of all notifications so far, including those about the system itself."""
        self.titles += [notice.title for notice in self.outlets[-1].take()]
        return self.titles

    async def wait_for_page(self, title: str) -> None:
        await eventually(lambda: title in self.take_titles())

    async def wait_until_loaded(self) -> None:
        await eventually(lambda: self.feed.is_loaded and self.feed.state.complete)


@pytest.fixture(name="scenario")
async def create_scenario(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Scenario]:
    create_consumer = ConsumerManager._create_consumer  # noqa: SLF001 - stands in for a node that is loading

    async def refuse_history(manager: ConsumerManager, delivery: Delivery, after: int) -> dict[str, object]:
        if delivery.room == scenario.ops.id and after < scenario.loaded_after:
            scenario.refusals += 1
            raise BrokerUnavailableError("the history is not loaded yet: try again")
        return await create_consumer(manager, delivery, after)

    def new_session(account: Account, **options: Any) -> Session:
        scenario.sessions.append(Session(account, **options))
        return scenario.session

    monkeypatch.setattr("unibus.apps.ui.server.Session", new_session)
    monkeypatch.setattr("unibus.apps.ui.session.session.REQUEST_TIMEOUT", 1.5)
    monkeypatch.setattr("unibus.client._reading.reader.MAX_REOPEN_DELAY", 0.2)
    monkeypatch.setattr("unibus.apps.pager.rooms.loading.REOPEN_TIME", 0.4)
    monkeypatch.setattr(feed_module, "STOPGAP_DELAY", 0.2)
    monkeypatch.setattr(feed_module, "RETRY_INTERVAL", 0.1)
    monkeypatch.setattr(state_loader, "RETRY_INTERVAL", 0.1)
    async with run_bus(tmp_path / "bus", users=["ada", "bob"]) as bus, bus.connect_as("bob") as bob:
        async with bus.connect_as("ada") as ada:
            await (await ada.create_room("ops")).add("bob")
        ops = await bob.room("ops")
        scenario = Scenario(bus, ops, account_of("ada", bus.url, tmp_path), monkeypatch)
        monkeypatch.setattr(ConsumerManager, "_create_consumer", refuse_history)
        yield scenario


async def ping(room: Room, seconds: int) -> None:
    await room.send(Alert("alive", status="resolved", sequence_id="backup", expect=seconds))


async def test_new_alerts_notify_at_once_and_missed_alerts_afterwards(scenario: Scenario) -> None:
    async with scenario.run_pager():
        await scenario.fire("Before the stop")
        await ping(scenario.ops, 3600)
        await scenario.wait_until_loaded()
        await scenario.wait_for_page("Before the stop")
    await scenario.fire("While it was down")
    await scenario.unload_history()
    await scenario.fire("Just before the start")
    async with scenario.run_pager():
        await scenario.wait_for_page("Just before the start")
        await scenario.fire("New")
        await scenario.wait_for_page("New")
    assert scenario.titles == ["Before the stop", "Just before the start", "New"]

    scenario.titles.clear()
    scenario.monkeypatch.setattr(feed_module, "RECENT_MESSAGES", 3)
    async with scenario.run_pager():  # the last launch must not have saved its way past the missed alert
        await scenario.wait_for_page("New")
        for _ in range(4):  # enough for a page of history, and so for a stand-in that lacks the alerts
            await scenario.ops.send("chat")
        await eventually(lambda: scenario.feed.is_loaded)
        assert "While it was down" not in scenario.take_titles()
        scenario.loaded_after = 0
        await scenario.wait_until_loaded()
        await scenario.wait_for_page("While it was down")
        assert len(scenario.feed.summarize().waiting) == 4
    assert [scenario.titles.count(title) for title in ("Before the stop", "Just before the start", "New")] == [0, 1, 1]


@pytest.mark.parametrize("refused", ["all messages", "only the open items"])
async def test_refused_history_is_an_outage_only_after_an_hour(scenario: Scenario, refused: str) -> None:
    monkeypatch = scenario.monkeypatch
    monkeypatch.setattr(feed_module, "RECENT_MESSAGES", 1)
    await ping(scenario.ops, 1)
    await scenario.unload_history()
    if refused == "only the open items":
        for _ in range(4):
            await scenario.ops.send("chat")
    clock = SkippingClock(monkeypatch)
    async with scenario.run_pager():
        await eventually(lambda: scenario.session.can_read)
        clock.skipped = state_loader.MAX_LOAD_TIME + 1
        assert scenario.feed.is_failing
        await eventually(lambda: scenario.session.can_read)  # after the next read has given up
        assert scenario.session.find_failure() is None
        assert scenario.feed.is_loaded == (refused == "only the open items")
        assert not scenario.feed.summarize().waiting

        clock.skipped = state_loader.MAX_REFUSED_LOAD_TIME
        await scenario.wait_for_refusals(17)  # more than one read's attempts
        assert scenario.feed.is_failing
        scenario.loaded_after = 0
        await eventually(lambda: scenario.session.can_read and bool(scenario.feed.summarize().waiting))


async def test_running_pager_leaves_a_refused_position_for_new_alerts(scenario: Scenario) -> None:
    async with scenario.run_pager():
        await scenario.fire("Before the restart")
        await scenario.wait_until_loaded()
        await scenario.wait_for_page("Before the restart")
        scenario.loaded_after = sys.maxsize
        await scenario.close_deliveries()
        await scenario.wait_for_refusals(10)
        assert scenario.feed.state.complete, "a node that refuses every reader is no reason to load the room again"

        await scenario.fire("Missed")
        await scenario.unload_history()
        await scenario.fire("New")
        await scenario.wait_for_page("New")
        assert scenario.session.find_failure() is None
        assert len(scenario.feed.summarize().waiting) == 2, "the first alert must keep its reminders"

        scenario.loaded_after = 0
        await scenario.wait_until_loaded()
        await scenario.wait_for_page("Missed")
        assert len(scenario.feed.summarize().waiting) == 3
    assert scenario.titles == ["Before the restart", "New", "Missed"]


async def test_missed_heartbeat_is_noticed_although_its_last_ping_is_unloaded(scenario: Scenario) -> None:
    scenario.monkeypatch.setattr("unibus.apps.pager.rules.reminders.OVERDUE_GRACE", 0)
    async with scenario.run_pager():
        await scenario.wait_until_loaded()
        await ping(scenario.ops, 1)
        await scenario.unload_history()
        await scenario.wait_for_page("backup is overdue")
        assert scenario.session.can_read


async def test_new_alert_notifies_after_a_restore_and_can_be_acknowledged(scenario: Scenario) -> None:
    await scenario.ops.send("chat")
    await scenario.unload_history()
    async with scenario.run_pager():
        await eventually(lambda: scenario.session.can_read)
        # A node that is restored from a disk snapshot uses the positions of its lost messages again.
        scenario.session.preferences.read_marks.mark_read(scenario.ops.id, Position(1000, 0))
        await scenario.fire("New")
        await eventually(lambda: scenario.feed.summarize().unread == 1)
        [notice] = scenario.outlets[-1].take()
        assert notice.button is not None
        await press(notice.button, scenario.feed, scenario.session.changes)
        assert not scenario.feed.is_loaded


async def test_new_alert_notifies_after_a_second_restart_during_the_loading(scenario: Scenario) -> None:
    await scenario.ops.send("chat")
    await scenario.unload_history()
    async with scenario.run_pager():
        await eventually(lambda: scenario.session.can_read)
        await scenario.fire("First")
        await scenario.wait_for_page("First")
        scenario.loaded_after = sys.maxsize
        await scenario.close_deliveries()
        await scenario.fire("Missed")
        await scenario.unload_history()
        await scenario.fire("New")
        await scenario.wait_for_page("New")

        scenario.loaded_after = 0
        await scenario.wait_until_loaded()
        await scenario.wait_for_page("Missed")
    assert [scenario.titles.count(title) for title in ("First", "New", "Missed")] == [1, 1, 1]


@pytest.mark.parametrize("item", ["question", "alert"])
async def test_button_does_not_take_an_unloaded_item_for_closed(scenario: Scenario, item: str) -> None:
    monkeypatch = scenario.monkeypatch
    asking = None
    async with scenario.run_pager():
        await scenario.wait_until_loaded()
        if item == "question":
            asking = asyncio.create_task(scenario.ops.ask("Deploy?", approvers=["ada"]))
        else:
            await scenario.fire("Disk full")
        [notice] = await eventually(scenario.outlets[-1].take)
    assert notice.button is not None
    [message] = await scenario.ops.history(1)
    await scenario.unload_history()
    async with scenario.run_pager():
        await eventually(lambda: scenario.session.can_read)
        with monkeypatch.context() as patch:
            patch.setattr("unibus.apps.pager.buttons.TIMEOUT", 0.5)
            patch.setattr(
                RoomHistory, "find", AsyncMock(return_value=message)
            )  # the node can serve a part of the history
            with pytest.raises(UnreachableError, match="not confirmed"):
                await press(notice.button, scenario.feed, scenario.session.changes)
        scenario.loaded_after = 0
        await press(notice.button, scenario.feed, scenario.session.changes)
    if asking is not None:
        assert (await asking).answer == "deny"


async def test_open_page_holds_back_no_alert_that_it_cannot_show(scenario: Scenario) -> None:
    await scenario.ops.send("chat")
    await scenario.unload_history()
    async with scenario.run_pager():
        scenario.feed.watched_until = float("inf")
        await scenario.fire("New")
        await scenario.wait_for_page("New")
        assert not scenario.feed.is_loaded
