"""Installs and restores one node as the guides say, on systemd hosts with real Caddy and pebble as the ACME server."""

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

ADDRESS, NEW_ADDRESS, DOMAIN = "10.88.0.1", "10.88.0.2", "bus.example.org"
GUIDE = parse_commands((ROOT / "docs/how-to/https.md").read_text())["Install and invite"]
RESTORE = parse_commands((ROOT / "docs/how-to/backup-and-restore.md").read_text())["Restore on a new machine"]
PEBBLE = {
    "listenAddress": "127.0.0.1:14000",
    "managementListenAddress": "127.0.0.1:15000",
    "certificate": "/opt/pebble.crt",
    "privateKey": "/opt/pebble.key",
    "httpPort": 80,
    "tlsPort": 443,
}
ALLOW_SUDO = "echo 'alice ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/alice"
PREPARE = f"""\
set -eu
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

    def __init__(self, hosts: Hosts, files: Path, home: Path, name: str = "vps", address: str = ADDRESS) -> None:
        """Prepare the host, and point the domain at it."""
        self.hosts, self._home, self._name, self._address = hosts, home, name, address
        self.as_operator(f"tar -C {files} -c origin wheels | {self.ssh} tar -C /opt -x")
        self.as_root(f"echo '{address} {DOMAIN} {name}' >>/etc/hosts\n{PREPARE}")
        self.as_root("runuser -l alice -c 'git clone --quiet /opt/origin unibus'")
        (home / "root.crt").write_text(self.as_root("cat /usr/local/share/ca-certificates/pebble-root.crt"))
        (home / "etc-hosts").write_text(f"{address} {DOMAIN}\n")
        hosts.run("mount", "--bind", home / "etc-hosts", "/etc/hosts").check_returncode()

    @property
    def ssh(self) -> str:
        return f"ssh -F {self.hosts.ssh_config} root@{self._address}"

    def as_operator(self, script: str) -> None:
        self.hosts.run("sh", "-c", script).check_returncode()

    def as_root(self, script: str) -> str:
        return self.hosts.run_on(self._name, script)

    def as_alice(self, command: str) -> str:
        """Run a command in a new login session. pip installs from local wheels."""
        script = f"export PIP_NO_INDEX=1 PIP_FIND_LINKS=/opt/wheels PATH=/usr/bin:/bin; cd unibus && {command}"
        return self.as_root(f"runuser -l alice -c {shlex.quote(script)}")

    def as_friend(self, command: str) -> subprocess.CompletedProcess[str]:
        trust = [f"{name}={self._home}/root.crt" for name in ("SSL_CERT_FILE", "CURL_CA_BUNDLE")]
        return self.hosts.run(
            "env", "-i", f"HOME={self._home}", f"PATH={PROGRAMS}:/usr/bin", *trust, "sh", "-c", f"cd; {command}"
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
        yield Server(hosts, files, tmp_path)


@pytest.fixture
def two_hosts(tmp_path: Path) -> Iterator[Hosts]:
    with Hosts(tmp_path / "hosts", {"vps": HostAddresses(ADDRESS), "new": HostAddresses(NEW_ADDRESS)}) as hosts:
        yield hosts


def test_three_commands_then_upgrade_reboot_and_uninstall(server: Server) -> None:
    server.as_root(ALLOW_SUDO)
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
    assert "hello" in server.as_friend("unibus tail ops --since start --limit 1").stdout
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


def replace_server(hosts: Hosts, files: Path, home: Path, install: str, invite: str) -> Server:
    """Create a bus with the friend in it, and return a new server that has only a backup and any CA in `~/tls`."""
    old = Server(hosts, files, home)
    old.as_root(ALLOW_SUDO)
    (init,) = (line for line in old.as_alice(install).splitlines() if "YOUR-HANDLE" in line)
    old.as_alice(init.replace("YOUR-HANDLE", "alice"))
    old.as_friend(old.as_alice(invite)).check_returncode()
    old.as_alice(".venv/bin/unibus room create ops && .venv/bin/unibus room add ops bob")
    old.as_friend("unibus send ops before").check_returncode()
    old.as_alice(".venv/bin/unibus backup ~/bus.backup && .venv/bin/unibus user invite")
    old.as_friend("unibus whoami").check_returncode()  # sees a record that the backup lacks
    old.as_alice("deploy/install.sh --uninstall && mkdir -p local_files/tls && cp -a local_files/tls ~")
    new = Server(hosts, files, home, "new", NEW_ADDRESS)
    new.as_root(ALLOW_SUDO)
    new.as_operator(f"{old.ssh} tar -C /home/alice -c bus.backup tls | {new.ssh} tar -C /home/alice -x")
    return new


def check_friend(server: Server, *commands: str) -> None:
    """Run the guide's commands as the friend, who must then be able to send, and to read the old message."""
    script = " && ".join((*commands, "unibus send ops after", "unibus tail ops --since start --no-follow"))
    result = server.as_friend(script.replace("192.168.1.20", NEW_ADDRESS).replace("accept", "accept --yes"))
    assert (result.returncode, "before" in result.stdout) == (0, True), result


@pytest.mark.timeout(1200)
def test_restore_on_a_new_machine_with_a_domain(two_hosts: Hosts, files: Path, tmp_path: Path) -> None:
    server = replace_server(two_hosts, files, tmp_path, GUIDE[0], GUIDE[2])
    server.as_alice(" && ".join(RESTORE[:3]))
    check_friend(server, "unibus rollback accept")


@pytest.mark.timeout(1200)
def test_restore_on_a_new_machine_with_and_without_the_ca(two_hosts: Hosts, files: Path, tmp_path: Path) -> None:
    restore, copy_ca, same_ca, new_ca = RESTORE[:2], RESTORE[3], RESTORE[6:8], RESTORE[8:]
    install = " && ".join(RESTORE[4:6])
    invite = f"{GUIDE[2]} --public-url https://{ADDRESS}:8470"
    server = replace_server(two_hosts, files, tmp_path, install, invite)
    server.as_alice(" && ".join([*restore, copy_ca, install]))
    assert "rollback accept" in server.as_friend(same_ca[1].replace("192.168.1.20", NEW_ADDRESS)).stderr
    check_friend(server, *same_ca)

    server.as_alice(" && ".join(["deploy/install.sh --uninstall", "rm -r local_files", *restore, install]))
    assert "is not trusted" in server.as_friend("unibus whoami").stderr
    (tmp_path / "ca.crt").write_text(server.as_alice("cat local_files/tls/ca.crt"))
    check_friend(server, *new_ca)
