"""One daemon shared by the CLI tests. `ada` is its first admin; tests add their own users."""

import asyncio
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.integration.cli.commands import Person, Town
from unibus import connect
from unibus.client.identities.identity_file import load_identity, new_identity, state_path

Newcomer = Callable[[str], Person]
ROOMS = 60


@pytest.fixture(scope="session")
def town(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Town]:
    """The shared daemon."""
    town = Town(tmp_path_factory.mktemp("daemon"))
    try:
        yield town
    finally:
        assert town.end() == 0


@pytest.fixture(scope="session")
def ada(town: Town, tmp_path_factory: pytest.TempPathFactory) -> Person:
    """The bus's first admin."""
    ada = Person(tmp_path_factory.mktemp("ada"), town.url)
    ada.does("init", "ada", "--token-file", str(town.data_dir / "bootstrap-token"))
    return ada


@pytest.fixture
def stranger(town: Town, ada: Person, tmp_path: Path) -> Person:  # noqa: ARG001 - the bus must be initialized first
    """A user who knows the daemon's URL but has no identity."""
    return Person(tmp_path / "outsider", town.url)


@pytest.fixture
def newcomer(town: Town, ada: Person, tmp_path: Path) -> Newcomer:
    """A factory that adds a user with the given handle to the bus."""

    def make(handle: str) -> Person:
        person = Person(tmp_path / handle, town.url)
        card = new_identity(person.identity).card()

        async def admit() -> None:
            async with connect(town.url, load_identity(ada.identity), state=state_path(ada.identity)) as bus:
                await bus.add_user(handle, card)

        asyncio.run(admit())
        return person

    return make


@pytest.fixture(scope="session")
def rooms(town: Town, ada: Person) -> list[str]:
    """Names of rooms owned by ada, created in bulk because each CLI invocation is slow."""
    names = [f"room-{number}" for number in range(ROOMS)]

    async def make() -> None:
        async with connect(town.url, load_identity(ada.identity), state=state_path(ada.identity)) as bus:
            for name in names:
                await bus.create_room(name)

    asyncio.run(make())
    return names


@pytest.fixture
def room(rooms: list[str]) -> str:
    """A room owned by ada that no other test uses."""
    return rooms.pop()
