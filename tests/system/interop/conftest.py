"""Fixtures for the interoperability tests. The JavaScript tests are collected only if Node.js is available."""

import shutil
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support.clients import BusEndpoint
from tests.support.daemon import Daemon, fork
from tests.support.processes import wait_nats_server_exit
from tests.system.interop.js_client import HERE, JsClient, start
from tests.system.interop.nodejs import has_nodejs

collect_ignore = [] if has_nodejs() else ["test_javascript.py", "test_fuzzing.py"]  # see tests/conftest.py


@pytest.fixture(scope="session")
def node() -> str:
    """The path of Node.js. Runs `npm ci` first if the dependencies are out of date."""
    node, npm = shutil.which("node"), shutil.which("npm")
    assert node is not None
    assert npm is not None
    lock_file, installed_lock = HERE / "package-lock.json", HERE / "node_modules" / ".package-lock.json"
    if not installed_lock.exists() or installed_lock.stat().st_mtime < lock_file.stat().st_mtime:
        command = [npm, "ci", "--ignore-scripts", "--no-audit", "--no-fund"]
        result = subprocess.run(command, cwd=HERE, capture_output=True, text=True, check=False)
        assert result.returncode == 0, result.stderr
    return node


@pytest.fixture
async def client(node: str) -> AsyncIterator[JsClient]:
    """The JavaScript client process."""
    client = await start(node)
    try:
        yield client
    finally:
        status = await client.close()
    assert status == 0


@pytest.fixture
async def daemon(tmp_path: Path) -> AsyncIterator[Daemon]:
    """A daemon with no bus yet."""
    data_dir = tmp_path / "data"
    daemon = Daemon(await fork(data_dir), data_dir)
    try:
        await daemon.wait_ready()
        yield daemon
    finally:
        await daemon.stop()
    await wait_nats_server_exit(data_dir)


@pytest.fixture
def endpoint(daemon: Daemon) -> BusEndpoint:
    return BusEndpoint(daemon.url, daemon.data_dir)
