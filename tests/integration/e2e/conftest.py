"""Fixtures that run in-process nodes and daemon processes on free ports."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from tests.support.clients import BusEndpoint
from tests.support.daemon import Daemon, Launcher, fork
from tests.support.node_options import StartDaemon, StartNode, node_options
from tests.support.processes import nats_server_pids, wait_nats_server_exit
from unibus.server.daemon.node import Node, open_node


@pytest.fixture
def data_dir(tmp_path: Path) -> Path:
    """The path of a data directory that does not exist yet."""
    return tmp_path / "data"


@pytest.fixture
async def node_stack(data_dir: Path) -> AsyncIterator[AsyncExitStack]:
    """Owns the nodes from `start_node`. Close it to stop them before the test ends."""
    async with AsyncExitStack() as stack:
        yield stack
    assert nats_server_pids(data_dir) == []


@pytest.fixture
def start_node(data_dir: Path, node_stack: AsyncExitStack) -> StartNode:
    """A factory for in-process nodes."""

    async def start(bus_auth: str = "enforce") -> Node:
        return await node_stack.enter_async_context(open_node(node_options(data_dir, bus_auth)))

    return start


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


@pytest.fixture
async def node(start_node: StartNode, data_dir: Path) -> tuple[Node, BusEndpoint]:
    """An in-process node and its endpoint."""
    node = await start_node()
    return node, BusEndpoint(f"http://127.0.0.1:{node.http_port}", data_dir)


@pytest.fixture
def endpoint(node: tuple[Node, BusEndpoint]) -> BusEndpoint:
    """The endpoint of an in-process node."""
    return node[1]
