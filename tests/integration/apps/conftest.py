from collections.abc import AsyncIterator, Iterator

import pytest

from tests.support.gateway import AppBus, run_app_bus
from unibus import Room


@pytest.fixture(scope="module")
def app_bus(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AppBus]:
    """A bus for each module, because tests leave tokens and rooms behind that would affect other modules."""
    with run_app_bus(tmp_path_factory.mktemp("apps")) as bus:
        yield bus


@pytest.fixture
async def ops(app_bus: AppBus) -> AsyncIterator[Room]:
    async with app_bus.room() as room:
        yield room
