"""A bus for each test, because these tests lock users and appoint admins. The first admin is root."""

import asyncio
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path

import pytest

import unibus
from tests.support.bus import run_bus_sync
from tests.support.cli import CliUser

_numbers = count()


class Machine(CliUser):
    """A machine that knows the bus's address. `handle` is that of the user whom it was created for."""

    handle = ""


MachineFactory = Callable[..., Machine]


@pytest.fixture
def root(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CliUser]:
    with run_bus_sync(tmp_path_factory.mktemp("daemon")) as daemon:
        root = CliUser(tmp_path_factory.mktemp("root"), daemon.url)
        root.run_ok("init", "root", "--token-file", str(daemon.data_dir / "bootstrap-token"))
        yield root


@pytest.fixture
def machine(root: CliUser, tmp_path: Path) -> MachineFactory:
    """A factory of blank machines, or with a role, of a new user's first device."""
    url = root.environment["UNIBUS_URL"]

    async def register(new: Machine, role: unibus.Role) -> None:
        async with unibus.connect(url, root.identity) as client:
            await client.admin.add_user(new.handle, unibus.profiles.new_identity(new.identity).card(), role)

    def create(role: unibus.Role | None = None) -> Machine:
        handle = f"user{next(_numbers)}"
        new = Machine(tmp_path / handle, url)
        if role is not None:
            new.handle = handle
            asyncio.run(register(new, role))
        return new

    return create
