"""A whole server under systemd, behind real TLS: a new one, and one that was separate services of 0.2.0."""

import json
import re
import shlex
from typing import Any

import pytest

from tests.support.paths import ROOT
from tests.support.polling import wait_until
from tests.system.deploy.runbook import parse_commands
from tests.system.deploy.server import DOMAIN, Server
from tests.system.deploy.test_services import (
    BACKUPS,
    BREAK_GATEWAY,
    CHAT,
    GUIDE,
    RELEASES,
    VERSION,
    browse,
    build_wheel,
    install_package,
    run_unibus,
    running_releases,
    send_alert,
    status,
    wait_for_browsers,
)

pytestmark = [pytest.mark.deploy, pytest.mark.timeout(3600)]

SERVER_GUIDE = parse_commands((ROOT / "docs/how-to/server.md").read_text())
TIMEOUT = 240  # seconds


def wait_healthy(server: Server) -> None:
    def is_healthy() -> bool:
        return "gateway" in server.as_friend(f"curl -fsS -m 10 {CHAT}/healthz").stdout

    wait_until(is_healthy, "all parts", TIMEOUT)


def publish(server: Server, token: str, room: str, text: str) -> None:
    """Send to the bare address, and check that the owner gets it."""
    wait_healthy(server)
    server.as_friend(f"curl -fsS -H 'Authorization: Bearer {token}' -d {text} {CHAT}/{room}").check_returncode()
    assert text in server.as_alice(f"unibus tail {room} --since start --no-follow 2>&1")


def wait_for_backup(server: Server) -> None:
    wait_until(lambda: server.as_alice("find backups -path '*/bus-*/services-*' || true") != "", "a backup", TIMEOUT)


def test_one_command_then_reboot_upgrade_rollback_and_uninstall(server: Server) -> None:
    def set_up(step: str, **body: str) -> Any:
        options = f"-m 100 -H 'X-Setup: {secret}' -d {shlex.quote(json.dumps(body))}"
        return json.loads(browse(server, "first", f"first-run/{step}", options))

    install_package(server)
    install = SERVER_GUIDE["As a service"][0].replace("home.example.org", "chat.example.org")
    (secret,) = re.findall(rf"{CHAT}/#setup=(\S+)", server.as_alice(install))
    code = set_up("start", handle="alice")["code"]
    token = set_up("finish", code=code, retyped=code)["token"]
    assert "push_key" in browse(server, "first", "session", "-m 60")  # this ends the first run
    publish(server, token, "alerts", "installed")
    wait_for_backup(server)
    wait_until(lambda: '"shares_disk":true' in browse(server, "first", "backups"), "the Server page", TIMEOUT)
    assert server.as_alice("unibus service install server 2>&1").startswith("SERVICE ")  # no change, and no link
    assert "the gateway already runs inside" in server.fail_as_alice("unibus service install gateway")
    (first,) = running_releases(server)
    assert (status(server)["server"]["address"], status(server)["server"]["release"]) == (CHAT, first)

    server.as_alice("systemctl --user stop unibus-server")
    assert server.status(f"{CHAT}/alerts/json?token={token}") == "502"
    log = server.as_root("journalctl")
    assert ("ready at" in log, secret in log, token in log) == (True, False, False)
    server.hosts.reboot("vps")  # and nobody logs in
    publish(server, token, "alerts", "rebooted")

    server.as_alice(f"{run_unibus()} service upgrade {build_wheel(server, 'second', VERSION.format(98))}")
    assert first not in running_releases(server)
    server.as_alice("unibus service rollback")
    assert running_releases(server) == {first}
    output = server.fail_as_alice(f"unibus service upgrade {build_wheel(server, 'broken', BREAK_GATEWAY)}")
    assert f"went back to {first}" in output
    assert "the gateway is down" in output
    publish(server, token, "alerts", "went-back")

    server.as_alice(f"unibus service uninstall && ls {RELEASES}/local_files/unibus.sqlite3")
    assert running_releases(server) == set()
    server.as_root("systemctl is-active caddy && ! grep -r unibus /etc/caddy && ! systemctl cat caddy | grep unibus")


def test_separate_services_move_to_one_address_and_are_restored(server: Server) -> None:
    def check(word: str) -> None:
        """Use the new address, and each old one."""
        publish(server, token, "ops", f"{word}-new")
        send_alert(server, token, f"{word}-old")
        wait_for_browsers(server)
        server.as_friend(f"unibus send ops {word}-member").check_returncode()
        assert server.status(f"https://{DOMAIN}/healthz") == "200"

    install_package(server)
    token = [server.as_alice(command) for command in GUIDE["Install the services"][:4]][2].strip()
    for command in (
        "service install backup --encrypt-to recipients.txt",
        "recovery new --file code",
        "service install ui --domain chat.example.org --on-bus-host --host-users 5",
    ):
        server.as_alice(f"unibus {command}")
    code = json.loads(server.as_alice("unibus --json ui pair pixel"))["code"]
    wait_until(lambda: browse(server, "pixel", "pair", f"-X POST -H 'X-Pairing-Code: {code}'") == "{}", "pixel")
    link = server.as_alice(f"unibus user invite --handle gran --room ops --via {CHAT} --yes")
    browse(server, "gran", "join", f"-m 60 -X POST -H 'X-Invite: {link.strip().partition('=')[2]}'")
    server.as_friend(server.as_alice("unibus user invite --handle bob")).check_returncode()
    server.as_alice("unibus room add ops bob")

    (move,) = GUIDE["Move to one address"]
    assert "would stop working at" in server.fail_as_alice(f"{move} --domain home.example.org")
    assert "went back to the separate" in server.fail_as_alice(
        f"echo UNIBUS_LISTEN=nowhere >.config/unibus/server.env && {move}"
    )
    assert set(status(server)) == {"node", "gateway", "ui", "backup"}
    assert "#setup" not in server.as_alice(f"rm .config/unibus/server.env && {move}")
    assert list(status(server)) == ["server"]
    check("moved")

    wait_for_backup(server)
    server.as_alice("unibus service nightly && age -d -i backup.key $(ls backups/bus-*/services-* | tail -1) | tar -t")
    server.as_alice(f"unibus service uninstall && rm -r .config/unibus {RELEASES} && mv backups unibus-backups")
    server.as_root("! grep -r unibus /etc/caddy")
    server.as_alice(f"{BACKUPS['Restore a whole server'][0]} --yes <code")
    check("restored")
