"""Installs and restores one node from a checkout, as the guides say."""

import json
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from tests.support.polling import wait_until
from tests.system.deploy.hosts import Hosts
from tests.system.deploy.image import REPLACE_PYTHON
from tests.system.deploy.runbook import parse_commands
from tests.system.deploy.server import ADDRESS, ALLOW_SUDO, DOMAIN, NEW_ADDRESS, Server

pytestmark = [pytest.mark.deploy, pytest.mark.timeout(900)]

README = parse_commands((ROOT / "deploy/README.md").read_text())
GUIDE = README["Install with a DNS name"]
RESTORE = README["Restore on a new machine"]
COMMIT = "git -c user.name=a -c user.email=a commit -qam a"


def test_three_commands_then_upgrade_reboot_and_uninstall(server: Server) -> None:
    server.as_root(ALLOW_SUDO)
    installed, _, invite = map(server.as_alice, GUIDE[:3])
    assert f"https://{DOMAIN}" in installed
    assert server.as_friend(invite).returncode == 0
    server.as_alice(".venv/bin/unibus room create ops && .venv/bin/unibus room add ops bob")
    assert server.as_friend("unibus send ops hello && unibus doctor").returncode == 0
    for url in (f"https://{DOMAIN}/", f"https://{DOMAIN}/metrics"):
        assert server.status(url) == "404"
    assert json.loads(server.as_friend(f"curl -s https://{DOMAIN}/healthz").stdout).keys() == {"status", "time"}
    assert "ends at the proxy" in server.as_friend("unibus health").stdout
    for port in (8470, 4250):
        assert server.as_friend(f"curl -s -m 5 http://{ADDRESS}:{port}").returncode == 7  # connection refused
    assert server.as_alice("deploy/install.sh 2>&1").startswith("SERVICE ")  # no change and no warning

    ui = ".venv/bin/unibus service install ui --domain chat.example.org"
    assert "recovery new" in server.fail_as_alice(ui)
    server.as_alice(".venv/bin/unibus recovery new --file ~/code")
    assert "--on-bus-host" in server.fail_as_alice(ui)
    server.as_alice(f"{ui} --on-bus-host")
    assert server.status("https://chat.example.org/") == "200"

    server.as_alice(f"cd /opt/origin && echo >>src/unibus/errors/__init__.py && {COMMIT}")
    assert "started unibus-membershipd" in server.as_alice(" && ".join(README["Upgrade"]))
    assert server.as_alice("git status --porcelain") == ""

    # The next version needs a package that cannot be fetched.
    pin = f"missing==1 --hash=sha256:{'0' * 64}".replace(" ", r" \\\n    ")
    edit = "sed -i '/^dependencies = /a \"missing\",' pyproject.toml"
    edit += " && echo 'import missing' >>src/unibus/errors/__init__.py"
    server.as_alice(f"cd /opt/origin && printf '{pin}\\n' >>requirements.lock && {edit} && {COMMIT}")
    assert "no service was changed" in server.fail_as_alice("git pull -q && deploy/install.sh")

    server.hosts.reboot("vps")  # and nobody logs in
    wait_until(lambda: server.status(f"https://{DOMAIN}/healthz") == "200", "the node after a reboot", 120)
    assert "hello" in server.as_friend("unibus tail ops --since start --limit 1").stdout
    assert "bus-auth enforce" in server.as_root("journalctl --boot --identifier unibus-membershipd")

    server.as_root(REPLACE_PYTHON)
    assert "started unibus-membershipd" in server.as_alice("git reset -q --hard HEAD~ && deploy/install.sh")
    assert "hello" in server.as_friend("unibus tail ops --since start --limit 1").stdout

    server.as_alice("deploy/install.sh --uninstall")
    assert server.status(f"https://{DOMAIN}/healthz") == "000"
    server.as_root("systemctl is-active caddy && ! grep -r unibus /etc/caddy")


