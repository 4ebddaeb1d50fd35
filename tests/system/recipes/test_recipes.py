"""Runs the recipes that need root or a large program. The others are in ../gateway/test_clients.py.

The simulated host has the page's addresses and no other network, so no program can check for updates.
Its user must be able to read the checkout.
"""

import json
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from email.message import EmailMessage
from pathlib import Path
from typing import Any

import pytest

from tests.support.directories import find_files
from tests.support.paths import ROOT
from tests.support.polling import wait_until
from tests.support.recipes import read_blocks, read_settings
from tests.support.user_manager import USER, UserManager

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]  # the first run installs the programs

HERE, BIN, CLIENTS = Path(__file__).parent, Path(sys.executable).parent, ROOT / "build/clients"
TIMEOUT = 120


class Host:
    """A machine with a bus, a gateway and the room "ops"."""

    def __init__(self, manager: UserManager) -> None:
        self.manager, self.home = manager, manager.home
        self._seen = 0

    def shell(self, script: str, **variables: str) -> str:
        path = f"{BIN}:/usr/local/bin:/usr/bin:/bin"
        return self.manager.run("sh", "-ec", f"cd; {script}", check=True, PATH=path, **variables).stdout.strip()

    def root_shell(self, script: str) -> None:
        self.manager.run_as_root("sh", "-ec", f"cd {self.home}; {script}")

    def write(self, name: str, text: str) -> None:
        self.shell(f'install -D -m 700 /dev/null {name} && printf %s "$TEXT" >{name}', TEXT=text)

    def add_token(self, name: str) -> str:
        return self.shell(f"unibus gateway token add {name} --write ops")

    def receive(self) -> dict[str, Any]:
        """Wait for the next message."""
        wait_until(lambda: len(self._list("tail ops --since start --no-follow")) > self._seen, "a message", TIMEOUT)
        self._seen += 1
        return self._list("tail ops --since start --no-follow")[self._seen - 1]

    def open_alerts(self) -> list[str]:
        return [item["title"] for item in self._list("pending") if item["type"] == "alert"]

    def acknowledged_alerts(self) -> list[str]:
        return [item["title"] for item in self._list("pending") if item.get("acknowledged_by")]

    def skip_messages(self) -> None:
        self._seen = len(self._list("tail ops --since start --no-follow"))

    def _list(self, command: str) -> list[dict[str, Any]]:
        return [json.loads(line) for line in self.shell(f"unibus --json {command}").splitlines()]


@pytest.fixture(scope="module")
def host() -> Iterator[Host]:
    subprocess.run([ROOT / "tests/install-packages", HERE / "debian-packages.txt"], check=True)
    with tempfile.TemporaryDirectory(prefix="unibus-recipes-") as home, UserManager(Path(home)) as manager:
        host = Host(manager)
        # PAM would look for the user in /etc/shadow. The file is a bind mount, so it must be rewritten in place.
        host.root_shell(f"sed 's/^{USER}:x:/{USER}:*:/' /etc/passwd >passwd; cat passwd >/etc/passwd")
        host.shell(f"""
            mkdir -p .local/bin && ln -s {BIN}/unibus .local/bin
            systemd-run --user --same-dir {BIN}/unibus-membershipd
            curl -fsS --retry {TIMEOUT} --retry-delay 1 --retry-all-errors localhost:8470/healthz
            unibus init alice && unibus gateway init --room ops
            systemd-run --user --unit gateway {BIN}/unibus gateway
            curl -fsS --retry {TIMEOUT} --retry-delay 1 --retry-all-errors localhost:8471/v1/health
        """)
        yield host


def test_cron(host: Host) -> None:
    script, line = read_blocks("cron")
    host.write("bin/report", script)
    host.write("crontab", line.replace("0 3 * * *", "@reboot"))

    def run_job(job: str) -> dict[str, Any]:
        host.write("bin/backup.sh", f"#!/bin/sh\n{job}")
        host.root_shell(f"""unshare --mount sh -ec '
            mount -t tmpfs tmpfs /run && mount -t tmpfs tmpfs /var/spool/cron/crontabs
            crontab -u {USER} crontab && cron'""")
        return host.receive()

    assert run_job("seq 500000; echo no space >&2; exit 3")["text"].endswith("500000\nno space\nexit status 3")
    assert host.open_alerts() == ["backup failed"]
    run_job("true")
    assert host.open_alerts() == []


