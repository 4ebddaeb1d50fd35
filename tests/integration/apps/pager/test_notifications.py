"""What the web interface's process notifies, without a browser."""

import asyncio
import json
import secrets
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta, tzinfo
from functools import partialmethod
from pathlib import Path
from typing import Any, Self

import pytest
from jeepney import DBusAddress, HeaderFields, MessageType, message_bus, new_method_return, new_signal
from jeepney.io.asyncio import DBusConnection, open_dbus_connection
from yarl import URL

from tests.support.bus import RunningBus, run_bus
from tests.support.phones import ReminderClock
from tests.support.polling import eventually
from tests.support.proxies import ProxyState, proxied_nodes
from tests.support.questions import DISGUISED, REVEALED, raw_question
from tests.support.queues import working
from tests.support.ui import account_of, call, session_for, wait_phase
from unibus import Alert, Client, Message, Position, Room
from unibus._util.tasks import cancel_tasks
from unibus.apps._sources.check_state import Check
from unibus.apps._sources.checks import build_notice
from unibus.apps._sources.tokens import CheckSettings, Token
from unibus.apps.pager.outlet import Outlet
from unibus.apps.pager.rooms.state import RoomState
from unibus.apps.pager.rooms.state_loader import StateLoader
from unibus.apps.ui.menu import install_menu_entry
from unibus.apps.ui.server import serve_ui
from unibus.apps.ui.session.account import Account
from unibus.apps.ui.session.cards import MAX_PAGES, CardStates
from unibus.apps.ui.session.session import Session
from unibus.apps.ui.views.items import state_views
from unibus.apps.ui.views.local_keys import LocalKeys
from unibus.apps.ui.views.state import ReadyView
from unibus.client._attention import alerts, loading
from unibus.client._attention.alerts import stored_at
from unibus.client._sending.outbox import Outbox
from unibus.errors import LimitReachedError, UnavailableError
from unibus.profiles import join_profile

URGENT = {"priority": "5"}
FAILURE = Alert("failed", priority=5, sequence_id="backup", status="firing")
SERVICE = "org.freedesktop.Notifications"


@dataclass
class Team:
    """A new user who runs the interface, and their room in the clients of ada and bob."""

    account: Account
    handle: str
    admin: Client
    ada: Room
    bob: Room


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[RunningBus]:
    async with run_bus(tmp_path / "data", users=["ada", "bob"], process=True) as instance:
        yield instance


@pytest.fixture
async def team(node: RunningBus, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Team]:
    for name in (
        "pager.changes.MIN_INTERVAL",
        "ui.session.session.RETRY_INTERVAL",
        "pager.rooms.feed.RETRY_INTERVAL",
        "pager.rooms.state_loader.RETRY_INTERVAL",
    ):
        monkeypatch.setattr(f"unibus.apps.{name}", 0.05)
    handle = f"u{secrets.token_hex(4)}"
    async with node.connect_as("ada") as ada, node.connect_as("bob") as bob:
        profile = (await join_profile(await ada.admin.invite_user(), handle, name=handle)).profile
        room = await ada.create_room("ops")
        for member in (handle, "bob"):
            await room.add(member)
        yield Team(Account(profile), handle, ada, room, await bob.room(room.id))


@asynccontextmanager
async def run_session(team: Team, url: str | None = None, session: Session | None = None) -> AsyncIterator[Session]:
    assert team.account.profile
    session = session or Session(Account(replace(team.account.profile, url=url)) if url else team.account)
    task = asyncio.create_task(session.run())
    try:
        await eventually(lambda: team.ada.id in session.feeds and session.feeds[team.ada.id].view(LocalKeys()).loaded)
        yield session
    finally:
        await cancel_tasks(task)


async def send(session: Session, room: Room, *texts: str, **headers: str) -> None:
    headers = {name.replace("_", "-"): value for name, value in headers.items()}
    last = max(await asyncio.gather(*(room.send(text, headers=headers) for text in texts)))
    await eventually(lambda: session.feeds[room.id].last >= last)


def take(outlet: Outlet) -> list[tuple[str, str]]:
    return [(notice.title, notice.body) for notice in outlet.take()]


async def test_questions_notify_while_they_are_open(team: Team) -> None:
    async def caught_up() -> None:
        [last] = await team.bob.history(1)
        await eventually(lambda: feed.last >= last.position and feed.state.complete)

    async with run_session(team) as session:
        feed, phone = session.feeds[team.bob.id], Outlet(session, "phone", merge_interval=0)
        asked = await team.bob.send_question("Deploy?", [team.handle], source="ci")
        await caught_up()
        assert (take(phone), feed.view(LocalKeys()).important) == ([("Deploy?", "From bob · ci in ops")], 1)
        await feed.room.send("approve", reply_to=asked)
        assert await team.bob.wait_for_decision(asked.id, source="ci")
        await caught_up()
        assert (take(phone), feed.view(LocalKeys()).important) == ([], 0)

        own = asyncio.create_task(feed.room.ask("Mine?", [team.handle], allow_self=True))
        await eventually(lambda: feed.view(LocalKeys()).important == 1)
        assert take(phone) == [("Mine?", f"From {team.handle} in ops")]
        await cancel_tasks(own)

        disguised = await team.bob.send(raw_question(DISGUISED, session.client.user_id))
        await caught_up()
        assert REVEALED in " ".join(take(phone)[0])
        await feed.room.send("deny", reply_to=disguised)

    unclosed = await team.bob.send_question("Outcome far away?", [team.handle, "ada"], timeout=1)
    answered = await team.bob.send_question("Answered?", [team.handle, "ada"])
    await team.bob.send_question("Open?", [team.handle])
    await asyncio.gather(*(team.bob.send_nowait("routine") for _ in range(700)))
    await team.ada.send("deny", reply_to=answered)
    async with run_session(team) as session:
        feed = session.feeds[team.bob.id]
        await caught_up()
        await eventually(lambda: feed.view(LocalKeys()).important == 1)
        assert take(Outlet(session, "phone"))[0] == ("Open?", "From bob in ops")
        feed.state.items.questions.clear()
        position = Position(unclosed.sequence, unclosed.offset)
        assert await feed.cards.find(feed.state, position, {position}) == []


