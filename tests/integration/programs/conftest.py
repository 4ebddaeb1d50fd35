"""A bus for each module that tests bots, the blocking client and the examples."""

import secrets
from collections.abc import Iterator

import pytest

from unibus import sync
from unibus.testing import TemporaryBus


@pytest.fixture(scope="module")
def bus(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TemporaryBus]:
    with TemporaryBus(tmp_path_factory.mktemp("bus")) as bus:
        yield bus


@pytest.fixture
def handle(bus: TemporaryBus) -> str:
    """A new user."""
    return bus.add_user(secrets.token_hex(4)).name


@pytest.fixture
def room(bus: TemporaryBus, handle: str) -> sync.Room:
    """A new room of alice's, with the new user in it."""
    room = bus.room.client.create_room(f"room-{handle}")
    room.add(handle)
    return room