def test_systemd(host: Host) -> None:
    """The user's manager stands in for the system's. It cannot apply `User=`."""
    *units, drop_in = read_blocks("systemd")
    directory = ".config/systemd/user"
    for unit in units:
        text = unit.replace("/home/alice", str(host.home)).replace("User=alice", "")
        host.write(f"{directory}/{unit.split()[1]}", text)
    host.write(f"{directory}/db-backup.service", "[Service]\nType=oneshot\nExecStart=test -e %h/space\n")
    host.write(f"{directory}/db-backup.service.d/override.conf", drop_in)
    host.shell("systemctl --user daemon-reload; ! systemctl --user start db-backup")
    assert host.receive()["text"] == "See journalctl -u db-backup"
    assert host.open_alerts() == [f"db-backup failed on {host.shell('uname -n')}"]
    host.shell("touch space; systemctl --user start db-backup")
    host.receive()
    assert host.open_alerts() == []


# The lines of a unit's [Service] section, and what its check must record.
UNIT_RESULTS = {
    "succeeds": ("ExecStart=true", ["success"]),
    "accepted status": ("ExecStart=false\nSuccessExitStatus=1", ["success"]),
    "exit status": ("ExecStart=false", ["failure"]),
    "missing program": ("ExecStart=/missing", ["failure"]),
    "terminated": ("ExecStart=sh -c 'kill -TERM 0'", ["failure"]),
    "killed": ("ExecStart=sh -c 'kill -KILL 0'", ["failure"]),
    "crashes": ("ExecStart=sh -c 'kill -SEGV 0'\nLimitCORE=0", ["failure"]),
    "stopped": ("ExecStart=sh -c 'systemctl --user stop --no-block backup; exec sleep 600'", ["failure"]),
    "timeout": ("ExecStart=sleep 600\nTimeoutStartSec=0.2", ["failure"]),
    "timeout, status 0": ("ExecStart=sh -c 'trap \"exit 0\" TERM; sleep 600'\nTimeoutStartSec=0.5", ["failure"]),
    "watchdog": ("ExecStart=sh -c 'systemd-notify WATCHDOG=trigger; sleep 600'\nNotifyAccess=all", ["failure"]),
    "ExecStartPre": ("ExecStartPre=false\nExecStart=true", ["failure"]),
    "ExecStartPost": ("ExecStart=true\nExecStartPost=false", ["failure"]),
    "ExecStopPost": ("ExecStart=true\nExecStopPost=false", ["failure"]),
    "missing directory": ("ExecStart=true\nWorkingDirectory=/missing", ["failure"]),
    "missing user": ("ExecStart=true\nUser=missing", ["failure"]),
    "missing environment": ("ExecStart=true\nEnvironmentFile=/missing", ["failure"]),
    "dependency": ("ExecStart=true\n[Unit]\nRequires=broken.service\nAfter=broken.service", ["failure"]),
    "start limit": (
        "ExecStart=false\nRestart=on-failure\n[Unit]\nStartLimitBurst=2\nStartLimitIntervalSec=1h",
        ["failure"],
    ),
    "ExecCondition": ("ExecCondition=false\nExecStart=true", []),
    "condition": ("ExecStart=true\n[Unit]\nConditionPathExists=/missing", []),
    "assertion": ("ExecStart=true\n[Unit]\nAssertPathExists=/missing", []),
}


def test_systemd_with_a_ping_url(host: Host) -> None:
    def is_idle() -> bool:
        busy = host.shell("systemctl --user list-units --no-legend --state=activating,deactivating 'backup*'")
        return not busy and not host.shell("systemctl --user list-jobs --no-legend")

    unit, drop_in = read_blocks("systemd with a ping URL")
    created = json.loads(host.shell("unibus --json gateway token add timer --write ops --expect 1d --grace 2h"))
    directory = ".config/systemd/user"
    host.write(f"{directory}/backup-ping@.service", unit.replace("pk_…", created["ping_url"].rpartition("/")[2]))
    host.write(f"{directory}/backup.service.d/override.conf", drop_in)
    host.write(f"{directory}/broken.service", "[Service]\nType=oneshot\nExecStart=false\n")
    recorded = {}
    seen = 0
    for name, (lines, _) in UNIT_RESULTS.items():
        host.write(f"{directory}/backup.service", f"[Service]\n{lines}\n")
        host.shell("systemctl --user daemon-reload; systemctl --user reset-failed")
        host.shell("systemctl --user start --no-block backup")
        wait_until(is_idle, f"the end of the case {name!r}")
        (path,) = find_files(host.home, "*.gateway-checks/[!.]*.json")
        history = json.loads(path.read_text())["check"]["results"]
        recorded[name] = sorted({result["outcome"] for result in history[seen:]})
        seen = len(history)
    assert recorded == {name: outcomes for name, (_, outcomes) in UNIT_RESULTS.items()}
    assert host.open_alerts() == ["timer failed"]
    host.shell(f"curl -fsS {created['ping_url']}")
    host.skip_messages()


