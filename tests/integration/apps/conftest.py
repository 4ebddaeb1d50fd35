from collections.abc import AsyncIterator, Iterator
from functools import cache
from pathlib import Path

import pytest

from tests.support.gateway import AppBus, run_app_bus, run_app_bus_copy
from unibus import Room


@cache  # a session's fixture would be rebuilt after each test that is marked `changes_bus`
def _create_bus_files(parent: Path) -> Path:
    directory = parent / "app-bus"
    directory.mkdir()
    with run_app_bus(directory):
        return directory


@pytest.fixture(scope="module")
def app_bus(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AppBus]:
    """A bus for each module, because tests leave tokens and rooms behind that would affect other modules."""
    original = _create_bus_files(tmp_path_factory.getbasetemp())
    with run_app_bus_copy(original, tmp_path_factory.mktemp("apps")) as bus:
        yield bus


@pytest.fixture
async def ops(app_bus: AppBus) -> AsyncIterator[Room]:
    async with app_bus.room() as room:
        yield room
