"""The bus that most stories share. Each story chooses its own names for the rooms and users that it adds."""

from collections.abc import Iterator

import pytest

from tests.stories.helpers import create_admin, invite
from tests.support.bus import RunningBus, run_bus_sync
from tests.support.cli import CliUser


@pytest.fixture(scope="module")
def bus(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningBus]:
    """A node with default settings, as `make run` starts it."""
    with run_bus_sync(tmp_path_factory.mktemp("node")) as bus:
        yield bus


@pytest.fixture(scope="module")
def alice(bus: RunningBus, tmp_path_factory: pytest.TempPathFactory) -> CliUser:
    """The first admin."""
    return create_admin(bus, tmp_path_factory.mktemp("homes"))


@pytest.fixture(scope="module")
def bob(alice: CliUser) -> CliUser:
    """An ordinary user."""
    return invite(alice, "bob")
