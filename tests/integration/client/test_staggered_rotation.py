"""In a large room, a sender waits for another sender to make a due key rotation."""

import asyncio
import random
from collections.abc import AsyncIterator

import pytest

from tests.integration.client.fake_control_plane import FakeControlPlane, records_handler
from tests.support.builders import identity
from tests.support.clients import TIMEOUT
from tests.support.internals import context_of, session_of
from tests.support.polling import eventually
from unibus import Client, Room, connect
from unibus.client._sending import rotation
from unibus.crypto.frames import read_envelope
from unibus.model.bodies import RoomRole
from unibus.model.records import room_log

FOREVER = 1e9  # seconds


@pytest.fixture(autouse=True)
def endless_delay(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rotation, "DOUBLING_INTERVAL", FOREVER)


@pytest.fixture
async def bob(server: FakeControlPlane) -> AsyncIterator[Client]:
    async with connect(server.url, identity("bob"), send_timeout=FOREVER) as client:
        yield client


async def open_after_departure(
    server: FakeControlPlane, client: Client, room_id: str, role: RoomRole = "member"
) -> Room:
    """Add many machines to the room, let one of them leave, and open the room."""
    machines = [f"machine-{number}" for number in range(rotation.SMALL_ROOM_WRITERS + 1)]
    server.world.add_users(*machines)
    for machine in machines:
        server.world.add(room_id, machine, role)
    server.world.leave(room_id, machines[0])
    server.handlers[f"/v1/rooms/{room_id}/records"] = records_handler(server, room_id)
    return await client.room(room_id)


async def seal_message(room: Room) -> int:
    """Seal a message, and return the number of its epoch."""
    seal = await asyncio.wait_for(session_of(room).sealer.prepare(), TIMEOUT)
    return read_envelope(seal([b"report"]).data).epoch


def count_uploads(server: FakeControlPlane) -> int:
    return sum(request.startswith("POST") for request in server.requests)


async def test_announced_rotation_ends_the_wait(server: FakeControlPlane, bob: Client, room_id: str) -> None:
    room = await open_after_departure(server, bob, room_id)
    context = context_of(bob)
    sealing = asyncio.create_task(seal_message(room))
    await eventually(lambda: bool(context.replica.observers) or sealing.done())

    server.world.rotate(room_id)
    context.follower.on_announcement({"log": room_log(room_id)})

    assert await sealing == server.world.rooms[room_id].epoch.number
    assert count_uploads(server) == 0
    assert not context.replica.observers


@pytest.mark.parametrize(("rotated_by_another", "uploads"), [(False, 1), (True, 0)])
async def test_sender_rotates_after_the_wait_only_if_still_due(
    server: FakeControlPlane, room_id: str, rotated_by_another: bool, uploads: int
) -> None:
    async with connect(server.url, identity("bob"), send_timeout=0.1) as bob:
        room = await open_after_departure(server, bob, room_id)
        context_of(bob).replica.max_age = FOREVER  # a command reuses its syncs
        old_epoch = server.world.rooms[room_id].epoch.number
        if rotated_by_another:
            server.world.rotate(room_id)
        assert await seal_message(room) == old_epoch + 1
    assert count_uploads(server) == uploads


async def test_room_with_few_writers_does_not_wait(server: FakeControlPlane, bob: Client, room_id: str) -> None:
    room = await open_after_departure(server, bob, room_id, "reader")
    old_epoch = server.world.rooms[room_id].epoch.number
    assert await seal_message(room) == old_epoch + 1


async def test_signal_does_not_wait(server: FakeControlPlane, bob: Client, room_id: str) -> None:
    room = await open_after_departure(server, bob, room_id)
    await asyncio.wait_for(session_of(room).signals.sealer.prepare(), TIMEOUT)
    assert count_uploads(server) == 1


@pytest.mark.parametrize("senders", [30, 300])
def test_few_senders_start_during_the_first_rotation(monkeypatch: pytest.MonkeyPatch, senders: int) -> None:
    monkeypatch.setattr(rotation, "random", random.Random(0))  # noqa: S311 - repeatable delays
    departures = 100
    uploads = 0
    for _ in range(departures):
        delays = [rotation.choose_delay(300) for _ in range(senders)]
        announced_at = min(delays) + rotation.DOUBLING_INTERVAL
        uploads += sum(delay < announced_at for delay in delays)
    assert uploads / departures < 4
