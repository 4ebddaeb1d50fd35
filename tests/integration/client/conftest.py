"""Fixtures that serve an in-memory bus through fake control planes."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from tests.integration.client.hostile import DEADLINE, Server, serving, urls
from tests.integration.client.world import World, with_history
from tests.support.builders import identity
from unibus import Client, connect


@pytest.fixture
def world() -> World:
    return with_history()


@pytest.fixture
def plans(world: World) -> str:
    """The id of the room "plans"."""
    return next(iter(world.rooms))


@pytest.fixture
async def server(world: World) -> AsyncIterator[Server]:
    """A node that is honest until a test tampers with it."""
    async with serving(world.split()) as server:
        yield server


@pytest.fixture
def state(tmp_path: Path) -> Path:
    """The path of the client's state file."""
    return tmp_path / "state.json"


@pytest.fixture
async def servers(world: World) -> AsyncIterator[list[Server]]:
    """Three nodes, each with its own copy of the bus."""
    async with AsyncExitStack() as stack:
        yield [await stack.enter_async_context(serving(world.split())) for _ in range(3)]


@pytest.fixture
async def bus(servers: list[Server]) -> AsyncIterator[Client]:
    """Bob's client, configured with all three nodes."""
    async with connect(urls(*servers), identity("bob"), timeout=DEADLINE) as bus:
        yield bus
