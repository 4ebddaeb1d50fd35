"""Fixtures that run in-process nodes and daemon processes on free ports."""

import secrets
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import pytest_asyncio

from tests.support.bus import RunningBus, run_bus
from tests.support.daemon import Daemon, Launcher, fork
from tests.support.node_options import StartDaemon
from tests.support.processes import wait_nats_server_exit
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
async def start_daemon(data_dir: Path) -> AsyncIterator[StartDaemon]:
    """A factory for daemon processes, which are killed after the test."""
    daemons: list[Daemon] = []

    async def start(*flags: str, launcher: Launcher = fork) -> Daemon:
        daemon = Daemon(await launcher(data_dir, *flags), data_dir)
        daemons.append(daemon)
        await daemon.wait_ready()
        return daemon

    yield start
    for daemon in daemons:
        if daemon.process.returncode is None:
            await daemon.kill()
    if daemons:
        await wait_nats_server_exit(data_dir)
