"""Builds the releases in tests/frozen/releases.txt, and chooses those that a test runs against.

Every case that applies runs against `PREVIOUS`, and those of clients and upgrades also against `OLDEST`. A new release
therefore adds no cases. tests/frozen reads the data of the releases in between.
"""

import asyncio
import os
import subprocess
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from filelock import FileLock

from tests.frozen.archives import read_releases
from tests.support.daemon import Launcher
from tests.support.paths import ROOT
from unibus import __version__


def _find_previous_release() -> str:
    """Return the latest patch of the previous minor release."""
    versions = list(read_releases())
    if __version__ in versions:  # the next release has no number yet, and counts as a minor release
        return versions[-1]
    own_minor = __version__.split(".")[:2]
    return next(version for version in reversed(versions) if version.split(".")[:2] != own_minor)


BUILDS = ROOT / "build" / "compat"
OLDEST = next(iter(read_releases()))
PREVIOUS = _find_previous_release()


def against(*versions: str) -> pytest.MarkDecorator:
    """Run a test with these releases as the fixture `old`, instead of `OLDEST` and `PREVIOUS`."""
    return pytest.mark.parametrize("old", versions, indirect=True)


def version_of(bin_dir: Path) -> str:
    return bin_dir.parent.name.partition("-")[0]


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
        # The pins of an old release may have no wheels for a Python that appeared later.
        build = ["/usr/bin/python3", "-S", "-m", "unibus.deploy.release", str(BUILDS)]
        output = subprocess.check_output(build, env=os.environ | {"PYTHONPATH": f"{source}/src"}, text=True)
    bin_dir = Path(output.strip(), "bin")
    assert version_of(bin_dir) == version, f"commit {commit} is not version {version}"
    return bin_dir
