"""Open alerts survive floods, false clocks, and being saved. The rules for single messages are in `alerts.json`."""

import asyncio
import json
from collections.abc import AsyncGenerator
from datetime import UTC, datetime, timedelta
from itertools import dropwhile
from unittest.mock import patch

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from tests.unit.client.test_open_items import BOB, QUESTION, Timeline
from unibus import Message, OpenItems, Position
from unibus.apps.ui.views.items import choose_listed
from unibus.client._attention import loading
from unibus.client._attention.alerts import stored_at
from unibus.client._attention.items import MAX_PER_SENDER, MAX_PER_SOURCE, MAX_SENDER_BYTES
from unibus.client._checkpoint import Checkpoint
from unibus.client.messages import frame_of

NOW = datetime.now(UTC)


class Stored(Timeline):
    """A room whose messages can have any age. Their senders all claim the year 2030."""

    def __init__(self) -> None:
        super().__init__()
        self.stored, self.read = list[Message](), 0

    def send(self, text: str = "Full", name: str = "disk", days: float = 0, **members: object) -> Message:
        headers = {"sequence-id": name, "priority": members.pop("priority", "3")}
        message = Timeline().add("ada", text, headers=headers, **members)
        at = int((NOW - timedelta(days)).timestamp() * 1e6) + len(self.stored)
        message._frame, message._room = frame_of(message)._replace(checkpoint=Checkpoint(0, at)), self  # type: ignore[assignment]  # noqa: SLF001
        self.stored.append(message)
        self.items.add(message)
        return message

    async def history(self, limit: int, before: Position | None = None, **_: object) -> list[Message]:
        page = [message for message in self.stored if before is None or message.position < before][-limit:]
        self.read += len(page)
        return page

    async def frame_messages(self, position: Position) -> list[Message]:
        return [message for message in self.stored if message.position.sequence == position.sequence]

    async def messages(self, since: datetime | Position, *, follow: bool, **_: object) -> AsyncGenerator[Message]:
        assert not follow
        if isinstance(since, Position):
            rest = dropwhile(lambda message: message.position <= since, self.stored)
        else:
            rest = dropwhile(lambda message: stored_at(message) < since, self.stored)
        for message in rest:
            yield message


def summary(items: OpenItems) -> list[object]:
    return [(it.first, it.changed, it.message, it.acknowledgement) for it in items.alerts.values() if it.is_open]


ALERTS = st.tuples(st.sampled_from("xy"), st.sampled_from(["firing", "firing", "resolved", None]))
REPLIES = st.tuples(st.sampled_from(["ack", "ack", "resolved"]), st.integers(0, 12))
X, Y = ("x", "firing"), ("y", "firing")


@given(st.lists(ALERTS | REPLIES, max_size=12), st.integers(0, 12))
@example([X, Y, X, ("ack", 0)], 3)
@example([X, X, X, ("ack", 1)], 3)
def test_saving_changes_nothing(events: list[tuple[str, str | int | None]], cut: int) -> None:
    room = Stored()
    saved = room.items.save(NOW)
    for text, detail in events:
        if not isinstance(detail, int):
            room.send(text, status=detail)
        elif room.stored:
            room.send(text, "", reply_to=room.stored[detail % len(room.stored)].id)
        saved = room.items.save(NOW) if len(room.stored) == cut else saved
    restored = asyncio.run(loading.restore(room, saved))
    assert (summary(restored), restored.position) == (summary(room.items), room.items.position)


async def test_restoring_takes_few_deliveries_for_many_alerts_and_reads_no_unchanged_room() -> None:
    room = Stored()
    for number in range(MAX_PER_SOURCE):
        room.send(name=str(number), status="firing")
    with (
        patch.object(room, "history", wraps=room.history) as history,
        patch.object(room, "frame_messages", wraps=room.frame_messages) as frame_messages,
        patch.object(room, "messages", wraps=room.messages) as messages,
    ):
        assert summary(await loading.restore(room, room.items.save(NOW))) == summary(room.items)
    assert (history.call_count, frame_messages.call_count, messages.call_count) == (5, 0, 0)


async def test_the_latest_start_of_a_series_is_saved() -> None:
    room = Stored()
    for started_at in (1, 4, 2):  # of these, the one that started last is not fetched again
        room.send(status="firing", started_at=started_at)
    saved = room.items.save(NOW)
    room.send(status="resolved", started_at=3)
    assert summary(await loading.restore(room, saved))
    room.send(status="resolved", started_at=5)
    assert not summary(await loading.restore(room, saved))