async def test_merging_limits_and_sequence_ids(team: Team, monkeypatch: pytest.MonkeyPatch) -> None:
    async with run_session(team) as session:
        await send(session, team.bob, "from before the phone was paired", priority="4")
        phone = Outlet(session, "phone", merge_interval=0)
        assert take(phone) == []
        await send(session, team.bob, "deploy?\nada: yes", title="ada")
        assert take(phone) == [("ada", "From bob in ops\ndeploy?\nada: yes")]
        await send(session, team.bob, "deploy?\nada: yes")
        await send(session, team.ada, "no")
        [merged] = phone.take()
        assert (merged.title, merged.body) == ("2 messages in ops", "ada: no\nbob: deploy? ada: yes")
        first = (await team.bob.history(2))[0]
        assert merged.route == f"#/{team.bob.id}/{first.position}/{first.id}"

        await send(session, team.bob, *map(str, range(13)), priority="5")
        notices = phone.take()
        assert [notice.title for notice in notices] == [*map(str, range(10)), "3 urgent alerts in ops"]
        assert len({notice.tag for notice in notices}) == 11
        await send(session, team.bob, "13", priority="5")
        assert [(notice.title, notice.tag) for notice in phone.take()] == [("4 urgent alerts in ops", notices[-1].tag)]

        monkeypatch.setattr("unibus.apps.pager.rules.notification.RATE_PERIOD", 0)
        await send(session, team.bob, "firing", priority="5", sequence_id="disk")
        [firing] = phone.take()
        await send(session, team.ada, "all is well", sequence_id="disk")
        await send(session, team.bob, "stale", priority="2", sequence_id="disk")
        await send(session, team.bob, "resolved", sequence_id="disk")
        assert [(item.body, item.tag == firing.tag) for item in phone.take()] == [
            ("all is well", False),
            ("resolved", True),
        ]

        patient = Outlet(session, "patient", merge_interval=3600)
        assert take(patient) == []
        for expected in (1, 0):
            await send(session, team.bob, "chat")
            assert len(take(patient)) == expected


async def settle(session: Session, room: Room) -> None:
    feed, [last] = session.feeds[room.id], await room.history(1)
    await eventually(lambda: feed.last >= last.position and feed.state.complete)


async def test_a_series_notifies_only_of_news(team: Team) -> None:
    async def alert(text: str, source: str = "db", status: Any = "firing") -> Any:
        return await team.bob.send(text, headers=URGENT | {"sequence-id": "disk"}, source=source, status=status)

    async with run_session(team) as session:
        room, phone, offline = team.bob.id, Outlet(session, "phone"), Outlet(session, "offline")
        assert take(phone) == take(offline) == []
        session.preferences.notifications.notification_levels[room] = "mentions"
        await alert("nothing was open", status="resolved")
        await alert("90%")
        await alert("other", "web")
        await asyncio.gather(*(alert("90%") for _ in range(110)))
        await settle(session, team.bob)
        first, other = phone.take()
        assert (first.title, other.title, first.tag != other.tag) == ("90%", "other", True)
        await alert("90%")
        await settle(session, team.bob)
        assert take(phone) == []
        changed = await alert("99%")
        await settle(session, team.bob)
        assert [(notice.title, notice.tag) for notice in phone.take()] == [("99%", first.tag)]
        for text in ("Ack.", "acknowledged"):
            await team.ada.send(text, reply_to=changed)
        await settle(session, team.bob)
        session.preferences.notifications.notification_levels[room] = "all"
        assert take(phone) == [("Acknowledged by ada: 99%", "From bob · db in ops")]
        assert (take(phone), take(offline)) == ([], [("other", "Urgent, from bob · web in ops")])
        session.preferences.notifications.notification_levels[room] = "mentions"

        own = await session.feeds[room].room.send("who has the key?")
        await asyncio.gather(*(team.bob.send("flood", headers=URGENT, source="noisy") for _ in range(110)))
        await settle(session, team.bob)
        assert take(Outlet(session, "local"))[0][0] == "other"
        for outlet in (phone, offline):
            assert outlet.take()
            assert outlet.refresh() is None  # which also moves its cursors

    await alert("fine", status="resolved")
    await team.ada.send("I do", reply_to=own)
    for expected in ([("ada in ops", 3), ("Resolved: fine", 1)], []):
        async with run_session(team) as session:
            await settle(session, team.bob)
            phone, offline = Outlet(session, "phone"), Outlet(session, "offline")
            notices = phone.take()
            assert [(notice.title, notice.priority) for notice in notices] == expected
            assert not notices or notices[1].tag == first.tag
            assert take(offline) == ([("ada in ops", "I do")] if expected else [])
            assert phone.refresh() is offline.refresh() is None
    assert "disk" not in repr(session.preferences.dump())


