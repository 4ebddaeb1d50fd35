"""A room for each test, on a bus that its module shares."""

from collections.abc import AsyncIterator

import pytest_asyncio

from tests.integration.bus.blobs.scenario import BlobScenario, blob_scenario
from tests.support.bus import RunningBus


@pytest_asyncio.fixture(loop_scope="module")
async def scenario(shared_bus: RunningBus, room_name: str) -> AsyncIterator[BlobScenario]:
    async with blob_scenario(shared_bus, room_name) as scenario:
        yield scenario
