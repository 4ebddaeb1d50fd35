"""Builds the previous release, which is the last in tests/frozen/releases.txt before the current version."""

import asyncio
import os
import subprocess
import sys
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from filelock import FileLock

from tests.frozen.archives import read_releases
from tests.support.daemon import Launcher
from tests.support.paths import ROOT
from unibus import __version__

BUILDS = ROOT / "build" / "compat"
PREVIOUS = [version for version in read_releases() if version != __version__][-1]


def launcher_of(bin_dir: Path) -> Launcher:
    """Return a launcher with which `RunningBus.launch` starts a release's daemon."""

    async def launch(data_dir: Path, **environment: str) -> asyncio.subprocess.Process:
        command = [str(bin_dir / "unibus-membershipd"), f"--data-dir={data_dir}"]
        return await asyncio.create_subprocess_exec(
            *command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, env=environment
        )

    return launch


def command_prefix_of(bin_dir: Path) -> tuple[str, ...]:
    """Return a prefix for a cluster node's command that replaces its first argument, today's Python."""
    return ("sh", "-c", 'shift; exec "$0" "$@"', str(bin_dir / "python"))


@cache
def build_release(version: str) -> Path:
    """Return the `bin` directory of a release, which its own code builds with its own pins, unless it is there."""
    commit = read_releases()[version]
    export = subprocess.run(["git", "archive", commit], cwd=ROOT, capture_output=True, check=False)  # noqa: S607 - on PATH
    if export.returncode:
        advice = "use a git clone, and if it is shallow run git fetch --unshallow"
        pytest.fail(f"cannot find {version}'s commit {commit}: {advice}", pytrace=False)
    BUILDS.mkdir(parents=True, exist_ok=True)
    # The release's own lock fails instead of waiting for another worker.
    with FileLock(BUILDS / "workers.lock"), TemporaryDirectory() as source:
        subprocess.run(["tar", "-x"], input=export.stdout, cwd=source, check=True)  # noqa: S607 - on PATH
        build = [sys.executable, "-S", "-m", "unibus.deploy.release", str(BUILDS)]
        output = subprocess.check_output(build, env=os.environ | {"PYTHONPATH": f"{source}/src"}, text=True)
    bin_dir = Path(output.strip(), "bin")
    assert bin_dir.parent.name.startswith(f"{version}-"), f"commit {commit} is not version {version}"
    return bin_dir
