"""Resolving room names when the server lies."""

from pathlib import Path

import pytest

from tests.integration.client.fake_control_plane import FakeControlPlane, respond_with
from tests.support.builders import identity
from unibus import connect
from unibus._errors import RoomMissingError
from unibus.errors import NotFoundError

BOB = identity("bob")


def list_only_twin(server: FakeControlPlane, creator: str) -> str:
    """Have `creator` add bob to a second room called "plans", and make the server list only that one."""
    twin = server.world.create_room("plans", by=creator)
    server.world.add(twin, "bob", by=creator)
    server.rooms = [twin]
    return twin


async def test_server_cannot_pass_off_an_invitation_as_a_room(server: FakeControlPlane) -> None:
    list_only_twin(server, "mallory")
    async with connect(server.url, BOB) as client:
        with pytest.raises(NotFoundError):
            await client.room("plans")
        assert await client.rooms() == []


async def test_room_listed_under_another_name_is_ignored(server: FakeControlPlane, room_id: str) -> None:
    server.rooms = [room_id]
    async with connect(server.url, BOB) as client:
        with pytest.raises(NotFoundError):
            await client.room("payroll")


async def test_state_file_reveals_a_hidden_room(server: FakeControlPlane, state: Path, room_id: str) -> None:
    async with connect(server.url, BOB, state=state) as client:
        assert (await client.room("plans")).id == room_id
    twin = list_only_twin(server, "ada")
    async with connect(server.url, BOB, state=state) as client:
        with pytest.raises(NotFoundError, match="several of your rooms"):
            await client.room("plans")
        server.handlers[f"/v1/rooms/{room_id}/records"] = respond_with(404, b'{"type":"urn:unibus:problem:not-found"}')
        with pytest.raises(RoomMissingError, match=rf"'plans' \({room_id}\)"):
            await client.room("plans")
        server.handlers.clear()
        server.world.remove(room_id, "bob")
        assert (await client.room("plans")).id == twin
