"""A bus for each module that tests bots, the blocking client and the examples."""

import secrets
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, closing

import pytest

from tests.support.bus import RunningBus
from tests.support.queues import Open
from unibus import Room, connect, sync
from unibus.sync._loop_thread import LoopThread
from unibus.testing import TemporaryBus


class ForkedBus(TemporaryBus):
    """Forks its daemon, which saves the start of an interpreter for each test that changes the bus."""

    def start(self) -> None:
        node = RunningBus(self._directory / "data", "--http-bind", self._http, "--nats-bind", self._nats, process=True)
        thread = self._daemon.enter_context(closing(LoopThread()))
        thread.run(node.start())
        self._daemon.callback(lambda: thread.run(node.stop()))


@pytest.fixture(scope="module")
def bus(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TemporaryBus]:
    with ForkedBus(tmp_path_factory.mktemp("bus")) as bus:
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


@pytest.fixture
async def open_as(bus: TemporaryBus, room: sync.Room) -> AsyncIterator[Open]:
    """Opens the room on a new connection. Alice owns it, and bob is an ordinary member."""
    room.add("bob")
    async with AsyncExitStack() as stack:

        async def open_room(user: str) -> Room:
            return await (await stack.enter_async_context(connect(profile=bus.profile(user)))).room(room.id)

        yield open_room
