"""Processes that share a state file detect when the server gives them different logs."""

import asyncio
from pathlib import Path

import pytest
from aiohttp import web

from tests.integration.client.hostile import Server, serving
from tests.integration.client.world import World
from tests.support.builders import identity
from tests.support.internals import context_of
from unibus import connect
from unibus.errors import LogForkedError, LogRolledBackError, VerificationError

BOB = identity("bob")


@pytest.mark.parametrize(
    ("one", "other", "error"),
    [
        (["dan"], ["eve"], LogForkedError),
        (["dan"], ["eve", "fay"], LogForkedError),
        (["dan", "eve"], ["fay"], LogRolledBackError),
    ],
    ids=["as long", "longer", "shorter"],
)
async def test_two_processes_that_are_shown_two_directories_notice(
    world: World, state: Path, one: list[str], other: list[str], error: type[VerificationError]
) -> None:
    async with (
        serving(world.split("one")) as here,
        serving(world.split("other")) as there,
        connect(here.url, BOB, state=state) as first,
        connect(there.url, BOB, state=state) as second,
    ):
        here.world.admit(*one)
        there.world.admit(*other)
        await first.users()
        before = second.directory.users.copy()
        with pytest.raises(error):
            await second.users()
        assert second.directory.users == before
        await first.users()


@pytest.mark.parametrize("page", [500, 1])
async def test_nothing_is_taken_of_a_room_that_leads_elsewhere_than_another_process_was_shown(
    world: World, state: Path, plans: str, page: int
) -> None:
    """Otherwise the next message would be readable by whoever was added on the fork."""
    async with (
        serving(world.split("one")) as here,
        serving(world.split("other")) as there,
        connect(here.url, BOB, state=state) as first,
        connect(there.url, BOB, state=state) as second,
    ):
        there.page = page
        room = await second.room(plans)
        before, roles = room.state.head, room.state.roles.copy()
        for _ in range(3):
            here.world.rotate(plans)
        await first.room(plans)
        there.world.remove(plans, "mallory")
        there.world.add(plans, "mallory", "owner")
        there.world.rotate(plans, by="mallory")
        with pytest.raises(LogForkedError):
            await second.room(plans)
        assert (room.state.head, room.state.roles) == (before, roles)
        there.world = here.world
        assert (await second.room(plans)).state.head == here.world.rooms[plans].head


async def test_an_answer_may_be_older_than_what_another_process_has_seen_since(
    server: Server, state: Path, plans: str
) -> None:
    """The response was current when the server produced it."""
    path, made, go_on = f"/v1/rooms/{plans}/records", asyncio.Event(), asyncio.Event()

    async def slow(request: web.Request) -> web.Response:
        del server.answers[path]
        answer = server.records(f"room/{plans}", request)
        made.set()
        await go_on.wait()
        return answer

    async with connect(server.url, BOB, state=state) as first, connect(server.url, BOB, state=state) as second:
        known = (await context_of(first).replica.sync_room(plans)).head
        server.answers[path] = slow
        looking = asyncio.create_task(context_of(first).replica.sync_room(plans))
        await made.wait()
        server.world.rotate(plans)
        server.world.admit("dan")
        await context_of(second).replica.sync_room(plans)
        await first.users()  # saves, and merges the other process's state
        go_on.set()
        assert (await looking).head == known
        assert (await context_of(first).replica.sync_room(plans)).head == server.world.rooms[plans].head
