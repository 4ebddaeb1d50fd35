"""What makes a phone buzz, and what tells an outside monitor that it still can."""

import asyncio
import json
import secrets
import ssl
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import pytest
from aiohttp import ClientSession, web
from yarl import URL

from tests.support.gateway import AppBus
from tests.support.internal_errors import fail_once
from tests.support.phones import Interface, ReminderClock, serve_phones, subscribe
from tests.support.polling import eventually
from tests.support.proxies import ProxyState, proxied_nodes
from tests.support.push_service import PushService, Subscriber, run_push_service
from tests.support.ui import call, wait_phase
from unibus import Alert, Client, Profile, Room, connect
from unibus.admin import new_recovery_code
from unibus.apps._web import serve
from unibus.apps.pager.notice import describe_ping_failure
from unibus.apps.pager.outlet import Outlet
from unibus.apps.pager.phones.delivery import PushDelivery
from unibus.apps.pager.rooms import feed as feed_module
from unibus.apps.pager.rules.decision import decide
from unibus.apps.pager.self_test.verdict import UNREADABLE
from unibus.apps.ui.public.follow_up import FollowUp
from unibus.apps.ui.session.account import Account
from unibus.apps.ui.session.session import Session
from unibus.client._logs.replica import LogReplica
from unibus.client._sending import sealer
from unibus.crypto.frames import FrameContent
from unibus.errors import NotFoundError, UnavailableError
from unibus.model.alerts import AlertStatus
from unibus.profiles import join_profile

pytestmark = pytest.mark.changes_bus
START = datetime.now(UTC)
DAY = 24 * 60  # minutes


@dataclass
class Pager:
    """A new user's interface and phone. ada owns their room, and sends to it as `ops`."""

    profile: Profile
    handle: str
    ada: Client
    ops: Room
    service: PushService
    sessions: list[Session]
    outlets: list[Outlet]
    cookie: str = ""
    subscriber: Subscriber | None = None

    @property
    def session(self) -> Session:
        return self.sessions[-1]

    @asynccontextmanager
    async def run(self, url: str | None = None, ping_url: str | None = None) -> AsyncIterator[ClientSession]:
        """Run the interface until the block ends, and yield the phone's page. The first launch pairs it."""
        account = Account(replace(self.profile, url=url or self.profile.url))
        async with serve_phones(account, self.service.url, ping_url=ping_url) as interface:
            await eventually(lambda: self.session.feeds[self.ops.id].state.complete)
            yield await self.open_page(interface)

    async def open_page(self, interface: Interface) -> ClientSession:
        if self.subscriber:
            return await interface.browser(self.cookie)
        page = await interface.pair("phone")
        self.cookie = page.headers["Cookie"]
        self.subscriber = await subscribe(page, self.service)
        return page

    async def receive(self) -> Any:
        assert self.subscriber
        message = await self.subscriber.receive_message()
        return message["notification"] | {"button": message.get("button")}

    async def pushes(self) -> list[Any]:
        """Return all that is pushed until the interface has read the room, and has nothing more to push."""
        assert self.subscriber
        [last] = await self.ops.history(1)
        feed = self.session.feeds[self.ops.id]
        await eventually(lambda: feed.last >= last.position and self.outlets[-1].refresh() is None)
        return [await self.receive() for _ in range(self.subscriber.inbox.qsize())]

    async def titles(self) -> list[str]:
        """Like `pushes`. The title of a silent one is in parentheses."""
        return [f"({push['title']})" if push["silent"] else push["title"] for push in await self.pushes()]

    async def fire(self, title: str, text: str = "details", source: str | None = None, **options: Any) -> Any:
        alert = Alert(text, title=title, priority=5, sequence_id=title, status="firing", **options)
        return await self.ops.send(alert, source=source)

    async def resolve(self, title: str) -> None:
        await self.ops.send(Alert("fine", title=title, sequence_id=title, status="resolved"))

    async def configure(self, page: ClientSession, setting: str, **values: object) -> None:
        await call(page, f"rooms/{self.ops.id}/notifications/{setting}", **values)


