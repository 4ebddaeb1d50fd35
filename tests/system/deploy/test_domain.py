"""Follows docs/how-to/https.md on a systemd host, with real Caddy and pebble as the ACME server."""

import json
import shlex
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from tests.support.user_manager import wait_until
from tests.system.deploy.checkout import PROGRAMS, create_origin
from tests.system.deploy.hosts import HostAddresses, Hosts
from tests.system.deploy.runbook import parse_commands

pytestmark = [pytest.mark.deploy, pytest.mark.timeout(600)]

ADDRESS, DOMAIN = "10.88.0.1", "bus.example.org"
GUIDE = parse_commands((ROOT / "docs/how-to/https.md").read_text())["Install and invite"]
PEBBLE = {
    "listenAddress": "127.0.0.1:14000",
    "managementListenAddress": "127.0.0.1:15000",
    "certificate": "/opt/pebble.crt",
    "privateKey": "/opt/pebble.key",
    "httpPort": 80,
    "tlsPort": 443,
}
PREPARE = f"""\
set -eu
echo '{ADDRESS} {DOMAIN} vps' >>/etc/hosts
systemctl unmask systemd-logind
systemctl start dbus systemd-logind
useradd --create-home --shell /bin/bash alice
chown -R alice /opt/origin
install -d -o caddy -g caddy /var/lib/caddy

cd /opt
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=pebble -addext subjectAltName=IP:127.0.0.1 \\
    -keyout pebble.key -out pebble.crt
echo '{json.dumps({"pebble": PEBBLE})}' >pebble.json
systemd-run -E PEBBLE_VA_NOSLEEP=1 -E PEBBLE_WFE_NONCEREJECT=0 pebble -config /opt/pebble.json
curl -fsS --retry 30 --retry-all-errors --retry-delay 1 --cacert pebble.crt https://127.0.0.1:15000/roots/0 \\
    -o /usr/local/share/ca-certificates/pebble-root.crt
update-ca-certificates
sed -i '1i {{\\nacme_ca https://127.0.0.1:14000/dir\\nacme_ca_root /opt/pebble.crt\\n}}' /etc/caddy/Caddyfile
"""


class Server:
    """A host where alice has a clone of the project, and the machine of her friend."""

    def __init__(self, hosts: Hosts, home: Path) -> None:
        self.hosts, self._home = hosts, home
        self.as_root(PREPARE)
        self.as_root("runuser -l alice -c 'git clone --quiet /opt/origin unibus'")
        (home / "root.crt").write_text(self.as_root("cat /usr/local/share/ca-certificates/pebble-root.crt"))
        (home / "etc-hosts").write_text(f"{ADDRESS} {DOMAIN}\n")
        hosts.run("mount", "--bind", home / "etc-hosts", "/etc/hosts").check_returncode()

    def as_root(self, script: str) -> str:
        return self.hosts.run_on("vps", script)

    def as_alice(self, command: str) -> str:
        """Run a command in a new login session. pip installs from local wheels."""
        script = f"export PIP_NO_INDEX=1 PIP_FIND_LINKS=/opt/wheels PATH=/usr/bin:/bin; cd unibus && {command}"
        return self.as_root(f"runuser -l alice -c {shlex.quote(script)}")

    def as_friend(self, command: str) -> subprocess.CompletedProcess[str]:
        trust = [f"{name}={self._home}/root.crt" for name in ("SSL_CERT_FILE", "CURL_CA_BUNDLE")]
        return self.hosts.run(
            "env", "-i", f"HOME={self._home}", f"PATH={PROGRAMS}:/usr/bin", *trust, "sh", "-c", command
        )

    def status(self, url: str) -> str:
        """Return the HTTP status that a stranger gets, or 000 without a response."""
        return self.as_friend(f"curl -s -m 5 -o /dev/null -w '%{{http_code}}' {url}").stdout


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The `origin` repository and the `wheels` that it needs, because the hosts have no package registry."""
    files = tmp_path_factory.mktemp("files")
    create_origin(files / "origin")
    pins = subprocess.check_output([sys.executable, "-m", "unibus.deploy.pins"], cwd=ROOT)
    download = [sys.executable, "-m", "pip", "download", "--quiet", "--dest", str(files / "wheels")]
    subprocess.run([*download, "--no-deps", "-r", "/dev/stdin"], input=pins, check=True)
    subprocess.run([*download, "hatchling>=1.27", "editables", "setuptools", "wheel"], check=True)
    return files


@pytest.fixture
def server(files: Path, tmp_path: Path) -> Iterator[Server]:
    with Hosts(tmp_path / "hosts", {"vps": HostAddresses(ADDRESS)}) as hosts:
        copy = f"tar -C {files} -c origin wheels | ssh -F {hosts.ssh_config} root@{ADDRESS} tar -C /opt -x"
        hosts.run("sh", "-c", copy).check_returncode()
        yield Server(hosts, tmp_path)


def test_three_commands_then_upgrade_reboot_and_uninstall(server: Server) -> None:
    server.as_root("echo 'alice ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/alice")
    installed, _, invite = map(server.as_alice, GUIDE[:3])
    assert f"https://{DOMAIN} through Caddy" in installed
    assert "warning" not in installed
    assert server.as_friend(invite).returncode == 0
    server.as_alice(".venv/bin/unibus room create ops && .venv/bin/unibus room add ops bob")
    assert server.as_friend("unibus send ops hello && unibus doctor").returncode == 0
    for url in (f"https://{DOMAIN}/", f"https://{DOMAIN}/metrics"):
        assert server.status(url) == "404"
    assert json.loads(server.as_friend(f"curl -s https://{DOMAIN}/healthz").stdout).keys() == {"status", "time"}
    assert "ends at the proxy" in server.as_friend("unibus health").stdout
    for port in (8470, 4250):
        assert server.as_friend(f"curl -s -m 5 http://{ADDRESS}:{port}").returncode == 7  # connection refused
    assert server.as_alice("deploy/install.sh").startswith("nothing to change\n")

    server.as_alice("cd /opt/origin && echo >>src/unibus/errors.py && git -c user.name=a -c user.email=a commit -qam a")
    upgrade = parse_commands((ROOT / "deploy/README.md").read_text())["Upgrade"]
    assert "started unibus-membershipd" in server.as_alice(" && ".join(upgrade))
    assert server.as_alice("git status --porcelain") == ""

    server.hosts.reboot("vps")  # and nobody logs in
    wait_until(lambda: server.status(f"https://{DOMAIN}/healthz") == "200", "the node after a reboot", 120)
    assert "hello" in server.as_friend("unibus tail ops --since start --count 1").stdout
    assert "bus-auth enforce" in server.as_root("journalctl --boot --identifier unibus-membershipd")

    server.as_alice("deploy/install.sh --uninstall")
    assert server.status(f"https://{DOMAIN}/healthz") == "000"
    server.as_root("systemctl is-active caddy && ! grep -r unibus /etc/caddy")


def test_printed_root_steps_finish_the_installation(server: Server) -> None:
    output = server.as_alice(GUIDE[0])
    steps = output.partition("run as root:\n")[2].partition("\n\n")[0]
    assert "loginctl enable-linger alice" in steps
    server.as_root(f"set -e\n{steps}")
    assert server.as_alice("deploy/install.sh").startswith("nothing to change\n")

    token = server.as_alice("cat local_files/bootstrap-token").strip()
    assert server.as_friend(f"echo {token} | {GUIDE[3].partition('| ')[2]}").returncode == 0
