"""`unibus cluster demo` succeeds and cleans up after itself."""

import subprocess
from pathlib import Path

import pytest

from tests.support.cli import UNIBUS
from tests.support.processes import all_exited
from tests.system.chaos.network import Network

pytestmark = pytest.mark.timeout(90)


def test_demo(network: Network, tmp_path: Path) -> None:
    """The `network` fixture brings up the loopback interface."""
    assert network.names
    result = subprocess.run(
        [UNIBUS, "cluster", "demo"], env={"TMPDIR": str(tmp_path)}, capture_output=True, text=True, check=False
    )
    assert result.returncode == 0, result.stdout + result.stderr
    assert "FAIL" not in result.stdout
    assert all_exited(tmp_path)
    assert list(tmp_path.iterdir()) == []
