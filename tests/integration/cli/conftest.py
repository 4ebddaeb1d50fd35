"""A bus for each module of CLI tests. `ada` is its first admin."""

import asyncio
import secrets
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path

import pytest

from tests.support.builders import identity
from tests.support.bus import RunningBus, run_bus_sync
from tests.support.cli import CliUser
from tests.support.users import add_moved_user, create_test_bus
from unibus import connect
from unibus.client._config.identity_file import load_identity, new_identity, save_identity, state_path
from unibus.crypto.identity import IdentityKeys

UserFactory = Callable[[str], CliUser]
RoomFactory = Callable[[], str]
_room_numbers = count()


@pytest.fixture(scope="module")
def daemon(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningBus]:
    """The module's daemon."""
    with run_bus_sync(tmp_path_factory.mktemp("daemon")) as daemon:
        yield daemon


@pytest.fixture(scope="module")
def ada(daemon: RunningBus, tmp_path_factory: pytest.TempPathFactory) -> CliUser:
    """The bus's first admin, on her second device."""
    ada = CliUser(tmp_path_factory.mktemp("ada"), daemon.url)
    asyncio.run(create_test_bus(daemon.url, (daemon.data_dir / "bootstrap-token").read_text().strip()))
    save_identity(identity("ada"), ada.identity)
    ada.run_ok("whoami")  # or whichever test runs first would get the note about the first contact
    return ada


@pytest.fixture
def outsider(daemon: RunningBus, ada: CliUser, tmp_path: Path) -> CliUser:  # noqa: ARG001 - the bus must be initialized first
    """A user who knows the daemon's URL but has no identity."""
    return CliUser(tmp_path / "outsider", daemon.url)


@pytest.fixture
def add_user(daemon: RunningBus, ada: CliUser, tmp_path: Path) -> UserFactory:
    """A factory that adds a user with the given handle to the bus, and moves them to a second device."""

    def create(handle: str) -> CliUser:
        cli_user = CliUser(tmp_path / handle, daemon.url)
        first, second = IdentityKeys.from_secret(secrets.token_bytes(32)), new_identity(cli_user.identity)

        async def register() -> None:
            async with connect(daemon.url, load_identity(ada.identity), state=state_path(ada.identity)) as client:
                await add_moved_user(client, handle, first, second)

        asyncio.run(register())
        return cli_user

    return create


@pytest.fixture
def add_room(daemon: RunningBus, ada: CliUser) -> RoomFactory:
    """A factory of rooms that ada owns. It returns their names."""

    async def create() -> str:
        async with connect(daemon.url, load_identity(ada.identity), state=state_path(ada.identity)) as client:
            room = await client.create_room(f"room-{next(_room_numbers)}")
        return room.name

    return lambda: asyncio.run(create())


@pytest.fixture
def room(add_room: RoomFactory) -> str:
    """A room owned by ada that no other test uses."""
    return add_room()
