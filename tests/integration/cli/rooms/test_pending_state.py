"""What `unibus pending` saves for its next run."""

import asyncio
import json
from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import pytest_asyncio

from tests.support.builders import identity
from tests.support.bus import RunningBus, run_bus
from tests.support.cli import CliUser
from tests.support.proxies import proxied_nodes
from unibus import Alert, Client, Profile, Room, connect
from unibus.apps.pager.preferences.file import Preferences, RoomCache
from unibus.cli.rooms.pending_state import PendingState
from unibus.client._attention import loading
from unibus.client._config.identity_file import new_identity, save_identity

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def bus(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[RunningBus]:
    async with run_bus(tmp_path_factory.mktemp("pending") / "data", users=["ada", "bob"]) as bus:
        yield bus


@pytest_asyncio.fixture(loop_scope="module")
async def client(bus: RunningBus) -> AsyncIterator[Client]:
    async with bus.connect_as("ada") as client:
        yield client


@pytest_asyncio.fixture(loop_scope="module")
async def room(client: Client, tmp_path: Path) -> Room:
    """A room with the open alert "disk"."""
    room = await client.create_room(tmp_path.name)
    await room.send(Alert("disk", status="firing", sequence_id="disk"))
    return room


async def run(directory: Path, client: Client, room: Room) -> list[str]:
    state = PendingState(directory / "state")
    items = await state.read(client, room)
    state.save({room.id: items}, all_rooms=True)
    return [alert.message.text for alert in items.alerts.values() if alert.is_open]


async def test_next_run_continues_without_looking_back(
    client: Client, room: Room, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "state.pending"
    assert await run(tmp_path, client, room) == ["disk"]
    assert "disk" not in path.read_text()
    monkeypatch.delattr(loading, "look_back")
    written_at = path.stat().st_mtime_ns
    assert await run(tmp_path, client, room) == ["disk"]
    assert path.stat().st_mtime_ns == written_at
    await room.send(Alert("fan", status="firing"))
    await room.send(Alert("fixed", status="resolved", sequence_id="disk"))
    assert await run(tmp_path, client, room) == ["fan"]


async def test_slower_run_that_saves_last_loses_nothing(client: Client, room: Room, tmp_path: Path) -> None:
    slow = PendingState(tmp_path / "state")
    outdated = await slow.read(client, room)
    await room.send(Alert("fan", status="firing"))
    assert await run(tmp_path, client, room) == ["disk", "fan"]
    slow.save({room.id: outdated}, all_rooms=True)
    assert await run(tmp_path, client, room) == ["disk", "fan"]


async def test_saved_time_in_the_future_hides_nothing(room: Room) -> None:
    """That is what remains after the server's clock is set back."""
    saved = json.loads((await room.open_items()).save(datetime.now(UTC)))
    saved["stored_at"] = (datetime.now(UTC) + timedelta(hours=1)).isoformat()
    await room.send(Alert("fan", status="firing"))
    items = await room.open_items(json.dumps(saved))
    assert [alert.message.text for alert in items.alerts.values()] == ["disk", "fan"]


async def test_interface_may_know_older_alerts(
    client: Client, room: Room, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    saved = (await room.open_items()).save(datetime.now(UTC))
    monkeypatch.setattr(loading, "LOOK_BACK", timedelta(0))
    assert await run(tmp_path, client, room) == []
    Preferences(cache=RoomCache(open_items={room.id: saved})).save(tmp_path / "state.ui")
    assert await run(tmp_path, client, room) == ["disk"]


async def test_damaged_entry_is_replaced_and_unknown_members_are_kept(
    client: Client, room: Room, tmp_path: Path
) -> None:
    path = tmp_path / "state.pending"
    await run(tmp_path, client, room)
    saved = json.loads(path.read_text()) | {"later": 1}
    path.write_text(json.dumps(saved | {"open_items": {room.id: "damaged", "a room that was left": ""}}))
    assert await run(tmp_path, client, room) == ["disk"]
    assert json.loads(path.read_text()) == saved


@pytest.mark.parametrize(("text", "problem"), [("{", "damaged"), ('{"version": 2}', "newer unibus")])
async def test_unusable_file_is_reported_and_untouched(
    client: Client, room: Room, tmp_path: Path, capsys: pytest.CaptureFixture[str], text: str, problem: str
) -> None:
    path = tmp_path / "state.pending"
    path.write_text(text)
    assert await run(tmp_path, client, room) == ["disk"]
    assert problem in capsys.readouterr().err
    assert path.read_text() == text


async def test_failure_to_save_is_only_reported(
    client: Client, room: Room, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "state.pending.lock").mkdir()  # unlike a read-only directory, this also stops root
    assert await run(tmp_path, client, room) == ["disk"]
    assert "the next run will read these messages again: cannot" in capsys.readouterr().err


async def test_command_saves_only_without_since(bus: RunningBus, room: Room, tmp_path: Path) -> None:
    bob = CliUser(tmp_path / "bob", bus.url)
    save_identity(identity("bob"), bob.identity)
    path = Path(f"{Profile('bob', bus.url, bob.identity).state_path}.pending")
    await room.add("bob")
    assert "disk" in await asyncio.to_thread(bob.run_ok, "pending", "--since", "start")
    assert list(path.parent.glob(path.name)) == []
    assert "disk" in await asyncio.to_thread(bob.run_ok, "pending")
    assert room.id in await asyncio.to_thread(path.read_text)


@pytest.mark.parametrize("by_reply", [False, True])
async def test_unchanged_room_is_read_without_its_closed_alerts(
    bus: RunningBus, room: Room, tmp_path: Path, *, by_reply: bool
) -> None:
    await room.send(Alert("fixed", status="resolved", sequence_id="disk"))
    for number in range(100):
        alert = await room.send(Alert("x" * 1000, status="firing", sequence_id=str(number)))
        if by_reply:
            await room.send("resolved", reply_to=alert)
        else:
            await room.send(Alert("fixed", status="resolved", sequence_id=str(number)))
    # The open alert comes last, because the server also pushes the frames after a message that is fetched.
    await room.send(Alert("fan", status="firing"))
    async with proxied_nodes(*bus.ports, 1) as [proxy], connect(proxy.url, identity("ada")) as reader:
        proxied_room = await reader.room(room.id)
        sizes = []
        for _ in range(3):
            proxy.nats.bytes_to_client = 0
            assert await run(tmp_path, reader, proxied_room) == ["fan"]
            sizes.append(proxy.nats.bytes_to_client)
    assert max(sizes[1:]) < sizes[0] / 10


@pytest.mark.parametrize("cause", ["deletion", "revocation"])
@pytest.mark.changes_bus
async def test_closed_alert_reopens_without_a_new_message(
    bus: RunningBus, client: Client, room: Room, tmp_path: Path, cause: str
) -> None:
    [alert] = await room.history(1)
    laptop = new_identity(tmp_path / "laptop.nk")
    await client.devices.add(cause, laptop)
    async with connect(bus.url, laptop) as thief:
        stolen_room = await thief.room(room.id)
        await stolen_room.send("resolved", reply_to=alert.id)
    [reply] = await room.history(1)
    await room.send("the last message")
    for _ in range(2):
        assert await run(tmp_path, client, room) == []
    if cause == "deletion":
        await room.delete_message(reply)
    else:
        await client.devices.revoke(cause)
    assert await run(tmp_path, client, room) == ["disk"]


async def test_flaps_are_counted_across_runs_that_skip_the_closed_alert(
    client: Client, room: Room, tmp_path: Path
) -> None:
    for _ in range(3):
        await room.send(Alert("fixed", status="resolved", sequence_id="disk"))
        for _ in range(2):
            assert await run(tmp_path, client, room) == []
        await room.send(Alert("disk", status="firing", sequence_id="disk"))
    items = await PendingState(tmp_path / "state").read(client, room)
    assert [alert.flapping for alert in items.alerts.values()] == [True]
