"""Follows the guide "Provision and maintain a fleet", with a directory in place of each machine."""

import shutil
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.bus import run_bus_sync
from tests.support.cli import UNIBUS, CliUser
from tests.support.paths import ROOT
from tests.support.provisioning import TIMEOUT, follow_guide


class LocalFleet:
    def __init__(self, directory: Path, url: str, workers: ExitStack) -> None:
        self.url = url
        self._directory = directory
        self._workers = workers
        self._admin = CliUser(directory)
        self._machine = CliUser(directory / "web-1")
        (directory / "examples").symlink_to(ROOT / "examples")
        self._admin.run_ok("--url", url, "init", "alice")

    def as_admin(self, script: str) -> str:
        ssh = 'ssh() { (cd "$1" && sh -c "$2"); }'
        return _run(self._admin, f"{ssh}\n{script}")

    def on_machine(self, script: str) -> str:
        return _run(self._machine, script)

    def in_container(self, script: str) -> None:
        container = CliUser(self._directory / "container")
        container.environment["HOME"] = "/proc/nowhere"
        shutil.copy(self._directory / "keys/ci.nk", container.home)
        _run(container, script.replace("/run/secrets/", "").replace("/tmp/", "tmp/"))  # noqa: S108 - the guide's path

    def install_worker(self, script: str) -> None:
        command = script.partition(" -- ")[2]
        worker = self._workers.enter_context(_start(self._machine, f"exec {command}"))
        self._workers.callback(worker.terminate)

    def reimage(self) -> None:
        self._workers.close()
        shutil.rmtree(self._machine.home)
        self._machine.home.mkdir()


def _start(user: CliUser, script: str) -> subprocess.Popen[str]:
    environment = user.environment | {"PATH": f"{UNIBUS.parent}:/usr/bin:/bin"}
    command = ["/bin/sh", "-e", "-c", script]
    return subprocess.Popen(
        command, cwd=user.home, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True
    )


def _run(user: CliUser, script: str) -> str:
    with _start(user, script) as process:
        try:
            output, _ = process.communicate(timeout=TIMEOUT)
        finally:
            process.kill()
    assert process.returncode == 0, script
    return output


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_guide_works(tmp_path: Path) -> None:
    with run_bus_sync(tmp_path) as node, ExitStack() as workers:
        follow_guide(LocalFleet(tmp_path, node.url, workers))
