"""The blocking client."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from io import BytesIO
from pathlib import Path

import pytest

from unibus import Alert, sync
from unibus.errors import InvalidInputError, KeyStoreError, RequestError
from unibus.testing import TemporaryBus


@pytest.mark.changes_bus
def test_threads_share_a_client(room: sync.Room) -> None:
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(room.send, "abcdefgh"))
    assert sorted(message.text for message in room.messages("start", follow=False)) == list("abcdefgh")


@pytest.mark.changes_bus
async def test_works_inside_an_event_loop_and_closes(bus: TemporaryBus, room: sync.Room, handle: str) -> None:
    with sync.connect(profile=bus.profile(handle)) as client:
        (own_room,) = client.rooms()
        room.send("hello")
        messages = own_room.messages("start")
        assert next(messages).text == "hello"
        assert [type(message) for message in own_room.latest().values()] == [sync.Message]
        for read in (own_room.messages, own_room.signals, own_room.requests, client.events):
            items = read(timeout=0.05)
            with pytest.raises(TimeoutError):
                list(items)
            with pytest.raises(InvalidInputError, match="closed this iterator"):
                next(items)
    with pytest.raises(InvalidInputError, match="closed"):
        next(messages)


def test_failed_connect_leaves_no_thread(bus: TemporaryBus) -> None:
    before = set(threading.enumerate())
    with pytest.raises(KeyStoreError):
        sync.connect(profile=bus.profile("nobody"))
    assert set(threading.enumerate()) <= before


@pytest.mark.changes_bus
def test_messages_reply_and_delete(room: sync.Room) -> None:
    receipt = room.send_nowait("password").result()
    (message,) = room.history()
    message.reply("oops")
    message.delete()
    assert message.deleted
    (reply,) = room.messages("start", follow=False)
    assert (reply.text, reply.reply_to) == ("oops", receipt.id)
    reply.delete()
    assert room.history() == []


@pytest.mark.changes_bus
def test_requests_events_and_attributes(bus: TemporaryBus, room: sync.Room, handle: str) -> None:
    def serve(own: sync.Room) -> None:
        for request in own.requests(timeout=30):
            request.reply(request.text.upper())
            return

    with ThreadPoolExecutor(1) as pool, sync.connect(profile=bus.profile(handle)) as client:
        (own,) = client.rooms()
        served, reply = pool.submit(serve, own), None
        while reply is None and not served.done():
            with suppress(RequestError):  # until it listens
                reply = room.request(handle, "ping")
        assert reply == b"PING"
        assert own.members == {"alice": "owner", handle: "member"}
        assert client.devices.list() == [client.devices.current]
        added = room.client.create_room(f"second-{handle}")
        added.add(handle)
        assert added.id in (event.room_id for event in client.events(timeout=30))
    assert own.name == room.name


@pytest.mark.changes_bus
def test_backup_calls_a_blocking_check(room: sync.Room, tmp_path: Path) -> None:
    sizes: list[int] = []
    size = room.client.admin.backup(tmp_path / "backup", check=lambda path: sizes.append(path.stat().st_size))
    assert sizes == [size]


@pytest.mark.changes_bus
def test_alerts(room: sync.Room) -> None:
    alert = Alert("Disk is full", title="db-1", priority=5, tags=["warning"], link="https://status.example/1")
    room.send(alert)
    room.send_nowait(alert)
    room.flush()
    room.history()[0].reply(alert, idempotency_key="once")
    room.send("plain")
    assert [message.alert for message in room.history()] == [alert, alert, alert, None]


@pytest.mark.changes_bus
def test_attachment_stands_for_its_blob(room: sync.Room, tmp_path: Path) -> None:
    room.send("report", attachment=room.put_blob(BytesIO(b"all is well"), "report.txt"))
    attachment = room.history()[0].attachment
    assert attachment is not None
    assert room.get_blob(attachment, tmp_path / "copy") == room.blob(attachment)
    assert (tmp_path / "copy").read_bytes() == b"all is well"
    room.delete_blob(attachment)
    assert room.blobs() == []
    with pytest.raises(InvalidInputError, match="invalid blob None"):
        room.get_blob(None, BytesIO())  # type: ignore[arg-type]  # as for a message without an attachment