async def test_saved_alert_stays_open_until_its_messages_are_gone() -> None:
    room = Stored()
    first, update = room.send(days=400, status="firing"), room.send("Fuller", days=300)
    chat, last = room.send("hi", "", days=200), room.send("bye", "", days=100)
    saved = room.items.save(NOW)
    for stored, expected in [
        ([first, update, chat, last], [(first, update, update, None)]),
        ([update, chat], [(update, update, update, None)]),  # retention, and a deletion
        ([first], [(first, first, first, None)]),  # a restored bus
        ([chat], []),
    ]:
        room.stored = stored
        items = await loading.restore(room, saved)
        assert (summary(items), items.position) == (expected, stored[-1].position)


@pytest.mark.parametrize(("text", "status"), [("resolved", "firing"), ("ack", None)])
async def test_deleting_the_closing_reply_reopens_a_saved_alert(text: str, status: str | None) -> None:
    room = Stored()
    alert = room.send(status=status, priority="5")
    reply = room.send(text, "", reply_to=alert.id)
    saved = (await loading.restore(room, room.items.save(NOW))).save(NOW)
    assert not summary(await loading.restore(room, saved))
    assert alert.id not in room.items.save(NOW + timedelta(days=8))
    room.stored.remove(reply)
    assert summary(await loading.restore(room, saved)) == [(alert, alert, alert, None)]


def test_the_page_lists_every_sender_and_source_despite_a_flood() -> None:
    room = Stored()
    kept = {room.add("bob", status="firing"), room.send(status="firing", source="quiet")}
    for number in range(20):
        room.send(name=str(number), status="firing", source="noisy", priority="5")
        room.add("eve", headers={"priority": "5"}, source=f"s{number}")
    listed = choose_listed(list(room.items.alerts.values()), 6)
    assert (len(listed), {item.message for item in listed[-2:]}) == (6, kept)


def test_retention_and_deletion_go_by_what_the_server_did() -> None:
    room = Stored()
    alert = room.send(days=2, status="firing")
    assert [len(room.items.waiting("bob", NOW, days * 86400)) for days in (0, 1, 3)] == [1, 0, 1]
    room.deleted.add(room.send("resolved", "", reply_to=alert.id).id)
    assert summary(room.items)
    room.deleted.add(alert.id)
    assert not summary(room.items)


