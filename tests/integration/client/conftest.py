"""A world with some history, served by a control plane that can lie about it."""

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
    """What honest clients made; see `with_history`."""
    return with_history()


@pytest.fixture
def plans(world: World) -> str:
    """The id of the room "plans"."""
    return next(iter(world.rooms))


@pytest.fixture
async def server(world: World) -> AsyncIterator[Server]:
    """Shows the world; as it is, until a test makes it lie."""
    async with serving(world.split()) as server:
        yield server


@pytest.fixture
def state(tmp_path: Path) -> Path:
    """Where a client remembers."""
    return tmp_path / "state.json"


@pytest.fixture
async def servers(world: World) -> AsyncIterator[list[Server]]:
    """Three nodes that all show the world."""
    async with AsyncExitStack() as stack:
        yield [await stack.enter_async_context(serving(world.split())) for _ in range(3)]


@pytest.fixture
async def bus(servers: list[Server]) -> AsyncIterator[Client]:
    """Bob's, who knows all three."""
    async with connect(urls(*servers), identity("bob"), timeout=DEADLINE) as bus:
        yield bus
