"""A simulated operator with a git clone of the project, on the test hosts' network.

Commands run verbatim in a shell. Only the bundle is built outside, because that network has no package registry.
"""

import os
import shutil
import subprocess
import sys
import time
from pathlib import Path

from tests.support.paths import ROOT
from tests.system.deploy.hosts import Hosts

PROGRAMS = Path(sys.executable).parent
BUNDLE = "deploy/cluster/build/bundle"
CLUSTER = ".venv/bin/unibus cluster"
_FILES = (".gitignore", "LICENSE", "Makefile", "README.md", "pyproject.toml", "requirements.lock")
_GENERATED = {
    "src": ("__pycache__", "*.egg-info"),
    "deploy": ("build", "nats-server", "nodes.local.env", "out", "secrets", "tls"),
}


def create_origin(path: Path) -> None:
    """Create a repository with one commit of the files that the deployment tools need."""
    path.mkdir()
    for name in _FILES:
        shutil.copy(ROOT / name, path)
    for name, generated in _GENERATED.items():
        shutil.copytree(ROOT / name, path / name, ignore=shutil.ignore_patterns(*generated))
    git(path, "init", "--quiet")
    commit(path, "Initial commit")


def commit(path: Path, message: str) -> None:
    """Commit everything."""
    git(path, "add", "--all")
    git(path, "-c", "user.name=ada", "-c", "user.email=ada@bus.example", "commit", "--quiet", "-m", message)


def git(path: Path, *arguments: str | Path) -> None:
    """Run git, ignoring this machine's configuration."""
    environment = {"HOME": str(path), "PATH": os.defpath, "GIT_CONFIG_NOSYSTEM": "1"}
    subprocess.run(["git", *arguments], cwd=path, env=environment, check=True)  # noqa: S607 - found on PATH


def build_bundle(checkout: Path) -> None:
    """Build a clone's bundle. Needs the package registry."""
    command: list[str | Path] = [PROGRAMS / "unibus", "cluster", "--dir", checkout / "deploy", "bundle"]
    subprocess.run(command, check=True, capture_output=True, timeout=600)


class Operator:
    """Runs commands in a fresh clone of a private copy of `origin`, with a prebuilt `bundle`."""

    def __init__(self, home: Path, origin: Path, bundle: Path, hosts: Hosts) -> None:
        self.home, self.origin, self.hosts = home, home / "origin", hosts
        self.checkout = home / "checkout"
        self.base = self.checkout / "deploy"
        self.environment = {"HOME": str(home), "PATH": f"{home}/bin:{os.defpath}", "GIT_CONFIG_NOSYSTEM": "1"}
        git(home, "clone", "--quiet", origin, self.origin)  # a test's commits must not outdate other modules' bundle
        git(home, "clone", "--quiet", self.origin, self.checkout)
        shutil.copytree(bundle, self.checkout / BUNDLE)
        tools, user_bin = self.checkout / ".venv/bin", home / "bin"
        for directory in (tools, user_bin):
            directory.mkdir(parents=True)
        (tools / "unibus").symlink_to(PROGRAMS / "unibus")
        (tools.parent / ".runtime").touch()
        (user_bin / "ssh").write_text(f'#!/bin/sh\nexec /usr/bin/ssh -F "{hosts.ssh_config}" "$@"\n')
        (user_bin / "ssh").chmod(0o755)

    def run(self, command: str) -> subprocess.CompletedProcess[str]:
        """Run a shell command in the clone."""
        environment = [f"{name}={value}" for name, value in self.environment.items()]
        shell = ["env", "-i", "-C", str(self.checkout), *environment, "bash", "-u", "-o", "pipefail", "-c", command]
        return self.hosts.run(*shell)

    def run_ok(self, command: str) -> subprocess.CompletedProcess[str]:
        """Run a command and assert that it succeeds."""
        result = self.run(command)
        assert result.returncode == 0, f"{command}: {result.stdout}{result.stderr}{self._logs()}"
        return result

    def run_error(self, command: str) -> str:
        """Assert that a command fails, and return its standard error."""
        result = self.run(command)
        assert result.returncode == 1, f"{command}: {result.stdout}{result.stderr}"
        return result.stderr

    def write_nodes_file(self, *settings: str) -> None:
        """Write a `nodes.local.env` with `settings` and all hosts."""
        rows = [
            f"NODE={name} {address.public} {address.wireguard or '-'} root /opt/unibus"
            for name, address in self.hosts.addresses.items()
        ]
        (self.base / "cluster/nodes.local.env").write_text("\n".join(["CLUSTER_NAME=trial", *settings, *rows]))

    def generate_files(self, *settings: str) -> None:
        """Write the nodes file, and generate the certificates and settings."""
        self.write_nodes_file(*settings)
        self.run_ok(f"{CLUSTER} certs && {CLUSTER} env")

    def deploy_and_roll(self) -> None:
        """Install on all hosts, start or restart them, and wait until they are healthy."""
        self.run_ok(f"{CLUSTER} deploy --yes && {CLUSTER} roll --yes")
        self.wait_healthy()

    def create_bus(self, name: str, url: str) -> None:
        """Create the bus on a host, and send a message to the new room `ops`. Later commands use `url`."""
        self.environment |= {"UNIBUS_URL": url, "UNIBUS_CA": f"{self.base}/tls/ca.crt"}
        token = self.hosts.run_on(name, "cat /var/lib/unibus/bootstrap-token").strip()
        self.run_ok(f"echo {token} | .venv/bin/unibus init ada --token-file -")
        self.run_ok(".venv/bin/unibus room create ops && .venv/bin/unibus send ops hello")

    def read_first_message(self, url: str) -> str:
        """Return the first message in `ops`, as the node at `url` serves it."""
        return self.run_ok(f".venv/bin/unibus --url {url} tail ops --since start --limit 1").stdout

    def wait_healthy(self) -> bool:
        """Wait up to a minute for `unibus cluster posture` to pass."""
        deadline = time.monotonic() + 60
        while (result := self.run(POSTURE)).returncode:
            assert time.monotonic() < deadline, result.stdout + result.stderr + self._logs()
            time.sleep(0.5)
        return True

    def _logs(self) -> str:
        journal = "journalctl --no-pager --lines 8 --unit membershipd-cluster || true"
        return "".join(f"\n{name}:\n{self.hosts.run_on(name, journal)}" for name in self.hosts.running)


POSTURE = ".venv/bin/unibus --ca deploy/tls/ca.crt cluster posture deploy/cluster/nodes.env"