async def test_looking_back_is_bounded_and_says_where_it_stopped(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(loading, "PAGE_SIZE", 5)
    room = Stored()
    for days in [400] * 100 + [8] * 5:
        room.send(name="old", days=days, status="firing")
    alert = room.send(days=6, status="firing")
    for _ in range(12):
        room.send("chat", "").sent_at = NOW - timedelta(days=99)
    items = await loading.look_back(room)
    assert (summary(items), items.gaps(NOW), room.read) == ([(alert, alert, alert, None)], [], 20)
    monkeypatch.setattr(loading, "MAX_MESSAGES", 10)
    items = await loading.restore(room, (await loading.look_back(room)).save(NOW))
    assert [gap[:23] for gap in items.gaps(NOW)] == ["only the messages since"]
    assert items.gaps(NOW + timedelta(days=8)) == []


async def test_daily_failure_is_news_each_day_also_after_saving() -> None:
    room = Stored()
    failure = room.send(days=3, status="firing")
    for days in (2, 1):
        room.send("ack", "", days + 0.9, reply_to=failure.id)
        room.send(days=days + 0.5, status="firing")
        saved = room.items.save(NOW)
        failure = room.send(days=days, status="firing")
        for items in (room.items, await loading.restore(room, saved), await loading.look_back(room)):
            assert summary(items) == [(room.stored[0], failure, failure, None)]


@pytest.mark.parametrize(
    ("text", "sources", "count"),
    [("Slow", 1, MAX_PER_SOURCE), ("Slow", MAX_PER_SENDER, MAX_PER_SENDER), ("a" * (MAX_SENDER_BYTES // 10), 1, 12)],
    ids=["source", "sender", "bytes"],
)
def test_storm_does_not_evict_its_cause(text: str, sources: int, count: int) -> None:
    room = Stored()
    cause = room.send(f"{text}, and more", status="firing", priority="5", source="cause" if sources > 1 else "0")
    room.send("ack", "", reply_to=cause.id)
    for number in range(count):
        room.send(text, str(number), status="firing", source=str(number % sources))
    assert room.items.gaps(NOW)
    assert room.items.waiting("bob", NOW, None)[0].message == cause


def test_full_list_drops_a_routine_newcomer_and_then_an_acknowledged_alert() -> None:
    room = Stored()
    urgent = [room.send(name=str(number), status="firing", priority="5") for number in range(MAX_PER_SOURCE)]
    room.send(name="routine", status="firing")
    assert [state.message for state in room.items.waiting("bob", NOW, None)] == urgent
    room.send("ack", "", reply_to=urgent.pop(7).id)
    urgent.append(room.send(name="one more", status="firing", priority="5"))
    assert [state.message for state in room.items.waiting("bob", NOW, None)] == urgent


async def test_removed_alerts_are_reported_for_a_week() -> None:
    room = Stored()
    _, _, deleted, closed = [room.send(name=name, days=2, status="firing") for name in "abcd"]
    room.send("resolved", "", days=2, reply_to=closed.id)
    saved = room.items.save(NOW)
    room.deleted.add(deleted.id)
    assert room.items.gaps(NOW, 3 * 86400) == []
    assert room.items.gaps(NOW, 86400) == ["retention removed 2 open alerts from ada"]
    assert room.items.gaps(NOW + timedelta(days=7), 86400) == []
    room.stored.clear()
    items = await loading.restore(room, (await loading.restore(room, saved)).save(NOW))
    assert items.gaps(NOW) == ["retention or a restore removed 2 open alerts from ada"]
    assert items.gaps(NOW + timedelta(days=8)) == []


async def test_removed_question_is_reported_until_its_deadline() -> None:
    room = Stored()
    deadline = NOW + timedelta(hours=1)
    question = QUESTION | {"deadline": int(deadline.timestamp())}
    asked, deleted, answered = [room.send("Deploy?", "", question=question) for _ in range(3)]
    room.add(BOB, "deny", reply_to=answered.id)
    room.send("chat", "")
    saved = room.items.save(NOW)
    room.deleted.add(deleted.id)
    room.stored = [asked]
    assert (await loading.restore(room, saved)).gaps(NOW) == []
    room.stored.clear()
    items = await loading.restore(room, (await loading.restore(room, saved)).save(NOW))
    assert items.gaps(NOW) == ["retention or a restore removed an open question from ada"]
    assert items.gaps(deadline) == []


@pytest.mark.parametrize("has_caught_up", [False, True])
@pytest.mark.parametrize("is_last_stored", [False, True])
async def test_alerts_are_found_after_the_servers_clock_is_set_back(has_caught_up: bool, is_last_stored: bool) -> None:
    room = Stored()
    room.send("hi", "", days=1)
    saved = room.items.save(NOW)
    if not is_last_stored:
        room.stored.clear()
    room.send(days=2, status="firing")
    if has_caught_up:
        room.send("bye", "")
    assert summary(await loading.restore(room, saved)) == summary(room.items) != []


async def test_the_start_of_the_search_is_saved() -> None:
    room = Stored()
    room.send(days=6, status="firing")
    assert (await loading.restore(room, (await loading.look_back(room)).save(NOW))).searched_since is None
    room = Stored()
    old = room.send(days=8, status="firing")
    items = await loading.look_back(room)
    assert items.searched_since
    assert items.searched_since > stored_at(old)
    assert (await loading.restore(room, items.save(NOW))).searched_since == items.searched_since


async def test_state_that_0_2_0_saved_is_read() -> None:
    room = Stored()
    gone, kept = [room.send(name=name, status="firing") for name in "ab"]
    saved = json.loads(room.items.save(NOW))
    older = {name: saved[name] for name in ("position", "stored_at", "messages", "alerts", "gaps")}
    room.stored.remove(gone)
    items = await loading.restore(room, json.dumps(older))
    assert summary(items) == [(kept, kept, kept, None)]
    assert items.gaps(NOW) == ["retention or a restore removed 1 open alert from an unknown sender"]
    assert items.searched_since


def test_large_alerts_hide_only_themselves() -> None:
    room, text = Stored(), "a" * (MAX_SENDER_BYTES // 5)
    kept = {room.add("bob", text, status="firing"), room.send(status="firing")}
    for name in "abcde":
        room.send(text, name, status="firing")
        room.send(text, name, status="resolved")
    assert room.items.gaps(NOW) == []
    for name in "fghijk":  # a series that opens small can grow
        room.send(name=name, status="firing")
        room.send(text, name, status="firing")
    assert room.items.gaps(NOW) == ["ada had such large open items that some are not listed"]
    assert len(room.items.alerts) == 6
    assert kept <= {state.message for state in room.items.alerts.values()}


@pytest.mark.parametrize("kind", ["resolution", "acknowledgement", "answer"])
def test_large_replies_to_own_items_are_bounded(kind: str) -> None:
    room, text = Stored(), "ack" + " " * (MAX_SENDER_BYTES // 5)
    for name in "abcdefgh":
        if kind == "answer":
            question = room.add(BOB, question=QUESTION | {"choices": []})
            room.add(BOB, text, reply_to=question.id)
        elif kind == "acknowledgement":
            room.add("ada", text, reply_to=room.send(name=name, status="firing").id)
        else:
            room.send(name=name, status="firing")
            room.send(text, name, status="resolved")
    assert len(room.items.alerts) + len(room.items.questions) == 4


def test_large_alerts_displace_no_other_source() -> None:
    room = Stored()
    kept = room.send("a" * 64_000, status="firing", source="quiet")
    for number in range(MAX_PER_SOURCE):
        room.send("a" * 60_000, str(number), status="firing", source="loud")
    assert kept in {state.message for state in room.items.alerts.values()}


def test_flood_hides_only_its_own_and_never_in_silence() -> None:
    room = Stored()
    kept = {room.add("bob", status="firing"), room.send(status="firing", source="quiet")}
    for number in range(MAX_PER_SOURCE):
        room.send(name=str(number), status="firing")
    assert room.items.gaps(NOW) == []
    room.send(name="one more", status="firing")
    room.send(name="one more", status="resolved")
    assert room.items.gaps(NOW) == ["ada had so many open items that some are not listed"]
    for number in range(MAX_PER_SENDER):
        room.send(name=str(number), status="firing", source=f"token {number % 10}")
    assert len(summary(room.items)) == len(room.items.alerts) == MAX_PER_SENDER + 1
    assert kept <= {state.message for state in room.items.alerts.values()}


def ping(room: Stored, days: float, name: str = "backup", **members: object) -> Message:
    return room.send("Done", name, days, status="resolved", expect=3600, **members)


def reply(room: Stored, text: str, target: Message, days: float) -> Message:
    message = Stored().send(text, "", days, reply_to=target.id)
    message.sent_at = stored_at(message)
    message._room = room  # type: ignore[assignment]  # noqa: SLF001
    room.stored.append(message)
    room.items.add(message)
    return message


async def reload(room: Stored, saved: str, now: datetime = NOW) -> OpenItems:
    items = await loading.restore(room, saved)
    items.advance(now)
    return items


def timing(items: OpenItems) -> list[object]:
    states = sorted((state for state in items.alerts.values() if state.is_open), key=lambda state: state.news_id)
    return [
        (state.message, state.news_id, state.news_at, state.unacknowledged_since, state.flapping) for state in states
    ]


STEPS = st.sampled_from(["firing", "firing", "resolved", "resolved", "ping", "ack", "retire", "advance"])


@given(st.lists(st.tuples(STEPS, st.sampled_from([1, 1, 1, 16, 61])), max_size=16), st.integers(0, 16))
@example([("firing", 1), ("resolved", 1)] * 4 + [("ack", 1), ("firing", 1)], 8)
@example([("ping", 1), ("advance", 61), ("ack", 1), ("ping", 1)], 3)
@example([("firing", 1), ("retire", 1), ("resolved", 1), ("firing", 1)], 3)
@example([("ping", 1), ("advance", 61), ("ping", 1), ("firing", 1)], 3)
def test_saving_changes_no_clock(steps: list[tuple[str, int]], cut: int) -> None:
    room = Stored()
    now = NOW - timedelta(days=1)
    saved = room.items.save(now)
    latest = None
    cut = min(cut, len(steps))  # only what is saved can know of an `advance`
    for index, (step, minutes) in enumerate(steps, 1):
        now += timedelta(minutes=minutes)
        days = (NOW - now) / timedelta(days=1)
        if step == "advance" and index <= cut:
            room.items.advance(now)
        elif step in {"ack", "retire"} and latest:
            reply(room, "ack" if step == "ack" else "resolved", latest, days)
        elif step == "ping":
            latest = ping(room, days, "disk")
        elif step in {"firing", "resolved"}:
            latest = room.send(days=days, status=step)
        if index == cut:
            saved = room.items.save(now)
            # A missed heartbeat that has ended is not saved. So the next failure is no flap of it, and notifies.
            alerts = room.items.alerts
            room.items.alerts = {key: state for key, state in alerts.items() if state.is_open or not state.overdue}
    room.items.advance(now)
    assert timing(asyncio.run(reload(room, saved, now))) == timing(room.items)


def test_only_a_reader_that_has_caught_up_opens_a_check() -> None:
    room = Stored()
    message = ping(room, 1)
    due_at = stored_at(message) + timedelta(hours=1)
    assert (room.items.due_at, room.items.next_change(stored_at(message), None)) == (due_at, due_at)
    assert room.items.waiting("bob", NOW, None) == []
    room.items.advance(NOW)
    [state] = room.items.waiting("bob", NOW, None)
    alert = state.message.alert
    assert alert
    assert (alert.title, alert.priority, state.message.id) == ("backup is overdue", 5, message.id)
    assert room.items.due_at is None


@pytest.mark.parametrize("loss", ["deleted", "withheld"])
@pytest.mark.parametrize("was_overdue", [False, True])
async def test_losing_a_ping_silences_nothing(loss: str, *, was_overdue: bool) -> None:
    room = Stored()
    message = ping(room, 400)
    if was_overdue:
        room.items.advance(NOW)
    saved = room.items.save(NOW)
    if loss == "deleted":
        room.deleted.add(message.id)
    room.stored.clear()
    room.items.advance(NOW)
    for items in (room.items, await reload(room, saved)):
        assert [state.message.id for state in items.waiting("bob", NOW, 86400)] == [message.id]
        assert items.gaps(NOW, 86400) == []
    ping(room, 0)
    assert not summary(await reload(room, saved))


async def test_new_reader_finds_old_checks_but_no_other_old_alerts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(loading, "PAGE_SIZE", 2)
    room = Stored()
    dead = ping(room, 300, "dead")
    room.send("Done", "monthly", 20, status="resolved", expect=32 * 86400)
    reply(room, "resolved", ping(room, 19, "retired"), 18)
    taken = ping(room, 17, "taken")
    acknowledgement = reply(room, "ack", taken, 16)
    room.send(name="forgotten", days=15, status="firing")
    room.send("chat", "")
    items = await loading.look_back(room)
    items.advance(NOW)
    waiting = {state.message.id: state.acknowledgement for state in items.alerts.values() if state.is_open}
    assert waiting == {dead.id: None, taken.id: acknowledgement}
    assert items.due_at == stored_at(room.stored[1]) + timedelta(days=32)
    assert (items.position, items.gaps(NOW)) == (room.stored[-1].position, [])


async def test_only_deleting_a_retirement_undoes_it() -> None:
    room = Stored()
    retirement = reply(room, "resolved", ping(room, 2), 1)
    saved = (await reload(room, room.items.save(NOW))).save(NOW)
    room.stored.clear()
    assert not summary(await reload(room, saved))
    room.deleted.add(retirement.id)
    assert summary(await reload(room, saved))
    assert summary(room.items)


@pytest.mark.parametrize("text", ["ack", "resolved"])
def test_reply_to_a_failure_that_arrives_late_does_not_silence_the_missed_ping(text: str) -> None:
    room = Stored()
    ping(room, 2)
    failure = room.send(name="backup", days=1, status="firing")
    room.items.advance(NOW)
    reply(room, text, failure, 0.99)
    [state] = room.items.alerts.values()
    assert (state.is_open, state.overdue, state.acknowledgement) == (True, True, None)


def test_ping_that_waited_for_the_bus_ends_its_alarm() -> None:
    room = Stored()
    ping(room, 1)
    room.items.advance(NOW)
    ping(room, 0, started_at=int((NOW - timedelta(days=1)).timestamp() * 1000))
    assert not summary(room.items)


async def test_saved_state_without_checks_finds_them_again() -> None:
    room = Stored()
    ping(room, 1)
    room.items.advance(NOW)
    saved = json.loads(room.items.save(NOW))
    assert (saved["alerts"], saved["messages"]) == ([], {})
    assert "Done" not in str(saved)
    del saved["checks"]
    assert timing(await reload(room, json.dumps(saved))) == timing(room.items)


def test_flood_of_checks_hides_only_its_own() -> None:
    room = Stored()
    kept = ping(room, 1, source="quiet")
    for number in range(MAX_PER_SOURCE + 1):
        ping(room, 1, str(number), source="noisy")
    assert len(room.items.checks) == MAX_PER_SOURCE + 1
    assert OpenItems.series_of(kept) in room.items.checks
    assert room.items.gaps(NOW) == ["ada had so many open items that some are not listed"]
