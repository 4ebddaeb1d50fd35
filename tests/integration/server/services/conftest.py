"""Fixtures: the services of one node, with five users and a room."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.integration.server.services.harness import ServiceHarness, open_services
from tests.support.builders import DirectoryBuilder, RoomBuilder


@pytest.fixture
def dir_builder() -> DirectoryBuilder:
    """Ada (admin), Bob, Cyd and Eve, and Rex."""
    dir_builder = DirectoryBuilder()
    dir_builder.admit("bob", "cyd", "eve", "rex")
    return dir_builder


@pytest.fixture
async def node(tmp_path: Path, dir_builder: DirectoryBuilder) -> AsyncIterator[ServiceHarness]:
    async with open_services(tmp_path / "unibus.db") as node:
        await node.create_bus(dir_builder)
        node.effects.calls.clear()
        yield node


@pytest.fixture
async def room(node: ServiceHarness, dir_builder: DirectoryBuilder) -> RoomBuilder:
    """Ada's room with Bob as a member and Rex as a reader."""
    room = RoomBuilder(dir_builder)
    await node.submit("ada", room, room.created)
    await node.commit("ada", room, room.sign_add("bob"))
    await node.commit("ada", room, room.sign_add("rex", role="reader"))
    node.effects.calls.clear()
    return room
