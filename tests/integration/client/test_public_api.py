"""A client shares its rooms, and hides the verifier's state."""

from tests.integration.client.fake_control_plane import FakeControlPlane
from tests.support.builders import identity
from unibus import connect


async def test_room_is_shared_and_cannot_be_closed(server: FakeControlPlane, room_id: str) -> None:
    async with connect(server.url, identity("bob")) as client:
        room = await client.room(room_id)
        assert await client.room("plans") is room
        assert not hasattr(room, "close")
        assert not hasattr(room, "state")
        assert not hasattr(client, "directory")