def test_ssh_logins(host: Host) -> None:
    script, line = read_blocks("SSH logins")
    host.write("report-login", script.replace("tk_…", host.add_token("ssh")))
    host.write("pam", Path("/etc/pam.d/sshd").read_text() + line)
    host.shell("ssh-keygen -q -t ed25519 -N '' -f key && install -D key.pub .ssh/authorized_keys")
    host.root_shell("""
        mount --bind pam /etc/pam.d/sshd
        mount -t tmpfs tmpfs /usr/local/sbin && install -m 700 report-login /usr/local/sbin
        ssh-keygen -q -t ed25519 -N '' -f host-key
        unshare --mount sh -ec 'mount -t tmpfs tmpfs /run && mkdir /run/sshd
            /usr/sbin/sshd -f /dev/null -h "$PWD/host-key" -o UsePAM=yes'
    """)
    login = "ssh -i key -o StrictHostKeyChecking=no -o ConnectionAttempts=30 127.0.0.1 echo welcome"
    host.shell("systemctl --user kill --signal STOP gateway")
    try:
        assert host.shell(f"timeout 50 {login}") == "welcome"  # less than curl's timeout
    finally:
        host.shell("systemctl --user kill --signal CONT gateway")
    message = host.receive()
    assert message["text"] == f"{USER} from 127.0.0.1"
    assert message["headers"]["title"] == f"Login on {host.shell('uname -n')}"
    host.root_shell("rm /usr/local/sbin/report-login")
    assert host.shell(login) == "welcome"


@pytest.mark.parametrize(("title", "command"), [("JavaScript", "node send.mjs"), ("Go", "go run send.go")])
def test_program(host: Host, title: str, command: str) -> None:
    host.write(command.rpartition(" ")[2], *read_blocks(title))
    assert "token" in host.shell(f"! {command} 2>&1", TOKEN="tk_" + "0" * 32)
    host.shell(command, TOKEN=host.add_token(title.lower()))
    message = host.receive()
    assert (message["headers"], message["text"]) == ({"title": "Backup failed"}, "no space")


def test_home_assistant(host: Host) -> None:
    subprocess.run([HERE / "install", "homeassistant"], check=True)
    host.write("home/automation.yaml", *read_blocks("Home Assistant"))
    token = host.add_token("home")
    for state, expected in (("on", ["Water leak"]), ("off", [])):
        program = f"{CLIENTS}/homeassistant/bin/python {HERE}/home_assistant.py"
        host.shell(f"mkdir home/{state} && {program} $HOME/home/{state} {state}", TOKEN=token)
        host.receive()
        assert host.open_alerts() == expected


def test_uptime_kuma(host: Host) -> None:
    subprocess.run([HERE / "install", "uptime-kuma"], check=True)
    modules = CLIENTS / "uptime-kuma/node_modules"
    settings = json.dumps(read_settings("Uptime Kuma")).replace("tk_\\u2026", host.add_token("kuma"))
    host.write("kuma/db-config.json", '{"type": "sqlite"}')
    host.shell(f"""
        systemd-run --user --unit kuma -E DATA_DIR=$HOME/kuma/ "$(command -v node)" {modules}/.bin/uptime-kuma run
        curl -sS --retry {TIMEOUT} --retry-delay 1 --retry-all-errors localhost:3001
    """)
    tokens = {f"{kind.upper()}_TOKEN": host.add_token(f"kuma-{kind}") for kind in ("ntfy", "gotify")}
    host.shell(f"node {HERE}/uptime-kuma.cjs", NODE_PATH=str(modules), SETTINGS=settings, **tokens)
    down = {message["source"]: message for message in (host.receive() for _ in range(3))}
    assert down["kuma"]["headers"]["priority"] == "5"
    assert sorted(host.open_alerts()) == ["shop Down [Uptime-Kuma]", "shop is down"]
    host.shell(f"unibus send ops --reply-to {down['kuma']['id']} ack")
    while host.receive().get("source") != "kuma":  # until it repeats the alert
        pass
    assert host.acknowledged_alerts() == ["shop is down"]
    host.shell(f"systemd-run --user {BIN}/python -m http.server 8000 --directory {HERE}")
    wait_until(lambda: host.open_alerts() == [], "the recoveries", TIMEOUT)
    host.shell("systemctl --user stop kuma")
    host.skip_messages()


