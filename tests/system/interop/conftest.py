"""Fixtures for the interoperability tests. The JavaScript tests are collected only if Node.js is available."""

import shutil
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support.bus import RunningBus, run_bus
from tests.support.daemon import Daemon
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
async def endpoint(tmp_path: Path) -> AsyncIterator[RunningBus]:
    """A daemon with no bus yet."""
    async with run_bus(tmp_path / "data", process=True) as bus:
        yield bus
        await bus.stop()


@pytest.fixture
def daemon(endpoint: RunningBus) -> Daemon:
    return endpoint.daemon
