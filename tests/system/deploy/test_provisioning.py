"""Follows docs/how-to/provision.md on stock hosts, with real SSH, systemd and a read-only filesystem."""

import shlex
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from tests.support.provisioning import follow_guide
from tests.system.deploy.hosts import Hosts
from tests.system.deploy.server import ADDRESS, NEW_ADDRESS

pytestmark = [pytest.mark.deploy, pytest.mark.timeout(1800)]

INSTALL = """\
systemctl unmask systemd-logind
systemctl start dbus systemd-logind
PIPX_HOME=/opt/pipx PIPX_BIN_DIR=/usr/local/bin pipx install --python python3.15 /opt/origin
useradd --create-home --shell /bin/bash --password '*' alice
loginctl enable-linger alice
"""
START_NODE = f"""\
systemd-run --user --same-dir unibus-membershipd --public-url http://{ADDRESS}:8470
until unibus --url http://{ADDRESS}:8470 health; do sleep 1; done
unibus --url http://{ADDRESS}:8470 init alice
"""
CONTAINER = (
    "systemd-run --wait --pipe -p DynamicUser=yes -p ProtectHome=yes -p BindReadOnlyPaths=/srv/secrets:/run/secrets"
)
"""`DynamicUser` makes the whole filesystem read-only, except for a private /tmp."""


class HostFleet:
    """The host "vps" has the node and alice's profile, and the host "new" is web-1."""

    url = f"http://{ADDRESS}:8470"

    def __init__(self, hosts: Hosts, origin: Path) -> None:
        self._hosts = hosts
        self._origin = origin
        for name in hosts.running:
            self._install(name)
        self._copy("vps", ROOT / "examples", "/home/alice")
        self._copy("vps", hosts.home / "user_key", "/home/alice")
        hosts.run_on("vps", "chown -R alice /home/alice")
        config = f"Host web-1\nHostName {NEW_ADDRESS}\nIdentityFile ~/user_key\nStrictHostKeyChecking accept-new\n"
        self.as_admin(f"mkdir -p .ssh && printf %s {shlex.quote(config)} >.ssh/config")
        self.as_admin(START_NODE)

    def as_admin(self, script: str) -> str:
        return self._run_as_alice("vps", script)

    def on_machine(self, script: str) -> str:
        return self._run_as_alice("new", script)

    def in_container(self, script: str) -> None:
        self._hosts.run_on("vps", "cd /home/alice && install -D -m 444 -t /srv/secrets keys/ci.nk")
        self._hosts.run_on("vps", f"{CONTAINER} sh -e -c {shlex.quote(script)}")

    def install_worker(self, script: str) -> None:
        self.on_machine(script)

    def reimage(self) -> None:
        self._hosts.replace("new")
        self._install("new")

    def _install(self, name: str) -> None:
        self._copy(name, self._origin, "/opt")
        self._hosts.run_on(name, f"set -e\n{INSTALL}")

    def _copy(self, name: str, path: Path, directory: str) -> None:
        ssh = f"ssh -F {self._hosts.ssh_config} root@{self._hosts.addresses[name].public}"
        script = f"tar -C {path.parent} -c {path.name} | {ssh} tar -C {directory} -x"
        self._hosts.run("sh", "-c", script).check_returncode()

    def _run_as_alice(self, name: str, script: str) -> str:
        strict = shlex.quote(f"set -e\n{script}")
        return self._hosts.run_on(name, f"runuser -l alice -c {strict}")


def test_guide_works(two_hosts: Hosts, origin: Path) -> None:
    follow_guide(HostFleet(two_hosts, origin))
