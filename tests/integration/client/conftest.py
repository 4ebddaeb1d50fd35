"""Fixtures that serve an in-memory bus through fake control planes."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from tests.integration.client.fake_control_plane import SHORT_TIMEOUT, FakeControlPlane, serve_control_plane, urls
from tests.support.builders import identity
from tests.support.world import World, world_with_history
from unibus import Client, connect


@pytest.fixture
def world() -> World:
    return world_with_history()


@pytest.fixture
def room_id(world: World) -> str:
    """The id of the room "plans"."""
    return next(iter(world.rooms))


@pytest.fixture
async def server(world: World) -> AsyncIterator[FakeControlPlane]:
    """A node that is honest until a test tampers with it."""
    async with serve_control_plane(world.fork()) as server:
        yield server


@pytest.fixture(params=["warm", "cold"])
def state(tmp_path: Path, request: pytest.FixtureRequest) -> Path:
    """The path of the client's state file. If "cold", logs cannot be cached, so every run verifies them whole."""
    if request.param == "cold":
        (tmp_path / "state.json.cache").touch()
    return tmp_path / "state.json"


@pytest.fixture
async def servers(world: World) -> AsyncIterator[list[FakeControlPlane]]:
    """Three nodes, each with its own copy of the bus."""
    async with AsyncExitStack() as stack:
        yield [await stack.enter_async_context(serve_control_plane(world.fork())) for _ in range(3)]


@pytest.fixture
async def client(servers: list[FakeControlPlane]) -> AsyncIterator[Client]:
    """Bob's client, configured with all three nodes."""
    async with connect(urls(*servers), identity("bob"), timeout=SHORT_TIMEOUT) as client:
        yield client
