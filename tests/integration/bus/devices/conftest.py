"""These tests add and revoke devices themselves, so their users start with one."""

from collections.abc import AsyncIterator

import pytest
import pytest_asyncio

from tests.support.bus import RunningBus, run_bus
from tests.support.clients import BusEndpoint
from tests.support.devices import Theft, stage_theft
from unibus import Client


@pytest.fixture
def endpoint(endpoint: BusEndpoint) -> BusEndpoint:
    endpoint.single_device = True
    return endpoint


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def bus(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[RunningBus]:
    """A node with only the admin, ada."""
    async with run_bus(tmp_path_factory.mktemp("devices") / "data", users=["ada"]) as bus:
        yield bus


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def admin(bus: RunningBus) -> AsyncIterator[Client]:
    async with bus.connect_as("ada") as admin:
        yield admin


@pytest_asyncio.fixture(loop_scope="module")
async def theft(bus: RunningBus, admin: Client, request: pytest.FixtureRequest) -> AsyncIterator[Theft]:
    """A user whose first device is stolen, or with the parameter "later" their second."""
    async with stage_theft(admin, bus.url, bus.url, first=getattr(request, "param", "first") == "first") as theft:
        yield theft
