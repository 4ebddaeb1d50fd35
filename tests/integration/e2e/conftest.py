"""Fixtures that run in-process nodes and daemon processes on free ports."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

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