def test_netdata(host: Host) -> None:
    """Runs the script that Netdata starts for each change of an alarm, for two disks."""
    subprocess.run([HERE / "install", "netdata"], check=True)
    (settings,) = read_blocks("Netdata")
    host.write("netdata/health_alarm_notify.conf", settings.replace("tk_…", host.add_token("netdata")))
    root = CLIENTS / "netdata/usr/lib/netdata"

    def change(disk: str, old: str, new: str, value: int) -> list[str]:
        alarm = f"sysadmin db 1 1 1 $(date +%s) disk_space_usage disk_space.{disk} / {new} {old} {value} 0"
        host.shell(
            f"bash {root}/plugins.d/alarm-notify.sh {alarm} 1@disks.conf 60 60 % 'disk used' {value}% 0% x x 0 0",
            NETDATA_USER_CONFIG_DIR=f"{host.home}/netdata",
            NETDATA_STOCK_CONFIG_DIR=f"{root}/conf.d",
            NETDATA_CACHE_DIR=f"{host.home}/netdata",
        )
        host.receive()
        return sorted(title.partition(", on db")[0].replace(" disk_space_usage =", "") for title in host.open_alerts())

    assert change("_var", "CLEAR", "WARNING", 81) == ["WARNING, 81%"]
    assert change("_home", "CLEAR", "CRITICAL", 99) == ["CRITICAL, 99%", "WARNING, 81%"]
    assert change("_var", "WARNING", "CRITICAL", 96) == ["CRITICAL, 96%", "CRITICAL, 99%"]
    assert change("_var", "CRITICAL", "CLEAR", 50) == ["CRITICAL, 99%"]
    assert change("_home", "CRITICAL", "CLEAR", 50) == []


def test_e_mail(host: Host) -> None:
    subprocess.run([HERE / "install", "mailrise"], check=True)
    (settings,) = read_blocks("E-mail")
    host.write("mailrise.conf", settings.replace("tk_…", host.add_token("mail")))
    host.shell(f"systemd-run --user --same-dir --unit mailrise {CLIENTS}/mailrise/bin/mailrise mailrise.conf")
    mail = EmailMessage()
    mail["From"] = "ups@example.org"
    mail["Subject"] = "Netzausfall im Büro"
    mail.set_content("Battery < 20% & falling")
    host.write("plain.eml", mail.as_string())
    mail.add_attachment(b"log", maintype="application", subtype="pdf", filename="ups.pdf")
    host.write("log.eml", mail.as_string())
    send = "curl -sS --crlf smtp://localhost:8025 --mail-from ups@example.org"
    retry = f"--retry {TIMEOUT} --retry-delay 1 --retry-connrefused"

    host.shell(f"{send} {retry} -u device:PASSWORD --mail-rcpt ops@mailrise.xyz -T log.eml")
    assert host.receive()["attachment"]["name"] == "ups.pdf"
    assert host.open_alerts() == []
    host.shell(f"! {send} --mail-rcpt urgent@mailrise.xyz -T plain.eml")
    host.shell(f"{send} -u device:PASSWORD --mail-rcpt urgent@mailrise.xyz -T plain.eml")
    message = host.receive()
    assert message["text"] == "Battery < 20% & falling"
    assert host.open_alerts() == ["Netzausfall im Büro (ups@example.org)"]
    host.shell(f"systemctl --user stop mailrise; unibus send ops --reply-to {message['id']} ack")
    host.receive()
    assert host.open_alerts() == []
