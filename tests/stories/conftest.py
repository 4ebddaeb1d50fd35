"""A new bus for each story."""

from collections.abc import Iterator

import pytest

from tests.stories.helpers import create_admin, invite
from tests.support.bus import RunningBus, run_bus_sync
from tests.support.cli import CliUser


@pytest.fixture
def bus(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningBus]:
    """A node with default settings, as `make run` starts it."""
    with run_bus_sync(tmp_path_factory.mktemp("node")) as bus:
        yield bus


@pytest.fixture
def alice(bus: RunningBus, tmp_path_factory: pytest.TempPathFactory) -> CliUser:
    """The first admin."""
    return create_admin(bus, tmp_path_factory.mktemp("homes"))


@pytest.fixture
def bob(alice: CliUser) -> CliUser:
    """An ordinary user."""
    return invite(alice, "bob")
