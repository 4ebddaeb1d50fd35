"""The client and its rooms expose exactly what the library guide lists."""

import re

from tests.integration.client.hostile import Server
from tests.support.builders import identity
from tests.support.paths import ROOT
from unibus import connect

GUIDE = ROOT / "docs" / "library.md"


def documented_members(class_name: str) -> set[str]:
    table = GUIDE.read_text("utf-8").partition(f"| of a `{class_name}` | |\n")[2].partition("\n\n")[0]
    return {name for row in table.splitlines() for name in re.findall(r"`(\w+)", row.split("|")[1])}


async def test_public_members_match_the_guide(server: Server, plans: str) -> None:
    async with connect(server.url, identity("bob")) as bus:
        for instance in (bus, await bus.room(plans)):
            public = {name for name in dir(instance) if not name.startswith("_")}
            assert public == documented_members(type(instance).__name__)


async def test_a_shared_room_cannot_be_closed_by_one_of_its_users(server: Server, plans: str) -> None:
    async with connect(server.url, identity("bob")) as bus:
        room = await bus.room(plans)
        assert await bus.room("plans") is room
        assert not hasattr(room, "close")