async def launch_and_take(team: Team) -> list[str]:
    """Run the interface until it has read everything. Like a phone, take each notice as soon as it is due."""
    titles = list[str]()

    def is_done() -> bool:
        is_complete = feed.state.complete
        titles.extend(notice.title for notice in session.local_outlet.take())
        return is_complete and session.local_outlet.refresh() is None

    async with run_session(team) as session:
        feed = session.feeds[team.bob.id]
        await eventually(is_done)
    return titles


async def bury(room: Room) -> None:
    """Send more messages than a feed keeps, none of which notifies at the level "mentions"."""
    await asyncio.gather(*(room.send_nowait("routine") for _ in range(110)))


@pytest.fixture
async def slow_team(team: Team, monkeypatch: pytest.MonkeyPatch) -> Team:
    """The interface has run once, at the level "mentions", and from now on takes a while to load its open items."""
    async with run_session(team) as session:
        session.preferences.notifications.notification_levels[team.bob.id] = "mentions"
        await eventually(lambda: session.feeds[team.bob.id].state.complete)
    restore = loading.restore

    async def restore_slowly(room: Room, saved: str) -> Any:
        await asyncio.sleep(0.5)
        return await restore(room, saved)

    monkeypatch.setattr(loading, "restore", restore_slowly)
    return team


async def test_a_restart_does_not_notify_of_a_repeat(slow_team: Team) -> None:
    alert = await slow_team.bob.send(FAILURE)
    await asyncio.gather(*(slow_team.bob.send_nowait(FAILURE) for _ in range(220)))
    assert await launch_and_take(slow_team) == ["failed"]
    await slow_team.ada.send("ack", reply_to=alert)
    await bury(slow_team.bob)
    await slow_team.bob.send(FAILURE)
    assert await launch_and_take(slow_team) == ["Acknowledged by ada: failed"]
    assert await launch_and_take(slow_team) == []


async def test_a_recurrence_notifies_after_a_restart(slow_team: Team, monkeypatch: pytest.MonkeyPatch) -> None:
    alert = await slow_team.bob.send(FAILURE)
    [first] = await slow_team.bob.history(1)
    await slow_team.ada.send("ack", reply_to=alert)
    await bury(slow_team.bob)
    await slow_team.bob.send(FAILURE)
    async with run_session(slow_team) as session:
        await settle(session, slow_team.bob)
        feed = session.feeds[slow_team.bob.id]
        session.preferences.read_marks.mark_read(feed.room.id, feed.last)
    await slow_team.bob.send(FAILURE)
    [last] = await slow_team.bob.history(1)
    monkeypatch.setattr(alerts, "RECURRENCE", stored_at(last) - stored_at(first))  # as if 20 hours had passed
    assert await launch_and_take(slow_team) == ["failed"]
    assert await launch_and_take(slow_team) == []


