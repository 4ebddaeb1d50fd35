"""The client and its rooms expose exactly what the library reference lists."""

import re

from tests.integration.client.fake_control_plane import FakeControlPlane
from tests.support.builders import identity
from tests.support.paths import ROOT
from unibus import connect

REFERENCE = ROOT / "docs" / "reference" / "library.md"


def documented_members(class_name: str) -> set[str]:
    table = REFERENCE.read_text("utf-8").partition(f"| `{class_name}` member | purpose |\n")[2].partition("\n\n")[0]
    return {name for row in table.splitlines() for name in re.findall(r"`(\w+)", row.split("|")[1])}


async def test_public_members_match_the_reference(server: FakeControlPlane, room_id: str) -> None:
    async with connect(server.url, identity("bob")) as client:
        for instance in (client, await client.room(room_id)):
            public = {name for name in dir(instance) if not name.startswith("_")}
            assert public == documented_members(type(instance).__name__)


async def test_room_is_shared_and_cannot_be_closed(server: FakeControlPlane, room_id: str) -> None:
    async with connect(server.url, identity("bob")) as client:
        room = await client.room(room_id)
        assert await client.room("plans") is room
        assert not hasattr(room, "close")
