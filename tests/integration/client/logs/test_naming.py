"""Pinning of room names and handles."""

from pathlib import Path

import pytest

from tests.integration.client.fake_control_plane import FakeControlPlane, respond_with
from tests.support.builders import identity
from unibus import connect
from unibus.client._state.trust_store import TrustStore
from unibus.errors import NotFoundError, RoomMissingError
from unibus.model.bodies import RoomArchive, StrictModel

BOB = identity("bob")


def create_lookalike(server: FakeControlPlane) -> str:
    """Have mallory add bob to a second room called "plans", and make the server list only that one."""
    fake = server.world.create_room("plans", by="mallory")
    server.world.add(fake, "bob", by="mallory")
    server.rooms = [fake]
    return fake


async def test_pinned_name_survives_omitted_room(server: FakeControlPlane, state: Path, room_id: str) -> None:
    async with connect(server.url, BOB, state=state) as client:
        assert (await client.room("plans")).id == room_id
    fake = create_lookalike(server)
    async with connect(server.url, BOB, state=state) as client:
        server.requests.clear()
        assert (await client.room("plans")).id == room_id
        assert "GET /v1/rooms" not in server.requests  # a pinned name needs no listing
        server.handlers[f"/v1/rooms/{room_id}/records"] = respond_with(404, b'{"type":"urn:unibus:problem:not-found"}')
        with pytest.raises(RoomMissingError, match=rf"'plans' \({room_id}\)"):
            await client.room("plans")
        server.handlers.clear()
        server.world.remove(room_id, "bob")
        with pytest.raises(NotFoundError, match=f"'plans' referred to room {room_id}, .* {fake} has that name"):
            await client.room("plans")
        assert (await client.room(fake)).id == fake
        assert (await client.room("plans")).id == fake  # opening it by id moved the pin


async def test_opening_by_id_does_not_steal_active_pin(server: FakeControlPlane, state: Path, room_id: str) -> None:
    async with connect(server.url, BOB, state=state) as client:
        assert (await client.room("plans")).id == room_id
        fake = create_lookalike(server)
        assert (await client.room(fake)).id == fake
        assert (await client.room("plans")).id == room_id


@pytest.mark.parametrize(("change", "status"), [(RoomArchive(), "archived")])
async def test_freed_name_moves_only_after_opening_by_id(
    server: FakeControlPlane, state: Path, room_id: str, change: StrictModel, status: str
) -> None:
    async with connect(server.url, BOB, state=state) as client:
        await client.room("plans")
        world = server.world
        world.append(world.signer("ada").sign_room_record(world.rooms[room_id], world.directory, change))
        fake = create_lookalike(server)
        with pytest.raises(
            NotFoundError, match=f"'plans' referred to room {room_id}, which is now {status}; room {fake} has"
        ):
            await client.room("plans")
        assert (await client.room(fake)).id == fake
        assert (await client.room("plans")).id == fake
    assert TrustStore(state).get_pinned_room("plans") == fake


async def test_pins_are_shared_between_processes(tmp_path: Path) -> None:
    first, second = (TrustStore(tmp_path / "state") for _ in range(2))
    first.pin_bus("A" * 43)
    second.pin_bus("A" * 43)
    await first.pin_name('{"…', "a" * 26)
    await second.pin_name("plans", "b" * 26)
    await first.pin_name("more", "c" * 26)
    reloaded = TrustStore(tmp_path / "state")
    assert [reloaded.get_pinned_room(name) for name in ('{"…', "plans", "more", "none")] == [
        "a" * 26,
        "b" * 26,
        "c" * 26,
        None,
    ]
