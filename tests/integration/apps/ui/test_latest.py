"""When the web interface asks the node for each member's latest message, and what a hostile member can put in a row."""

import json
import time
from collections.abc import AsyncIterator

import pytest
import pytest_asyncio

from tests.support import device_reports
from tests.support.bus import run_bus
from tests.support.polling import eventually
from unibus import Client, Message, Room
from unibus.apps.ui.session import latest as latest_module
from unibus.apps.ui.session.latest import LatestMessages
from unibus.apps.ui.views.latest import MAX_FIELDS, MAX_KEY_CHARS, MAX_VALUE_CHARS, report_view

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def ada(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Client]:
    async with run_bus(tmp_path_factory.mktemp("ui") / "data", users=["ada"]) as bus, bus.connect_as("ada") as client:
        yield client


@pytest_asyncio.fixture(loop_scope="module")
async def room(ada: Client, request: pytest.FixtureRequest) -> Room:
    return await ada.create_room(f"room-{id(request)}")


@pytest_asyncio.fixture(loop_scope="module")
async def latest(room: Room) -> AsyncIterator[LatestMessages]:
    instance = LatestMessages(room, lambda rejection: pytest.fail(str(rejection)))
    yield instance
    await instance.close()


async def send(room: Room, text: str) -> Message:
    await room.send(text)
    return (await room.history(1))[0]


async def read(latest: LatestMessages) -> str:
    await eventually(latest.refresh)
    return latest.messages["ada"].text


async def test_the_node_is_asked_only_once(room: Room, latest: LatestMessages) -> None:
    latest.add(await send(room, "first"))
    assert latest.messages == {}  # no page has asked
    assert await read(latest) == "first"
    load_id = latest.load_id

    second = await send(room, "second")
    assert await read(latest) == "first"
    latest.add(second)
    assert (await read(latest), latest.load_id) == ("second", load_id)

    await second.delete()
    await read(latest)
    assert latest.load_id == load_id
    view = report_view(latest.messages["ada"])
    assert view.deleted
    assert "second" not in view.model_dump_json()


async def test_a_reader_that_is_behind_neither_ages_nor_replaces_a_message(room: Room, latest: LatestMessages) -> None:
    old = await send(room, "old")
    new = await send(room, "new")
    assert await read(latest) == "new"
    revision = latest.revision
    latest.add(old)
    assert await read(latest) == "new"
    assert latest.list_changed(revision) == []  # sending every row again would slow the reader further
    assert latest.behind_since is not None
    latest.add(new)
    assert [latest.behind_since] == [None]


async def test_messages_are_forgotten_when_no_page_asks(
    room: Room, latest: LatestMessages, monkeypatch: pytest.MonkeyPatch
) -> None:
    await room.send("before the pause")
    assert await read(latest) == "before the pause"
    with monkeypatch.context() as patch:
        patch.setattr(latest_module, "IDLE_TIMEOUT", 0.01)
        await latest.refresh()
        await eventually(lambda: not latest.messages)
    await room.send("missed")
    assert await read(latest) == "missed"


async def test_a_hostile_object_is_bounded_and_revealed(room: Room) -> None:
    values = {"k" * 500: "\u202e" * 500, "k" * 501: 1, "lone": "\ud800", "lines": "a\nb", "huge": 10**400, "on": True}
    values |= {"n" * 5000: {"a": {"b": 1}}} | {f"key{number}": [number] for number in range(100)}
    view = report_view(await send(room, json.dumps(values)))
    assert len(view.fields) <= MAX_FIELDS
    assert len(view.fields) + view.omitted == len(values)
    assert max(len(field.key) for field in view.fields) == MAX_KEY_CHARS + len("…")
    assert max(len(field.text) for field in view.fields) == MAX_VALUE_CHARS + len("…")
    fields = {field.key: field for field in view.fields}
    assert [fields[key].text for key in ("lone", "lines", "on", "key1")] == ["⟨U+D800⟩", "a b", "true", "[1]"]
    assert (fields["huge"].number, fields["on"].number) == (None, None)


async def test_nested_values_get_dotted_names_and_keep_their_digits(room: Room) -> None:
    text = '{"a": {"b": 1.50, "c": {}}, "meters": [{"power": 1E3}], "list": [0.10, "x"], "id": 12345678901234567890}'
    view = report_view(await send(room, text))
    assert [(field.key, field.text, field.number) for field in view.fields] == [
        ("a.b", "1.50", 1.5),
        ("meters.0.power", "1E3", 1000),
        ("list", '[0.10, "x"]', None),
        ("id", "12345678901234567890", 12345678901234567890.0),
    ]


async def test_timestamps_are_marked_and_no_reading_is_omitted(room: Room) -> None:
    view = report_view(await send(room, device_reports.shelly(0)))
    assert view.omitted
    assert view.fields[-1].key == "wifi.rssi"
    times = [field.key for field in view.fields if field.is_time]
    assert times == ["switch:0.aenergy.minute_ts", "sys.unixtime"]

    values = {"ns": time.time_ns(), "iso": "2027-01-04T03:00:00Z", "bytes": 10**9, "mac": "10:20:3A:4B:5C:6D"}
    view = report_view(await send(room, json.dumps(values)))
    assert [field.key for field in view.fields if field.is_time] == ["ns", "iso"]


async def test_other_messages_are_summarized(room: Room) -> None:
    for text in ("[1]", "{}", '{"a": NaN}', '{"a": 1, "a": 2}', '{"a":' * 3000, json.dumps({"a": "b" * 20_000})):
        view = report_view(await send(room, text))
        assert view.fields == []
        assert text.startswith(view.summary.removesuffix("…"))
        assert 0 < len(view.summary) < 200