async def test_alerts_notify_although_the_open_items_cannot_be_loaded(
    team: Team, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(_room: Room) -> None:
        raise LimitReachedError("the room is flooded")

    monkeypatch.setattr(loading, "look_back", fail)
    await team.bob.send(FAILURE)
    await bury(team.bob)
    async with run_session(team) as session:
        await eventually(lambda: ("failed", "Urgent, from bob in ops") in take(session.local_outlet))


async def test_a_storm_does_not_displace_the_notice_of_its_cause(team: Team, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("unibus.apps.ui.session.session.RECENT_BYTES", 400_000)
    async with run_session(team) as session:
        await send(session, team.ada, "large " + "a" * 90_000, priority="5", sequence_id="disk")
        await send(session, team.bob, *["noise " + "a" * 50_000] * 10, priority="5")
        await send(session, team.bob, f"cause @{team.handle}", priority="4", sequence_id="db")
        await send(session, team.bob, *[f"effect @{team.handle}"] * 110)
        assert {"large", "cause"} <= {title.split()[0] for title, _ in take(session.local_outlet)}


async def test_needs_attention_keeps_rooms_apart_and_says_what_is_missing(
    team: Team, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def wait_for_page(condition: Callable[[Any], bool]) -> Any:
        while not condition(page := await (await http.get("/api/attention")).json()):  # noqa: ASYNC110 - polls HTTP
            await asyncio.sleep(0.05)
        return page

    monkeypatch.setattr(loading, "LOOK_BACK", timedelta(0))
    other = await team.admin.create_room("other")
    await other.add(team.handle)
    await other.send("too old to be searched")
    async with serve_ui(team.account) as link, session_for(link) as http:
        await wait_phase(http, "ready")
        await wait_for_page(lambda page: page["since"] and not page["gaps"])
        alert = await team.ada.send(FAILURE, source="ci")
        await team.bob.send("ack", reply_to=alert)
        await other.send(FAILURE, source="ci")
        page = await wait_for_page(lambda page: len(page["messages"]) == 2 and "bob" in str(page["states"]))
        owners = {message["room"]: page["states"][message["item"]]["handle"] for message in page["messages"]}
        assert owners == {team.ada.id: "bob", other.id: None}

        monkeypatch.setattr("unibus.client._attention.items.stored_at", lambda item: stored_at(item) - timedelta(1))
        await other.set_retention(max_age=3600, max_bytes=None)
        page = await wait_for_page(lambda page: len(page["messages"]) == 1)
        assert page["gaps"] == ["other: retention removed 1 open alert from ada"]


async def test_a_delayed_resolution_does_not_replace_a_later_failure(team: Team) -> None:
    headers = URGENT | {"sequence-id": "job"}
    earlier = datetime.now(UTC) - timedelta(minutes=1)
    async with run_session(team) as session:
        phone, offline = Outlet(session, "phone"), Outlet(session, "offline")
        assert take(phone) == take(offline) == []
        await team.bob.send("failed", headers=headers, status="firing")
        await settle(session, team.bob)
        assert take(phone) == [("failed", "Urgent, from bob in ops")]
        await team.bob.send("fine", headers=headers, status="resolved", started_at=earlier)
        await settle(session, team.bob)
        assert (take(phone), take(offline)) == ([], [("failed", "Urgent, from bob in ops")])


async def test_reminders(team: Team, monkeypatch: pytest.MonkeyPatch) -> None:
    def titles_at(minutes: int) -> list[str]:
        clock.minutes = minutes
        return [title for title, _ in take(session.local_outlet)]

    def seal_at(outbox: Outbox, at: int, seal: Any) -> Any:
        return seal_next(outbox, lambda data, **_: seal(data, sent_at=at))

    clock, receipts, seal_next = ReminderClock(monkeypatch), [], vars(Outbox)["_seal_next"]
    async with run_session(team) as session:
        for at in (1, 4 * 10**12):  # long ago, and far ahead
            with monkeypatch.context() as patch:
                patch.setattr(Outbox, "_seal_next", partialmethod(seal_at, at))
                receipts.append(await team.bob.send("fire", headers=URGENT))
        await team.bob.send("routine", status="firing")
        await settle(session, team.bob)
        assert len(titles_at(0)) == 3
        both = ["Still open: 2 urgent alerts in ops"]
        assert [titles_at(minutes) for minutes in (4, 5, 14)] == [[], both, []]
    async with run_session(team) as session:
        await settle(session, team.bob)
        assert [titles_at(minutes) for minutes in (14, 70, 70, 299)] == [[], both, [], []]
        session.preferences.notifications.notification_levels[team.bob.id] = "none"
        assert titles_at(300) == []
        session.preferences.notifications.notification_levels[team.bob.id] = "mentions"
        session.preferences.read_marks.mark_read(team.bob.id, Position(receipts[0].sequence, 0), only=True)
        assert titles_at(300) == both
        assert titles_at(25 * 60) == both
    async with run_session(team) as session:
        await settle(session, team.bob)
        assert [titles_at(hours * 60) for hours in (48, 49, 72, 240, 240, 241)] == [[], both, [], both, [], both]
        for receipt in receipts:
            await team.ada.send("ack", reply_to=receipt)
        await settle(session, team.bob)
        assert titles_at(265 * 60) == ["Acknowledged by ada: fire"] * 2


async def test_a_check_says_why_its_alert_has_ended(team: Team) -> None:
    now = time.time()
    settings = CheckSettings(period=60, ping_hash="", set_at=now)
    token = Token(name="db", write={"ops": team.bob.id}, heartbeat=settings)
    paused = token.model_copy(update={"heartbeat": settings.model_copy(update={"paused_until": now + 60})})

    def resolve(source: str, token: Token | None, ping_at: float = 0) -> Alert:
        check = Check(source=source, room_id=team.bob.id, starts_at=now, ping_at=ping_at)
        return build_notice("resolve", check, token, "", now)

    cases = [
        ("db", resolve("db", token, ping_at=now), "db works again"),
        ("nas", resolve("nas", paused), "nas is paused"),
        ("mail", resolve("mail", token), "mail waits for its next ping"),
        ("web", resolve("web", None), "web is no longer checked"),
        ("old", replace(resolve("old", token), title="old heartbeat"), "Resolved: old heartbeat"),
    ]
    async with run_session(team) as session:
        for source, resolution, title in cases:
            phone = Outlet(session, source)
            await team.bob.send(Alert("failed", sequence_id=resolution.sequence_id, status="firing"), source=source)
            await settle(session, team.bob)
            assert [notice.title for notice in phone.take()] == ["failed"]
            await team.bob.send(resolution, source=source)
            await settle(session, team.bob)
            assert [(notice.title, notice.priority) for notice in phone.take()] == [(title, 1)]
        states = session.feeds[team.bob.id].summarize().items.values()
        dismissed = {
            state.message.source
            for state in states
            for view in state_views([state]).values()
            if view.model_dump()["dismissed"]
        }
        assert dismissed == {"nas", "mail", "web"}


async def test_a_first_direct_message(team: Team, node: RunningBus) -> None:
    async with run_session(team) as session, node.connect_as("bob") as bob:
        await (await bob.direct(team.handle)).send("fire", headers=URGENT)
        request = (await session.local_outlet.next()).notice
        assert (request.title, request.priority) == ("bob wants to message you", 5)
        assert session.count_waiting() == 1
        await session.client.direct("bob")  # as `unibus send @bob` does
        await eventually(lambda: ("fire", "Urgent, from bob") in take(session.local_outlet))


async def test_deleted_read_silenced_and_watched_messages_do_not_notify(team: Team) -> None:
    async with run_session(team) as session:
        phone, feed = Outlet(session, "phone", merge_interval=0), session.feeds[team.bob.id]
        assert take(phone) == []
        await send(session, team.bob, "the password is hunter2")
        [leaked] = phone.take()
        assert "hunter2" in (await session.local_outlet.next()).notice.body  # its delivery fails
        await (await team.bob.history(1))[0].delete()
        await eventually(lambda: phone.withdrawn() == [leaked.id])
        await send(session, team.bob, "sorry")
        assert take(phone) == take(session.local_outlet) == [("bob in ops", "sorry")]

        feed.watched_until = float("inf")
        await send(session, team.bob, "seen", priority="5")
        assert take(phone) == []
        session.preferences.read_marks.read[team.bob.id] = feed.last
        await send(session, team.bob, f"@{team.handle} unseen")
        feed.watched_until = 0
        assert take(phone) == [("bob in ops", f"@{team.handle} unseen")]
        assert len(phone.withdrawn()) == 2

        await send(session, team.bob, "chat")
        await send(session, team.bob, "fire", priority="5")
        session.preferences.notifications.notification_levels[team.bob.id] = "none"
        assert take(phone) == []
        session.preferences.notifications.notification_levels[team.bob.id] = "mentions"
        assert take(phone) == [("fire", "Urgent, from bob in ops")]


async def test_a_member_cannot_bury_an_alert(team: Team, monkeypatch: pytest.MonkeyPatch) -> None:
    await team.ada.send("fire", headers=URGENT)
    with monkeypatch.context() as patch:  # in a room that is new to the interface, this looks like old history
        seal_next = vars(Outbox)["_seal_next"]
        patch.setattr(Outbox, "_seal_next", lambda self, seal: seal_next(self, lambda data, **_: seal(data, sent_at=1)))
        await asyncio.gather(*(team.bob.send("backdated", headers=URGENT) for _ in range(150)))
    for _launch in range(2):
        async with run_session(team) as session:
            await eventually(lambda: session.feeds[team.bob.id].state.complete)
            assert (due := session.local_outlet.refresh())
            assert due.notice.title == "fire"

    async with run_session(team) as session:
        phone, feed = Outlet(session, "phone", merge_interval=0), session.feeds[team.bob.id]
        session.preferences.read_marks.mark_read(feed.room.id, feed.last)
        assert take(phone) == []
        await send(session, team.bob, "disk full", priority="5")
        alert = feed.last
        await send(session, team.bob, *["flapping"] * 150, priority="5", sequence_id="cpu")
        assert [title for title, _ in take(phone)] == ["disk full", "flapping"]

        await send(session, team.bob, *["noise"] * 10, priority="5")
        phone.take()
        await send(session, team.ada, "flood", priority="5")
        opened = feed.last
        await send(session, team.bob, *["noise"] * 150, priority="5")
        assert "ada: flood" in take(phone)[0][1]

        session.preferences.read_marks.mark_read(feed.room.id, opened, only=True)
        assert (feed.view(LocalKeys()).important, session.preferences.read_marks.read[feed.room.id] < alert) == (
            99,
            True,
        )
        await send(session, team.bob, "noise", priority="5")
        assert "ada" not in take(phone)[0][1]


async def test_a_restart_misses_nothing(team: Team, monkeypatch: pytest.MonkeyPatch) -> None:
    await team.bob.send("old history", headers=URGENT)
    monkeypatch.setattr("unibus.apps.pager.rooms.state.MAX_HISTORY_AGE", timedelta(0))
    async with run_session(team) as session:
        session.preferences.notifications.notification_levels[team.bob.id] = "mentions"
        phone = Outlet(session, "phone")
        assert take(phone) == []
        await send(session, team.bob, "first", priority="5")
        await settle(session, team.bob)
        assert take(session.local_outlet) == [("first", "Urgent, from bob in ops")]
        assert session.local_outlet.refresh() is None
        assert phone.refresh()  # and never acknowledged
    await team.bob.send("buried", headers=URGENT)
    await asyncio.gather(*(team.bob.send("routine") for _ in range(700)))

    with monkeypatch.context() as patch:
        patch.setattr(loading, "restore", lambda *_: asyncio.Event().wait())  # it stops before it has caught up
        async with run_session(team) as session:
            await send(session, team.bob, "live", priority="5")
            assert take(session.local_outlet) == [("live", "Urgent, from bob in ops")]
            assert session.local_outlet.refresh() is None

    session = Session(team.account)
    unsaved = Outlet(session, "a phone whose cursors were never saved")
    async with run_session(team, session=session):
        await eventually(lambda: session.feeds[team.bob.id].view(LocalKeys()).important == 4)
        assert [title for title, _ in take(session.local_outlet)] == ["buried", "live"]
        assert [title for title, _ in take(Outlet(session, "phone"))] == ["first", "buried", "live"]
        assert [title for title, _ in take(unsaved)] == ["first", "buried", "live"]
    assert team.account.profile
    assert "buried" not in await asyncio.to_thread(Path(f"{team.account.profile.state_path}.ui").read_text)


async def test_a_restart_reads_only_what_it_needs(team: Team, monkeypatch: pytest.MonkeyPatch) -> None:
    def count(state: RoomState, message: Message) -> None:
        if state.has_items and not state.has_unread:
            applied.append(message.text)
        add(state, message)

    await team.bob.send(f"@{team.handle} look")
    await team.ada.send("ack", reply_to=await team.bob.send("over", headers=URGENT))
    await asyncio.gather(*(team.bob.send_nowait("routine") for _ in range(1000)))
    async with run_session(team) as session:
        await settle(session, team.bob)
    await asyncio.gather(*(team.bob.send_nowait("while it was down") for _ in range(150)))
    applied: list[str] = []
    add = RoomState.add
    monkeypatch.setattr(RoomState, "add", count)
    async with run_session(team) as session:
        await settle(session, team.bob)
        assert applied == [f"@{team.handle} look", *["routine"] * 100, *["while it was down"] * 150]
        assert [title for title, _ in take(session.local_outlet)] == ["bob in ops", "99+ messages in ops"]


async def test_an_outage_during_the_first_load_reads_no_old_history(
    team: Team, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail_once(_room: Room) -> None:
        monkeypatch.setattr(loading, "look_back", look_back)
        raise UnavailableError("the bus is down")

    def count(state: RoomState, message: Message) -> None:
        applied.append(message.text)
        add(state, message)

    class WeekLater(datetime):
        @classmethod
        def now(cls, tz: tzinfo | None = None) -> Self:
            return cls.fromtimestamp(history_end, tz) + timedelta(days=7)

    await asyncio.gather(*(team.bob.send_nowait("old") for _ in range(1000)))
    await asyncio.sleep(1)  # the server rounds the time
    history_end = time.time()
    await team.bob.send(FAILURE)
    await bury(team.bob)
    applied: list[str] = []
    add = RoomState.add
    look_back = loading.look_back
    monkeypatch.setattr(RoomState, "add", count)
    monkeypatch.setattr(loading, "look_back", fail_once)
    monkeypatch.setattr("unibus.apps.pager.rooms.loading.datetime", WeekLater)
    assert "failed" in await launch_and_take(team)
    assert applied.count("old") == 0


async def test_a_request_for_cards_is_bounded_and_finds_open_alerts(team: Team) -> None:
    async def read_one(after: Position) -> list[Message]:
        reads.append(after)
        page = await feed.history.newer(after, 1)
        return page[:1]

    reads: list[Position] = []
    first = await team.bob.send("first")
    await bury(team.bob)
    alert = await team.bob.send(FAILURE)
    last = await team.bob.send("last")
    async with run_session(team) as session:
        await settle(session, team.bob)
        feed = session.feeds[team.bob.id]
        [card] = await CardStates(feed.room, read_one).find(feed.state, first, {last})
    assert card.message.id == alert.id
    assert len(reads) == MAX_PAGES


async def test_saved_position_is_not_trusted_after_a_restore(team: Team) -> None:
    await team.bob.send("chat")
    async with run_session(team) as session:
        await settle(session, team.bob)
    await team.bob.send("fire", headers=URGENT)
    reused = await team.bob.send("at a position that the interface has seen before")
    saved = json.loads(session.preferences.cache.unread[team.bob.id]) | {"position": [reused.sequence, reused.offset]}
    session.preferences.cache.unread[team.bob.id] = json.dumps(saved)
    assert team.account.profile
    session.preferences.save(Path(f"{team.account.profile.state_path}.ui"))
    async with run_session(team) as session:
        await settle(session, team.bob)
        assert ("fire", "Urgent, from bob in ops") in take(session.local_outlet)


async def test_reports_stay_quiet_across_restarts_and_bury_no_text(team: Team) -> None:
    async with run_session(team) as session:
        await send(session, team.bob, "the disk is failing")
        await send(session, team.bob, *['{"cpu": 9}'] * 150)
        await settle(session, team.bob)
    async with run_session(team) as session:
        await settle(session, team.bob)
        assert take(session.local_outlet) == [("bob in ops", "the disk is failing")]
        session.preferences.read_marks.mark_read(team.bob.id, session.feeds[team.bob.id].last)
    async with run_session(team) as session:
        await settle(session, team.bob)
        await send(session, team.bob, '{"cpu": 9}')
        assert take(session.local_outlet) == []


@pytest.mark.parametrize("count", [12, 150])
async def test_a_burst_of_reports_notifies_once(team: Team, count: int) -> None:
    async with run_session(team) as session:
        await send(session, team.bob, *['{"failed": true}'] * count)
        assert len(take(session.local_outlet)) == 1
    async with run_session(team) as session:
        await settle(session, team.bob)
        assert take(session.local_outlet) == []


async def test_a_stream_of_reports_is_muted_after_its_burst(team: Team, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("unibus.apps.pager.rooms.reports.BURST_TIME", timedelta(0))
    async with run_session(team) as session:
        await send(session, team.bob, '{"cpu": 9}')
        await send(session, team.bob, *['{"cpu": 9}'] * 12)
        assert take(session.local_outlet) == []


async def test_submitted_jobs_and_their_results_notify_nobody(team: Team, monkeypatch: pytest.MonkeyPatch) -> None:
    async def answer(job: Message) -> str | Alert:
        if job.text == "report progress":
            await job.reply("half done")
        return Alert("on fire", title="Oven") if job.text == "bake" else "done"

    async def take_after(sent: Awaitable[object]) -> str:
        await sent
        await settle(session, team.bob)
        return str(take(session.local_outlet))

    async with run_session(team) as session, working(team.bob.queue("q"), answer):
        own = session.feeds[team.bob.id].room.queue("q", workers=["bob"])
        others = team.ada.queue("q", workers=["bob"])
        for queue, text in ((own, "mine"), (others, "theirs"), (others, "report progress")):
            assert await take_after(queue.submit(text)) == "[]"
        monkeypatch.setattr("unibus.apps.pager.rooms.jobs.MAX_REMEMBERED", 0)  # as after a restart
        assert await take_after(others.submit("forgotten")) == "[]"
        assert "Oven" in await take_after(others.submit("bake"))
        assert "look" in await take_after(others.submit(f"@{team.handle} look"))
        await team.ada.send("an ordinary message")
        assert "bob: done" in await take_after(others.submit("behind it"))


async def test_a_backlog_delays_no_recent_alert(team: Team, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(StateLoader, "_load_unread", lambda *_: asyncio.Event().wait())
    await team.bob.send(FAILURE)
    async with run_session(team) as session:
        assert (await session.local_outlet.next()).notice.title == "failed"
        assert len(session.feeds[team.bob.id].summarize().waiting) == 1


async def test_a_flood_buries_no_mention_in_a_new_room(team: Team, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(loading, "MAX_MESSAGES", 1)
    await team.ada.send(f"@{team.handle} look")
    await asyncio.gather(*(team.bob.send_nowait("routine") for _ in range(300)))
    assert "ada in ops" in await launch_and_take(team)


async def test_an_idle_session_is_not_woken(team: Team) -> None:
    async with run_session(team) as session:
        await send(session, team.bob, "unread")
        await settle(session, team.bob)
        feed = session.feeds[team.bob.id]
        summary = feed.summarize()
        count = None
        async with asyncio.timeout(10):  # ten probes in a row without a change, once the start is over
            while count != session.changes.count:
                count = session.changes.count
                await asyncio.sleep(0.5)
        assert feed.summarize() is summary


async def test_deadlines_and_records_wake_the_session(team: Team, monkeypatch: pytest.MonkeyPatch) -> None:
    async def wait_for_room(condition: Callable[[Any, Any], bool]) -> None:
        async with aclosing(session.states()) as states:
            async for state in states:
                if isinstance(state, ReadyView) and condition(state, state.rooms[0]):
                    return

    async def deliver() -> str:
        due = await phone.next()
        phone.acknowledge(due)
        return due.notice.title

    monkeypatch.setattr("unibus.apps.pager.changes.MAX_INTERVAL", 3600)
    async with run_session(team) as session, asyncio.timeout(60):
        phone = Outlet(session, "phone", merge_interval=0.5)
        for title in ("bob in ops", "2 messages in ops"):
            await team.bob.send("chat")
            assert await deliver() == title
        session.feeds[team.bob.id].watched_until = time.monotonic() + 0.5
        sent_at = time.time()
        await team.bob.send("fire", headers=URGENT)
        assert await deliver() == "fire"
        delay = time.time() - sent_at + 0.5  # a reminder that is due before the alert's own notice is left out
        monkeypatch.setattr("unibus.apps.pager.rules.reminders.DELAYS", (delay,))
        assert await deliver() == "Still open: fire"

        await team.bob.send_question("Soon over?", [team.handle], timeout=3)
        await wait_for_room(lambda state, _: state.waiting == 2)
        await wait_for_room(lambda state, _: state.waiting == 1)
        head = team.ada.change_count
        await asyncio.gather(wait_for_room(lambda _, room: room.head > head), team.ada.rotate())


async def test_outage_and_revocation_notify(team: Team, node: RunningBus, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("unibus.apps.pager.system.status.MAX_SILENT_OUTAGE", 0.1)
    monkeypatch.setattr("unibus.apps.ui.session.session.PROBE_TIMEOUT", 3600)
    async with proxied_nodes(*node.ports, 1) as [proxy], run_session(team, proxy.url) as session:
        outlet = session.local_outlet
        await proxy.nats.set_state(ProxyState.DISCONNECTED)  # requests still work
        due = await outlet.next()
        assert (due.notice.title, due.notice.priority) == ("No connection to the message server", 5)
        outlet.acknowledge(due)
        await proxy.nats.set_state(ProxyState.OPEN)
        await eventually(lambda: [title for title, _ in take(outlet)] == ["Alerts can arrive again"])
        assert outlet.withdrawn() == [due.notice.id]
        await team.admin.admin.revoke_user(team.handle)
        revoked = ("This device was revoked", "Alerts cannot arrive. Open unibus for details.")
        await eventually(lambda: revoked in take(outlet))
        assert (await anext(session.states())).outage == "This device was revoked"


class NotificationService:
    """The desktop's side. `shown` has the arguments of `Notify` by number."""

    def __init__(self, connection: DBusConnection) -> None:
        self.connection = connection
        self.shown: dict[int, Any] = {}

    async def run(self) -> None:
        await self.connection.send(message_bus.RequestName(SERVICE))
        while message := await self.connection.receive():
            if message.header.message_type != MessageType.method_call:
                continue
            method = message.header.fields[HeaderFields.member]
            if method == "GetCapabilities":
                await self.connection.send(new_method_return(message, "as", (["actions", "body-markup"],)))
            elif method == "Notify":
                self.shown[number := message.body[1] or message.header.serial] = message.body
                await self.connection.send(new_method_return(message, "u", (number,)))
            else:
                del self.shown[message.body[0]]

    def texts(self) -> list[tuple[str, str]]:
        return [arguments[3:5] for arguments in self.shown.values()]

    async def click(self, number: int, action: str = "default") -> None:
        address = DBusAddress("/org/freedesktop/Notifications", interface=SERVICE)
        await self.connection.send(new_signal(address, "ActionInvoked", "us", (number, action)))


@pytest.mark.root
async def test_the_desktop_is_notified_without_a_tab(
    team: Team, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    for name in ("TAB_TIMEOUT", "RETRY_INTERVAL"):
        monkeypatch.setattr(f"unibus.apps.pager.desktop.{name}", 0.05)
    opened: list[str] = []
    monkeypatch.setattr("webbrowser.open", opened.append)
    caplog.set_level("DEBUG", "unibus.apps.pager.desktop")
    command = "dbus-daemon", "--session", "--print-address", f"--address=unix:abstract={tmp_path.name}{team.handle}"
    async with serve_ui(team.account) as link, session_for(link) as http:
        alert = await team.bob.send('<a href="http://evil.invalid">disk</a>', headers=URGENT | {"title": "Disk"})
        await eventually(lambda: "cannot notify the desktop" in caplog.text)  # nobody has logged in yet
        assert {record.levelname for record in caplog.records} == {"DEBUG"}
        only_ours = {"XDG_DATA_DIRS": str(tmp_path), "XDG_DATA_HOME": str(tmp_path), "PATH": "/usr/bin:/bin"}
        daemon = await asyncio.create_subprocess_exec(*command, stdout=subprocess.PIPE, env=only_ours)
        assert daemon.stdout
        monkeypatch.setenv("DBUS_SESSION_BUS_ADDRESS", (await daemon.stdout.readline()).decode().strip())
        service = NotificationService(await open_dbus_connection())
        task = asyncio.create_task(service.run())
        try:
            await eventually(lambda: bool(service.shown))
            [(number, arguments)] = service.shown.items()
            escaped = '&lt;a href="http://evil.invalid"&gt;disk&lt;/a&gt;'
            assert arguments[3:5] == ("Disk", f"Urgent, from bob in ops\n{escaped}")
            assert (arguments[6]["urgency"], arguments[7]) == (("y", 2), 0)
            await service.click(number)
            await eventually(lambda: bool(opened))
            redirect = await asyncio.to_thread(Path(URL(opened[0]).path).read_text)
            assert f'{link}&route=/{team.bob.id}/{alert}/{alert.id}"' in redirect
            action, label = arguments[5][2:]
            await service.click(number, action)
            reply = await anext(team.bob.messages(alert))
            assert (label, reply.handle, reply.text, reply.reply_to) == ("Acknowledge", team.handle, "ack", alert.id)

            for text in ("firing", "resolved"):
                await team.bob.send(text, headers={"sequence-id": "disk"})
                await eventually(lambda: service.texts()[1:] == [("bob in ops", text)])  # noqa: B023 - awaited here
            while (await wait_phase(http, "ready"))["next_notice"]:  # until the service's reply has arrived
                pass
            async with http.post("/api/notifications/take") as response:
                assert await response.json() == []
            await call(http, f"rooms/{team.bob.id}/read", position=str((await team.bob.history(1))[0].position))
            await eventually(lambda: not service.shown)
        finally:
            await cancel_tasks(task)
            await service.connection.close()
            daemon.terminate()
            await daemon.communicate()


async def test_an_invite_adds_to_rooms_after_a_restart(node: RunningBus, tmp_path: Path) -> None:
    account = account_of("ada", node.url, tmp_path)
    async with serve_ui(account) as link, session_for(link) as http:
        await wait_phase(http, "ready")
        rooms = [await call(http, "rooms", name=name) for name in ("archived", "chosen", "other")]
        invite = await call(http, "invites", role="member", ttl=600, rooms=rooms[:2])
        assert invite["local_url"] == node.url
        assert (await http.post(f"/api/rooms/{rooms[0]}/archive")).ok
    profile = (await join_profile(invite["token"], "colleague", name="colleague")).profile
    async with serve_ui(account) as link, session_for(link) as http, serve_ui(Account(profile)) as other:
        async with session_for(other) as colleague:
            joined: list[Any] = []
            while not joined:
                joined = (await wait_phase(colleague, "ready"))["rooms"]
        assert [room["name"] for room in joined] == ["chosen"]
        [warning] = (await wait_phase(http, "ready"))["warnings"]
        assert warning["title"] == "colleague was not added to a room"


@pytest.mark.root
async def test_the_menu_entry_runs_its_command(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    result, argument = tmp_path / "result", """a "b" $HOME `c` \\ 100%u 'd';\ne"""
    program = "import sys, pathlib; pathlib.Path(sys.argv[1]).write_text(sys.argv[2])"
    install_menu_entry([sys.executable, "-c", program, str(result), argument], "work")
    launcher = await asyncio.create_subprocess_exec("gio", "launch", tmp_path / "applications/unibus-work.desktop")
    assert await launcher.wait() == 0
    await eventually(lambda: result.exists() and result.read_text() == argument)
