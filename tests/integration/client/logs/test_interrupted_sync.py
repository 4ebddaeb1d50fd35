"""An outage in the middle of a log sync is not a verification failure."""

import asyncio

import pytest

from tests.integration.client.hostile import Server, always
from tests.integration.client.hostile_plane import plane, said
from tests.integration.client.world import World
from tests.support.builders import identity
from tests.support.internals import context_of
from unibus import connect
from unibus.errors import UnreachableError

DIRECTORY = "/v1/directory/records"
BOB = identity("bob")


def known_to_the_newest_users(world: World, room: str) -> None:
    """Append room records that refer to a directory head which the client has not fetched."""
    world.admit("dan")
    world.add(room, "dan")
    world.rotate(room)


async def test_a_record_is_not_wrong_because_the_directory_cannot_be_had(server: Server, plans: str) -> None:
    async with connect(server.url, BOB, timeout=0.5) as bus:
        await bus.room(plans)
        known_to_the_newest_users(server.world, plans)
        server.answers[DIRECTORY] = always(503)
        with pytest.raises(UnreachableError, match="returned HTTP 503"):
            await bus.room(plans)
        assert not context_of(bus).replica.lied(plans)
        server.answers.clear()
        assert "dan" in (await bus.room(plans)).members


async def test_who_reads_goes_on_when_the_server_is_back(server: Server, plans: str) -> None:
    async with asyncio.timeout(20), plane() as data:
        server.nats_port = data.port
        async with connect(server.url, BOB, timeout=0.5) as bus:
            room = await bus.room(plans)
            known_to_the_newest_users(server.world, plans)
            data.frames = [(7, *said(server.world, plans, "ada", "dan is here"))]
            server.answers[DIRECTORY] = always(503)
            asyncio.get_running_loop().call_later(1.5, server.answers.clear)
            assert [message.text async for message in room.messages("start", follow=False)] == ["dan is here"]
