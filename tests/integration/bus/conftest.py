"""Fixtures that run in-process nodes and daemon processes on free ports."""

import secrets
from collections.abc import AsyncIterator
from contextlib import aclosing
from pathlib import Path

import pytest
import pytest_asyncio

from tests.support.bus import RunningBus, run_bus
from unibus.server.daemon.node import Node


@pytest.fixture
def data_dir(tmp_path: Path) -> Path:
    """The path of a data directory that does not exist yet."""
    return tmp_path / "data"


@pytest.fixture
async def endpoint(data_dir: Path) -> AsyncIterator[RunningBus]:
    """An in-process node with no bus yet."""
    async with run_bus(data_dir) as bus:
        yield bus


@pytest.fixture
def server(endpoint: RunningBus) -> Node:
    """The internals of the node at `endpoint`."""
    return endpoint.node


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def shared_bus(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[RunningBus]:
    """One in-process bus for a module's tests that change only their own rooms.

    The node runs in the module's event loop, so the tests and their fixtures need `loop_scope="module"`.
    """
    data_dir = tmp_path_factory.mktemp("shared") / "data"
    async with run_bus(data_dir, users=["ada", "bob", "eve", "mallory", "rex"]) as bus:
        yield bus


@pytest.fixture
def room_name() -> str:
    """A room name that no other test uses on `shared_bus`."""
    return f"ops-{secrets.token_hex(4)}"


@pytest.fixture
async def node(data_dir: Path) -> AsyncIterator[RunningBus]:
    """A node that the test starts as a process, with `launch`. It is killed after the test."""
    async with aclosing(RunningBus(data_dir, process=True)) as bus:
        yield bus
