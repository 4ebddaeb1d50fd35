"""Processes that share a state file detect when the server gives them different logs."""

import asyncio
from pathlib import Path

import pytest
from aiohttp import web

from tests.integration.client.fake_control_plane import FakeControlPlane, serve_control_plane
from tests.support.builders import identity
from tests.support.internals import context_of, directory_of, state_of
from tests.support.world import World
from unibus import connect
from unibus._errors import LogForkedError, LogRolledBackError
from unibus.errors import VerificationError

BOB = identity("bob")


@pytest.mark.parametrize(
    ("first_users", "second_users", "error"),
    [
        (["dan"], ["eve"], LogForkedError),
        (["dan"], ["eve", "fay"], LogForkedError),
        (["dan", "eve"], ["fay"], LogRolledBackError),
    ],
    ids=["as long", "longer", "shorter"],
)
async def test_forked_directory_is_detected(
    world: World, state: Path, first_users: list[str], second_users: list[str], error: type[VerificationError]
) -> None:
    async with (
        serve_control_plane(world.fork("one")) as first_server,
        serve_control_plane(world.fork("other")) as second_server,
        connect(first_server.url, BOB, state=state) as first,
        connect(second_server.url, BOB, state=state) as second,
    ):
        first_server.world.add_users(*first_users)
        second_server.world.add_users(*second_users)
        await first.users()
        before = directory_of(second).users.copy()
        with pytest.raises(error):
            await second.users()
        assert directory_of(second).users == before
        await first.users()


@pytest.mark.parametrize("page_size", [500, 1])
async def test_forked_room_records_are_not_applied(world: World, state: Path, room_id: str, page_size: int) -> None:
    """Otherwise the next message would be readable by whoever was added on the fork."""
    async with (
        serve_control_plane(world.fork("one")) as first_server,
        serve_control_plane(world.fork("other")) as second_server,
        connect(first_server.url, BOB, state=state) as first,
        connect(second_server.url, BOB, state=state) as second,
    ):
        second_server.page_size = page_size
        room = await second.room(room_id)
        before, roles = state_of(room).head, state_of(room).roles.copy()
        for _ in range(3):
            first_server.world.rotate(room_id)
        await first.room(room_id)
        second_server.world.remove(room_id, "mallory")
        second_server.world.add(room_id, "mallory", "owner")
        second_server.world.rotate(room_id, by="mallory")
        with pytest.raises(LogForkedError):
            await second.room(room_id)
        assert (state_of(room).head, state_of(room).roles) == (before, roles)
        second_server.world = first_server.world
        assert state_of(await second.room(room_id)).head == first_server.world.rooms[room_id].head


async def test_in_flight_response_may_lag_shared_state(server: FakeControlPlane, state: Path, room_id: str) -> None:
    """The response was current when the server produced it."""
    path, prepared, release = f"/v1/rooms/{room_id}/records", asyncio.Event(), asyncio.Event()

    async def delayed_handler(request: web.Request) -> web.Response:
        del server.handlers[path]
        response = server.records(f"room/{room_id}", request)
        prepared.set()
        await release.wait()
        return response

    async with connect(server.url, BOB, state=state) as first, connect(server.url, BOB, state=state) as second:
        old_head = (await context_of(first).replica.sync_room(room_id)).head
        server.handlers[path] = delayed_handler
        sync_task = asyncio.create_task(context_of(first).replica.sync_room(room_id))
        await prepared.wait()
        server.world.rotate(room_id)
        server.world.add_users("dan")
        await context_of(second).replica.sync_room(room_id)
        await first.users()  # saves, and merges the other process's state
        release.set()
        assert (await sync_task).head == old_head
        assert (await context_of(first).replica.sync_room(room_id)).head == server.world.rooms[room_id].head
