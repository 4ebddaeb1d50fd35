"""Fixtures for the interoperability tests. The JavaScript tests are collected only if Node.js is available."""

import shutil
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support.daemon import Daemon, fork
from tests.support.people import Place
from tests.support.processes import no_nats_server
from tests.system.interop.machine import node_is_here
from tests.system.interop.program import HERE, Client, start

collect_ignore = [] if node_is_here() else ["test_javascript.py"]  # tests/conftest.py reports this in the summary


@pytest.fixture(scope="session")
def node() -> str:
    """The path of Node.js. Runs `npm ci` first if the dependencies are out of date."""
    node, npm = shutil.which("node"), shutil.which("npm")
    assert node is not None
    assert npm is not None
    locked, fetched = HERE / "package-lock.json", HERE / "node_modules" / ".package-lock.json"
    if not fetched.exists() or fetched.stat().st_mtime < locked.stat().st_mtime:
        fetch = [npm, "ci", "--ignore-scripts", "--no-audit", "--no-fund"]
        done = subprocess.run(fetch, cwd=HERE, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
    return node


@pytest.fixture
async def client(node: str) -> AsyncIterator[Client]:
    """The JavaScript client process."""
    client = await start(node)
    try:
        yield client
    finally:
        status = await client.end()
    assert status == 0


@pytest.fixture
async def daemon(tmp_path: Path) -> AsyncIterator[Daemon]:
    """A daemon with no bus yet."""
    data_dir = tmp_path / "data"
    daemon = Daemon(await fork(data_dir), data_dir)
    try:
        await daemon.ready()
        yield daemon
    finally:
        await daemon.stop()
    await no_nats_server(data_dir)


@pytest.fixture
def place(daemon: Daemon) -> Place:
    return Place(daemon.url, daemon.data_dir)
