"""An outage in the middle of a log sync is not a verification failure."""

import asyncio

import pytest

from tests.integration.client.fake_control_plane import FakeControlPlane, respond_with
from tests.integration.client.fake_data_plane import build_frame, serve_data_plane
from tests.support.builders import identity
from tests.support.internals import context_of
from tests.support.world import World
from unibus import connect
from unibus._errors import UnreachableError
from unibus.errors import UnavailableError

DIRECTORY = "/v1/directory/records"
BOB = identity("bob")


def add_new_user(world: World, room: str) -> None:
    """Append room records that refer to a directory head which the client has not fetched."""
    world.add_users("dan")
    world.add(room, "dan")
    world.rotate(room)


async def test_unavailable_directory_does_not_invalidate_record(server: FakeControlPlane, room_id: str) -> None:
    async with connect(server.url, BOB, timeout=0.5) as client:
        await client.room(room_id)
        add_new_user(server.world, room_id)
        server.handlers[DIRECTORY] = respond_with(503)
        with pytest.raises(UnreachableError, match="HTTP 503; check that the node is running"):
            await client.room(room_id)
        assert not context_of(client).replica.is_suspect(room_id)
        server.handlers.clear()
        assert "dan" in (await client.room(room_id)).members


async def test_reader_resumes_after_outage(server: FakeControlPlane, room_id: str) -> None:
    async with asyncio.timeout(20), serve_data_plane() as broker:
        server.nats_port = broker.port
        async with connect(server.url, BOB, timeout=0.5) as client:
            room = await client.room(room_id)
            add_new_user(server.world, room_id)
            broker.frames = [(7, *build_frame(server.world, room_id, "ada", "dan is here"))]
            server.handlers[DIRECTORY] = respond_with(503)
            with pytest.raises(UnavailableError, match="HTTP 503"):
                await anext(room.messages("start", follow=False))
            asyncio.get_running_loop().call_later(1.5, server.handlers.clear)
            assert [message.text async for message in room.messages("start", limit=1)] == ["dan is here"]