async def press(page: ClientSession, push: Any) -> str:
    """Press a notification's button, and return the error if there is one."""
    async with page.post(f"/api/{push['button']['path']}") as response:
        return "" if response.ok else str((await response.json())["message"])


async def ping(room: Room, name: str, seconds: int, source: str | None = None) -> None:
    await room.send(Alert("alive", status="resolved", sequence_id=name, expect=seconds), source=source)


@pytest.fixture
async def pager(app_bus: AppBus, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Pager]:
    def new_session(account: Account, **options: Any) -> Session:
        sessions.append(Session(account, **options))
        return sessions[-1]

    def new_outlet(session: Session, name: str, **options: Any) -> Outlet:
        outlets.append(Outlet(session, name, merge_interval=0, **options))
        return outlets[-1]

    sessions: list[Session] = []
    outlets: list[Outlet] = []
    monkeypatch.setattr("unibus.apps.pager.phones.delivery.Outlet", new_outlet)
    monkeypatch.setattr("unibus.apps.ui.server.Session", new_session)
    monkeypatch.setattr("unibus.apps.pager.changes.MIN_INTERVAL", 0.02)
    handle = f"u{secrets.token_hex(4)}"
    async with connect(app_bus.url, app_bus.ada) as ada, run_push_service(tmp_path) as service:
        monkeypatch.setattr("aiohttp.connector._SSL_CONTEXT_VERIFIED", ssl.create_default_context(cafile=service.ca))
        profile = (await join_profile(await ada.admin.invite_user(), handle, name=handle)).profile
        async with connect(profile=profile) as client:
            await client.devices.set_recovery_code(new_recovery_code())
        ops = await ada.create_room(f"ops-{handle}")
        await ops.add(handle)
        yield Pager(profile, handle, ada, ops, service, sessions, outlets)


class Monitor:
    """An outside monitor, which responds with `status`."""

    def __init__(self) -> None:
        self.status = 200
        self.pings: list[tuple[str, bytes]] = []

    async def accept(self, request: web.Request) -> web.Response:
        self.pings.append((request.path_qs, await request.read()))
        return web.Response(status=self.status, headers={"Location": "/login"})

    async def wait_for_ping(self) -> None:
        count = len(self.pings)
        await eventually(lambda: len(self.pings) > count)

    async def is_silent(self) -> bool:
        await asyncio.sleep(0.3)  # for a ping in flight
        count = len(self.pings)
        await asyncio.sleep(0.5)
        return len(self.pings) == count


