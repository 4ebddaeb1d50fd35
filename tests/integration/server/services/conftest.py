"""Fixtures: the services of one node, with five users and a room."""

import asyncio
import shutil
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.integration.server.services.harness import ServiceHarness, open_services
from tests.support.builders import DirectoryBuilder, RoomBuilder
from tests.support.caching import build_once


@build_once
def build_directory() -> DirectoryBuilder:
    dir_builder = DirectoryBuilder()
    dir_builder.admit("bob", "cyd", "eve", "rex")
    return dir_builder


@pytest.fixture
def dir_builder() -> DirectoryBuilder:
    """Ada (admin), Bob, Cyd and Eve, and Rex."""
    return build_directory()


@pytest.fixture(scope="session")
def bus_database(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A database with the records of `dir_builder`, for tests to copy."""
    path = tmp_path_factory.mktemp("bus") / "unibus.db"

    async def create() -> None:
        async with open_services(path) as node:
            await node.create_bus(build_directory())

    asyncio.run(create())
    return path


@pytest.fixture
async def node(tmp_path: Path, bus_database: Path) -> AsyncIterator[ServiceHarness]:
    path = tmp_path / "unibus.db"
    shutil.copy(bus_database, path)
    async with open_services(path) as node:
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