def test_printed_root_steps_finish_the_installation(server: Server) -> None:
    output = server.as_alice(f"{GUIDE[0]} 2>&1")
    steps = output.partition("run as root:\n")[2].partition("SERVICE")[0]
    assert "loginctl enable-linger alice" in steps
    server.as_root(f"set -e\n{steps}")
    assert server.as_alice("deploy/install.sh 2>&1").startswith("SERVICE ")

    token = server.as_alice("cat local_files/bootstrap-token").strip()
    assert server.as_friend(f"echo {token} | {GUIDE[3].partition('| ')[2]}").returncode == 0


def replace_server(hosts: Hosts, origin: Path, home: Path, install: str, invite: str) -> Server:
    """Create a bus with the friend in it, and return a new server that has only a backup and any CA in `~/tls`."""
    old = Server(hosts, origin, home)
    old.as_root(ALLOW_SUDO)
    (init,) = (line for line in old.as_alice(f"({install}) 2>&1").splitlines() if "YOUR-HANDLE" in line)
    old.as_alice(init.replace("YOUR-HANDLE", "alice"))
    old.as_friend(old.as_alice(invite)).check_returncode()
    old.as_alice(".venv/bin/unibus room create ops && .venv/bin/unibus room add ops bob")
    old.as_friend("unibus send ops before").check_returncode()
    old.as_alice(".venv/bin/unibus backup ~/bus.backup && .venv/bin/unibus user invite")
    old.as_friend("unibus whoami").check_returncode()  # sees a record that the backup lacks
    old.as_alice("deploy/install.sh --uninstall && mkdir -p local_files/tls && cp -a local_files/tls ~")
    new = Server(hosts, origin, home, "new", NEW_ADDRESS)
    new.as_root(ALLOW_SUDO)
    new.as_operator(f"{old.ssh} tar -C /home/alice -c bus.backup tls | {new.ssh} tar -C /home/alice -x")
    return new


def check_friend(server: Server, *commands: str) -> None:
    """Run the guide's commands as the friend, who must then be able to send, and to read the old message."""
    script = " && ".join((*commands, "unibus send ops after", "unibus tail ops --since start --no-follow"))
    result = server.as_friend(script.replace("192.168.1.20", NEW_ADDRESS).replace("accept", "accept --yes"))
    assert (result.returncode, "before" in result.stdout) == (0, True), result


@pytest.mark.timeout(1200)
def test_restore_on_a_new_machine_with_a_domain(two_hosts: Hosts, origin: Path, tmp_path: Path) -> None:
    server = replace_server(two_hosts, origin, tmp_path, GUIDE[0], GUIDE[2])
    server.as_alice(" && ".join(RESTORE[:3]))
    check_friend(server, "unibus rollback accept")


@pytest.mark.timeout(1200)
def test_restore_on_a_new_machine_with_and_without_the_ca(two_hosts: Hosts, origin: Path, tmp_path: Path) -> None:
    restore, copy_ca, same_ca = RESTORE[:2], RESTORE[3], RESTORE[6:]
    new_ca = [command.replace(":8470 ", ":8470 --ca ca.crt ") for command in same_ca]
    install = " && ".join(RESTORE[4:6])
    invite = f"{GUIDE[2]} --public-url https://{ADDRESS}:8470"
    server = replace_server(two_hosts, origin, tmp_path, install, invite)
    server.as_alice(" && ".join([*restore, copy_ca, install]))
    assert "rollback accept" in server.as_friend(same_ca[1].replace("192.168.1.20", NEW_ADDRESS)).stderr
    check_friend(server, *same_ca)

    server.as_alice(" && ".join(["deploy/install.sh --uninstall", "rm -r local_files", *restore, install]))
    assert "is not trusted" in server.as_friend("unibus whoami").stderr
    (tmp_path / "ca.crt").write_text(server.as_alice("cat local_files/tls/ca.crt"))
    check_friend(server, *new_ca)