async def test_an_outage_stops_the_pings_is_reminded_and_ends_with_an_all_clear(
    pager: Pager, app_bus: AppBus, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in {
        "pager.pinger.INTERVAL": 0.1,
        "pager.changes.MAX_INTERVAL": 0.2,
        "pager.system.status.MAX_SILENT_OUTAGE": 0.1,
        "pager.system.backlog.RECHECK_DELAY": 0.1,
        "ui.session.session.RETRY_INTERVAL": 0.2,
        "ui.session.session.PROBE_TIMEOUT": 3600,
        "pager.phones.delivery.MIN_RETRY_DELAY": 0.1,
        "pager.phones.delivery.MAX_RETRY_DELAY": 0.2,
    }.items():
        monkeypatch.setattr(f"unibus.apps.{name}", value)
    monitor = Monitor()
    app = web.Application()
    app.router.add_get("/secret", monitor.accept)
    async with serve(app) as origin, proxied_nodes(URL(app_bus.url).port or 0, app_bus.nats_port, 1) as [proxy]:
        async with pager.run(proxy.url, f"{origin}/secret?up"):
            await monitor.wait_for_ping()
            await proxy.nats.set_state(ProxyState.DISCONNECTED)
            outage = await pager.receive()
            monkeypatch.setattr("unibus.apps.pager.rules.reminders.DELAYS", (2,))  # earlier, it could come first
            reminder = await pager.receive()
            assert (outage["title"], outage["requireInteraction"]) == ("No connection to the message server", True)
            assert (reminder["tag"], reminder["silent"]) == (outage["tag"], False)
            assert "still" in reminder["body"]
            assert await monitor.is_silent()
        await proxy.nats.set_state(ProxyState.OPEN)

        async with pager.run(proxy.url, f"{origin}/secret?up"):  # a reboot has ended it
            while (all_clear := await pager.receive()) == reminder:
                pass
            assert (all_clear["title"], all_clear["tag"]) == ("Alerts can arrive again", outage["tag"])
            await monitor.wait_for_ping()

            pager.service.status = 503
            await pager.ops.send("refused")
            await eventually(lambda: bool(pager.session.status.phone_problems))
            assert await monitor.is_silent()
            pager.service.status = None
            await monitor.wait_for_ping()

            monitor.status = 302
            while not (problem := await pager.receive())["title"].startswith("Your outside monitor"):
                pass
            assert "302" in problem["body"]
            assert "secret" not in str(problem)
            monitor.status = 200
            await eventually(lambda: not pager.session.problems())
    assert set(monitor.pings) == {("/secret?up", b"")}


async def test_after_a_failed_push_a_problem_waits_and_an_alert_does_not(
    pager: Pager, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("unibus.apps.pager.system.backlog.RECHECK_DELAY", 3600)
    async with pager.run():
        pager.service.status = 503
        pager.service.refused.clear()
        status = pager.session.status
        status.ping_problem = describe_ping_failure("https://monitor.example", "timed out", time.monotonic() - 3 * 3600)
        pager.session.changes.notify()
        await pager.service.refused.wait()
        pager.service.status = None
        assert (await pager.receive())["silent"]
        await pager.fire("Leak")
        assert await pager.titles() == ["Leak"]

        status.ping_problem = None
        pager.session.changes.notify()
        resolved = await pager.receive()
        assert (resolved["title"], resolved["silent"]) == ("Resolved: Your outside monitor gets no pings", False)
        assert "3 h" in resolved["body"]
        assert await pager.titles() == []


async def test_pings_stop_while_one_of_the_owners_phones_gets_no_pushes(
    pager: Pager, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The tablet that still works may lie in a drawer."""
    monkeypatch.setattr("unibus.apps.pager.pinger.INTERVAL", 0.1)
    monkeypatch.setattr("unibus.apps.pager.phones.delivery.MIN_RETRY_DELAY", 0.1)
    monkeypatch.setattr("unibus.apps.pager.phones.delivery.MAX_RETRY_DELAY", 0.2)
    monitor = Monitor()
    app = web.Application()
    app.router.add_get("/", monitor.accept)
    async with (
        serve(app) as origin,
        serve_phones(Account(pager.profile), pager.service.url, ping_url=str(origin)) as interface,
    ):
        phone = await subscribe(await interface.pair("phone"), pager.service)
        tablet = await subscribe(await interface.pair("tablet"), pager.service)
        await monitor.wait_for_ping()

        pager.service.refusals[phone.endpoint] = 1_000_000
        await pager.fire("Leak")
        while (await tablet.receive())["title"] != "Leak":
            pass
        warning = await tablet.receive()
        assert "Your outside monitor gets no pings until" in warning["body"]
        assert warning["body"].endswith("under Settings, or run: unibus ui unpair phone")
        count = len(monitor.pings)
        remaining = pager.service.refusals[phone.endpoint]
        await eventually(lambda: pager.service.refusals[phone.endpoint] <= remaining - 5)
        assert len(monitor.pings) <= count + 1  # one may have been in flight

        pager.service.refusals.clear()
        await monitor.wait_for_ping()


async def test_only_a_new_part_pages_again(pager: Pager) -> None:
    hosts = [(name, START) for name in ("db-1", "db-2", "db-3")]
    async with pager.run():
        first = await pager.fire("Disk full", "96.1%", "prometheus", parts=hosts)
        [push] = await pager.pushes()
        assert (push["title"], push["body"]) == (
            "Disk full",
            f"Urgent, from ada · prometheus in {pager.ops.name}\n96.1%",
        )
        await pager.ops.send("ack", reply_to=first)
        [replacement] = await pager.pushes()
        assert (replacement["title"], replacement["tag"]) == ("Acknowledged by ada: Disk full", push["tag"])
        assert (replacement["silent"], replacement["requireInteraction"], replacement["button"]) == (True, False, None)

        await pager.fire("Disk full", "96.2%", "prometheus", parts=hosts)
        await pager.fire("Disk full", "96.2%", "prometheus", parts=hosts[:2])  # one has recovered
        assert await pager.titles() == []
        # It was repaired while it was silenced, so nothing has said so. Only its start tells of the second outage.
        await pager.fire("Disk full", "96.2%", "prometheus", parts=[("db-1", START + timedelta(hours=1)), hosts[1]])
        assert await pager.titles() == ["Disk full"]


async def test_fifteen_flaps_say_so_once(pager: Pager, monkeypatch: pytest.MonkeyPatch) -> None:
    clock = ReminderClock(monkeypatch)
    titles = []
    async with pager.run():
        for _ in range(15):
            await pager.fire("Link")
            titles += await pager.titles()
            await pager.resolve("Link")
            titles += await pager.titles()
        assert titles == ["Link", "(Resolved: Link)"] * 3 + ["Flapping: Link"]
        clock.minutes = 4
        await pager.fire("Link")
        assert await pager.titles() == []
        clock.minutes = 5
        assert await pager.titles() == ["Still open: Link"]
        pager.session.feeds[pager.ops.id].state.items.advance(datetime.now(UTC) + timedelta(minutes=16))
        pager.session.changes.notify()
        assert await pager.titles() == ["Link"]
    async with pager.run():
        assert await pager.titles() == []


async def test_buttons_act_on_what_was_shown(pager: Pager) -> None:
    async def last_reply() -> tuple[str, str, str | None]:
        [reply] = await pager.ops.history(1)
        return reply.handle, reply.text, reply.reply_to

    async with pager.run() as page:
        await pager.fire("Leak", "kitchen")
        [stale] = await pager.pushes()
        alert = await pager.fire("Leak", "cellar")
        [current] = await pager.pushes()
        assert "has changed" in await press(page, stale)
        assert (await last_reply())[0] == "ada"
        assert await press(page, current) == ""
        assert await last_reply() == (pager.handle, "ack", alert.id)
        assert await pager.titles() == []

        question = await pager.ops.send_question("Deploy?", [pager.handle], choices=["approve", "later", "Deny"])
        [push] = await pager.pushes()
        assert (push["title"], push["button"]["label"]) == ("Deploy?", "Deny")
        assert await press(page, push) == ""
        assert await last_reply() == (pager.handle, "Deny", question.id)
        assert not await pager.ops.wait_for_decision(question.id)
        assert await pager.titles() == []

        for choices in (["deny", "keep"], ["yes", "no"], ["approve", "ack"]):
            trap = await pager.ops.send_question("Keep the data?", [pager.handle], choices=choices)
            assert [push["button"] for push in await pager.pushes()] == [None]
            for action in ("deny", "acknowledge"):
                assert await press(
                    page, {"button": {"path": f"rooms/{pager.ops.id}/messages/{trap.id}/{action}/{trap}"}}
                )
            assert (await last_reply())[0] == "ada"

        asking = asyncio.create_task(pager.ops.ask("Restart?", [pager.handle, "ada"], allow_self=True))
        push = await pager.receive()
        await (await pager.ops.history(1))[0].reply("approve")
        assert await asking
        assert await pager.titles() == ["(Decided by ada (approve): Restart?)"]
        assert "ada has already decided" in await press(page, push)


async def test_an_iphone_gets_no_second_notification(pager: Pager, monkeypatch: pytest.MonkeyPatch) -> None:
    pager.service.imitate("Apple", monkeypatch)
    async with pager.run():
        alert = await pager.fire("Leak")
        assert await pager.titles() == ["Leak"]
        await pager.ops.send("ack", reply_to=alert)
        assert await pager.titles() == []


async def test_reminders_end_only_with_an_acknowledgement(pager: Pager, monkeypatch: pytest.MonkeyPatch) -> None:
    async def titles_at(*times: int) -> list[list[str]]:
        titles = []
        for minutes in times:
            clock.minutes = minutes
            pager.session.changes.notify()
            titles.append(await pager.titles())
        return titles

    clock = ReminderClock(monkeypatch)
    async with pager.run() as page:
        await pager.fire("Leak", "kitchen")
        assert await titles_at(0, 4) == [["Leak"], []]
        alert = await pager.fire("Leak", "cellar")
        assert await pager.titles() == ["Leak"]
        await call(page, f"rooms/{pager.ops.id}/read", position=str(alert))
        clock.minutes = 5
        reminder = await pager.receive()
        assert reminder["title"] == "Still open: Leak"
        assert len(pager.outlets[-1].withdrawn()) == 2  # a desktop keeps the reminder, although the alert is read
        assert await press(page, reminder) == ""
        await pager.ops.send_question("Deploy?", [pager.handle], timeout=4 * 3600)
        assert await titles_at(5, 119, 125, 239) == [["Deploy?"], [], ["Still unanswered: Deploy?"], []]
        assert await titles_at(245, DAY - 1, DAY + 5) == [["(Expired: Deploy?)"], [], ["Still yours: Leak"]]
    async with pager.run():
        assert await titles_at(DAY + 60, 2 * DAY + 5) == [[], ["Still yours: Leak"]]


async def test_only_the_room_that_changed_is_decided_again(pager: Pager) -> None:
    other = await pager.ada.create_room(f"other-{pager.handle}")
    await other.add(pager.handle)
    async with pager.run():
        await eventually(lambda: pager.session.feeds[other.id].state.complete)
        await other.send(Alert("details", title="Smoke", priority=5))
        assert (await pager.receive())["title"] == "Smoke"
        await pager.fire("Leak")
        assert await pager.titles() == ["Leak"]
        with patch("unibus.apps.pager.outlet.decide", wraps=decide) as spy:
            await pager.fire("Flood")
            assert await pager.titles() == ["Flood"]
        assert {call.args[0].room.room_id for call in spy.call_args_list} == {pager.ops.id}


async def test_a_backup_is_paged_only_if_nobody_acknowledges(pager: Pager, monkeypatch: pytest.MonkeyPatch) -> None:
    clock = ReminderClock(monkeypatch)
    async with pager.run() as page:
        await pager.configure(page, "set_level", level="backup")
        await pager.ops.send("ack", reply_to=await pager.fire("Taken"))
        await pager.fire("Left", "first")
        await pager.ops.send("chat")
        assert await pager.titles() == []
        clock.minutes = 9
        await pager.resolve("Left")
        await pager.fire("Left", "neither a flap nor more news restarts the clock")
        await pager.fire("Named", f"@{pager.handle} look")
        assert await pager.titles() == ["Named"]
        await pager.resolve("Named")
        assert await pager.titles() == ["(Resolved: Named)"]
    saved = json.loads(await asyncio.to_thread(Path(f"{pager.profile.state_path}.ui").read_text))
    assert (saved["version"], saved["notification_levels"]) == (
        1,
        {pager.ops.id: "mentions"},
    )  # the levels of version 1
    clock.minutes = 10
    async with pager.run():
        assert await pager.titles() == ["Not acknowledged: Left"]
        clock.minutes = 14
        assert await pager.titles() == []
        clock.minutes = 15
        assert await pager.titles() == ["Still open: Left"]


async def test_what_is_still_open_notifies_when_a_snooze_ends(pager: Pager, monkeypatch: pytest.MonkeyPatch) -> None:
    clock = ReminderClock(monkeypatch)
    async with pager.run() as page:
        async with page.post(f"/api/rooms/{pager.ops.id}/notifications/snooze", json={"seconds": 8 * 86400}) as refusal:
            assert refusal.status == 400
        await pager.configure(page, "snooze", seconds=3600, sender=pager.ada.user_id, source="noisy")
        await pager.fire("Open", source="noisy")
        await pager.ops.send("ack", reply_to=await pager.fire("Taken", source="noisy"))
        await pager.ops.send("chat", source="noisy")
        other = await pager.fire("Other", source="quiet")
        assert await pager.titles() == ["Other"]
        assert len((await call(page, "attention"))["messages"]) == 3
        [snooze] = (await wait_phase(page, "ready"))["rooms"][0]["snoozes"]
        assert (snooze["handle"], snooze["source"]) == ("ada", "noisy")
        assert pager.session.describe_silenced().startswith(f"Snoozed: ada · noisy in {pager.ops.name} until ")
        await pager.ops.send("ack", reply_to=other)
        assert await pager.titles() == ["(Acknowledged by ada: Other)"]
        clock.minutes = 59
        assert await pager.titles() == []
    clock.minutes = 70
    async with pager.run() as page:
        assert await pager.titles() == ["Still open: Open"]

        await pager.configure(page, "snooze", seconds=86400)
        for number in range(4):
            await pager.fire(f"Alert {number}")
        await pager.ops.send_question("Deploy?", [pager.handle], timeout=86400)
        assert await pager.titles() == []
        clock.minutes = 100
        await pager.configure(page, "snooze", seconds=0)
        assert await pager.titles() == [f"Still open: 5 urgent alerts in {pager.ops.name}", "Still open: Deploy?"]


async def test_an_overdue_heartbeat_pages(pager: Pager, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("unibus.apps.pager.rules.reminders.OVERDUE_GRACE", 0.2)
    async with pager.run() as page:
        await ping(pager.ops, "backup", 3600)
        assert await pager.titles() == []
        assert (await wait_phase(page, "ready"))["rooms"][0]["unread"] == 0
        await ping(pager.ops, "backup", 1)
        overdue = await pager.receive()
        assert (overdue["title"], overdue["requireInteraction"]) == ("backup is overdue", True)
        assert await pager.titles() == []  # a push that is still in flight would be repeated after the restart
    async with pager.run() as page:
        assert await press(page, overdue) == ""
        assert await pager.titles() == []
        await ping(pager.ops, "backup", 3600)
        [resolved] = await pager.pushes()
        assert (resolved["tag"], resolved["silent"]) == (overdue["tag"], True)
    for name in ("missed", "in time"):
        await ping(pager.ops, name, 1)
    await ping(pager.ops, "in time", 3600)
    await asyncio.sleep(1)
    async with pager.run():
        assert (await pager.receive())["title"] == "missed is overdue"
        assert await pager.titles() == []


@pytest.mark.parametrize("source", [None, "impostor"])
async def test_only_a_gateways_own_check_says_that_alerts_cannot_arrive(pager: Pager, source: str | None) -> None:
    async with pager.run():
        await ping(pager.ops, "gateway", 1, source=source)
        push = await pager.receive()
    assert push["title"].endswith("gateway is overdue" if source else " has stopped")
    assert push["body"].endswith("Alerts that are sent through it cannot arrive.") == (source is None)


@pytest.mark.parametrize(
    ("setting", "values"), [("set_level", {"level": "none"}), ("snooze", {"seconds": 3600})], ids=["muted", "snoozed"]
)
async def test_a_silenced_gateway_alarm_hides_no_overdue_source(
    pager: Pager, monkeypatch: pytest.MonkeyPatch, setting: str, values: dict[str, object]
) -> None:
    own_room = await pager.ada.create_room(f"heartbeat-{pager.handle}")
    await own_room.add(pager.handle)
    async with pager.run() as page:
        await call(page, f"rooms/{own_room.id}/notifications/{setting}", **values)
    await ping(pager.ops, "nas", 1, source="nas")
    await ping(own_room, "gateway", 1)
    clock = ReminderClock(monkeypatch)
    clock.minutes = 1
    async with pager.run():
        feeds = pager.session.feeds
        await eventually(lambda: all(feeds[room.id].summarize().waiting for room in (pager.ops, own_room)))
        assert await pager.titles() == []  # senders get a moment after a restart, so nas cannot notify first
        clock.minutes = 2
        assert await pager.titles() == ["nas is overdue"]


async def test_a_postdated_acknowledgement_silences_nothing(pager: Pager, monkeypatch: pytest.MonkeyPatch) -> None:
    async with pager.run():
        alive = await pager.ops.send(Alert("alive", status="resolved", sequence_id="backup", expect=3600))
        with monkeypatch.context() as ahead:
            ahead.setattr(sealer, "FrameContent", lambda sent_at, *rest: FrameContent(sent_at + 7_200_000, *rest))
            await pager.ops.send("ack", reply_to=alive)
        assert await pager.titles() == []
        items = pager.session.feeds[pager.ops.id].state.items
        items.advance(datetime.now(UTC) + timedelta(hours=2))
        assert [(state.overdue, state.acknowledgement) for state in items.alerts.values()] == [(True, None)]


async def test_a_failure_that_overtook_the_recovery_before_it_pages(pager: Pager) -> None:
    async def send(status: AlertStatus, seconds_ago: int) -> None:
        alert = Alert("details", title="Backup", priority=4, sequence_id="backup", status=status)
        await pager.ops.send(alert, started_at=START - timedelta(seconds=seconds_ago))

    async with pager.run():
        await send("firing", 30)
        assert await pager.titles() == ["Backup"]
        await send("firing", 10)
        assert await pager.titles() == []
        await send("resolved", 20)
        assert await pager.titles() == ["Backup"]


async def test_a_watched_room_still_reminds(pager: Pager, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("unibus.apps.ui.routes.rooms.WATCH_SECONDS", 3600)
    clock = ReminderClock(monkeypatch)
    async with pager.run() as thief:
        await call(thief, f"rooms/{pager.ops.id}/visit", watching=True)
        await pager.fire("Leak")
        assert await pager.titles() == []
        clock.minutes = 5
        assert await pager.titles() == ["Still open: Leak"]


async def test_reminders_outlast_a_clock_that_was_ahead(pager: Pager, monkeypatch: pytest.MonkeyPatch) -> None:
    clock = ReminderClock(monkeypatch)
    async with pager.run():
        await pager.fire("Leak")
        assert await pager.titles() == ["Leak"]
        for minutes, titles in ((30 * DAY, ["Still open: Leak"]), (1, []), (15, ["Still open: Leak"])):
            clock.minutes = minutes
            pager.session.changes.notify()
            assert await pager.titles() == titles


async def test_a_room_that_stops_the_reader_or_never_loads_is_an_outage(
    pager: Pager, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> None:
        raise OverflowError

    async def stall(*_: object) -> None:
        await asyncio.Event().wait()

    monkeypatch.setattr("unibus.apps.pager.system.status.MAX_SILENT_OUTAGE", 0)
    async with pager.run():
        feed = pager.session.feeds[pager.ops.id]
        with monkeypatch.context() as broken:
            broken.setattr(feed.state, "add", fail)
            await pager.ops.send("poison")
            await eventually(lambda: not pager.session.can_read)
        await pager.fire("Leak")
        while (await pager.receive())["title"] != "Leak":
            pass

    monkeypatch.setattr("unibus.apps.pager.rooms.state_loader.load_items", stall)
    monkeypatch.setattr("unibus.apps.pager.rooms.state_loader.MAX_LOAD_TIME", 0)
    async with serve_phones(Account(pager.profile), pager.service.url):
        await eventually(lambda: f"Cannot read {pager.ops.name}" in [item.title for item in pager.session.problems()])
        assert not pager.session.can_read


@pytest.mark.parametrize(
    ("owner", "method"),
    [
        (PushDelivery, "update"),
        (PushDelivery, "_deliver"),
        (FollowUp, "_follow_journal"),
        (Session, "follow"),
        (Session, "_probe"),
    ],
)
async def test_alerts_arrive_after_an_internal_error(
    pager: Pager, monkeypatch, caplog, owner: type, method: str
) -> None:
    fail_once(monkeypatch, owner, method)
    account = Account(pager.profile)
    async with serve_phones(account, pager.service.url) as interface:
        await eventually(lambda: pager.session.can_read and pager.ops.id in pager.session.feeds)
        await pager.open_page(interface)
        await eventually(lambda: bool(pager.outlets))
        await pager.fire("Leak")
        assert (await pager.receive())["title"] == "Leak"
        await eventually(lambda: "RuntimeError: injected" in caplog.text)
        assert pager.session.find_failure().cause == "task"
        monkeypatch.setattr("unibus._util.tasks.FAILURE_WINDOW", 0)
        assert pager.session.find_failure() is None


async def test_a_room_that_the_node_hides_at_the_start_is_an_outage(
    pager: Pager, monkeypatch: pytest.MonkeyPatch
) -> None:
    sync = LogReplica._sync_with_cache  # noqa: SLF001 - stands in for the node
    is_hidden = False

    async def hide_room(replica: LogReplica, log: str, *arguments: Any, **options: Any) -> Any:
        if is_hidden and pager.ops.id in log:
            raise NotFoundError
        return await sync(replica, log, *arguments, **options)

    async def hide_head(replica, heads, requested_at):
        listed = {room: head for room, head in heads.items() if not (is_hidden and room == pager.ops.id)}
        await confirm_heads(replica, listed, requested_at)

    confirm_heads = LogReplica.confirm_heads
    monkeypatch.setattr(LogReplica, "_sync_with_cache", hide_room)
    monkeypatch.setattr(LogReplica, "confirm_heads", hide_head)
    async with pager.run():
        assert pager.ops.id in pager.session.feeds
    is_hidden = True
    async with serve_phones(Account(pager.profile), pager.service.url):
        await eventually(lambda: pager.session.is_online)
        assert pager.session.find_failure() == UNREADABLE
        is_hidden = False
        await eventually(lambda: pager.session.find_failure() is None)
        assert pager.ops.id in pager.session.feeds


async def test_a_missed_heartbeat_pages_after_an_internal_error(pager: Pager, monkeypatch, caplog) -> None:
    async with pager.run():
        fail_once(monkeypatch, feed_module, "catch_up")
        await ping(pager.ops, "backup", 1)
        assert "overdue" in (await pager.receive())["title"]
        assert "RuntimeError: injected" in caplog.text
        assert pager.session.find_failure().cause == "reader"


async def test_a_room_whose_end_cannot_be_read_is_an_error_and_not_overdue(
    pager: Pager, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("unibus.apps.pager.rooms.feed.OUTAGE_GRACE", 0)
    async with pager.run():
        feed = pager.session.feeds[pager.ops.id]
        with monkeypatch.context() as stalled:
            stalled.setattr("unibus.apps.pager.rooms.loading.CATCH_UP_TIMEOUT", 0)
            await ping(pager.ops, "backup", 1)
            await eventually(lambda: feed.error is not None)
            assert not feed.summarize().waiting

            def titles_after(seconds: float) -> list[str]:
                later = time.monotonic() + seconds
                with monkeypatch.context() as clock:
                    clock.setattr("unibus.apps.pager.system.status.time", SimpleNamespace(monotonic=lambda: later))
                    return [problem.title for problem in pager.session.problems()]

            pager.session.error = UnavailableError("the bus is down too")
            assert titles_after(0) == []
            assert titles_after(200) == ["No connection to the message server"]
            pager.session.error = None
            assert titles_after(210) == [
                "No connection to the message server"
            ]  # the room may only be slower to recover
            assert titles_after(400) == [f"Cannot read {pager.ops.name}"]
        await eventually(lambda: bool(feed.summarize().waiting) and feed.error is None)
