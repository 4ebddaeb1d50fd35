"""These tests add and revoke devices themselves, so their users start with one."""

from collections.abc import AsyncIterator

import pytest
import pytest_asyncio

from tests.support.clients import BusEndpoint
from tests.support.devices import SharedBus, Theft, stage_theft
from tests.support.node_options import node_options
from unibus.server.daemon.node import open_node


@pytest.fixture
def endpoint(endpoint: BusEndpoint) -> BusEndpoint:
    endpoint.single_device = True
    return endpoint


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def bus(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[SharedBus]:
    """One node for a module, to which each test adds its own users."""
    data_dir = tmp_path_factory.mktemp("devices") / "data"
    async with open_node(node_options(data_dir)) as node:
        endpoint = BusEndpoint(f"http://127.0.0.1:{node.http_port}", data_dir)
        await endpoint.bootstrap()
        async with endpoint.connect_as("ada") as admin:
            yield SharedBus(node, endpoint.url, admin)


@pytest_asyncio.fixture(loop_scope="module")
async def theft(bus: SharedBus, request: pytest.FixtureRequest) -> AsyncIterator[Theft]:
    """A user whose first device is stolen, or with the parameter "later" their second."""
    async with stage_theft(bus.admin, bus.url, bus.url, first=getattr(request, "param", "first") == "first") as theft:
        yield theft
