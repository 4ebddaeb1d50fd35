"""Installs one operator's checkout for all deployment tests, because that takes a minute."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.system.deploy.checkout import create_origin, prepare_home
from tests.system.deploy.hosts import HostAddresses, Hosts
from tests.system.deploy.server import ADDRESS, NEW_ADDRESS, Server


@pytest.fixture(scope="session")
def source(tmp_path_factory: pytest.TempPathFactory) -> Path:
    home = tmp_path_factory.mktemp("source")
    prepare_home(home)
    return home


@pytest.fixture(scope="session")
def origin(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("files") / "origin"
    create_origin(path)
    return path


@pytest.fixture
def server(origin: Path, tmp_path: Path) -> Iterator[Server]:
    with Hosts(tmp_path / "hosts", {"vps": HostAddresses(ADDRESS)}) as hosts:
        yield Server(hosts, origin, tmp_path)


@pytest.fixture
def two_hosts(tmp_path: Path) -> Iterator[Hosts]:
    with Hosts(tmp_path / "hosts", {"vps": HostAddresses(ADDRESS), "new": HostAddresses(NEW_ADDRESS)}) as hosts:
        yield hosts
