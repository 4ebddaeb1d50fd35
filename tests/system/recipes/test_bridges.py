"""Runs the recipes that connect the systemd journal, log files, Mosquitto and SQLite to a room."""

import json
import os
import re
import secrets
import shlex
import shutil
import signal
import sqlite3
import subprocess
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pytest

from tests.stories.helpers import create_admin, create_room, invite
from tests.support.bus import run_bus_sync
from tests.support.cli import COMMAND_TIMEOUT, UNIBUS, CliUser
from tests.support.cli_devices import history
from tests.support.paths import ROOT
from tests.support.pki import LocalCA
from tests.support.polling import wait_until
from tests.support.recipes import read_blocks
from unibus.deploy.ports import free_ports


@pytest.fixture(scope="module")
def admin(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CliUser]:
    with run_bus_sync(tmp_path_factory.mktemp("node")) as bus:
        yield create_admin(bus, tmp_path_factory.mktemp("homes"))


@pytest.fixture
def alice(admin: CliUser) -> CliUser:
    """A new user, who has no rooms yet."""
    return invite(admin, f"alice-{secrets.token_hex(4)}")


@contextmanager
def run_script(user: CliUser, script: str, *prefix: str) -> Iterator[None]:
    environment = user.environment | {"PATH": f"{UNIBUS.parent}:/usr/bin:/usr/sbin:/bin"}
    with subprocess.Popen([*prefix, "sh", "-ec", script], cwd=user.home, env=environment, process_group=0) as shell:
        try:
            yield
        finally:
            os.killpg(shell.pid, signal.SIGKILL)


def install_like_pipx(user: CliUser) -> None:
    (user.home / ".local/bin").mkdir(parents=True)
    (user.home / ".local/bin/unibus").symlink_to(UNIBUS)


def run_cron_line(user: CliUser, line: str) -> str:
    """Run a crontab's line with cron's PATH, and return what the line would log."""
    command = line.strip().removeprefix("* * * * * ").rpartition(" | logger")[0]
    shell = ["/bin/sh", "-c", command]
    return subprocess.run(
        shell, cwd=user.home, env=user.environment, stdout=subprocess.PIPE, text=True, check=False
    ).stdout


@contextmanager
def run_journal(user: CliUser) -> Iterator[Callable[[str], None]]:
    """Give the user's `journalctl` a journal of its own, and yield a function that logs an error there."""
    script = """
        for directory in /run /var/log; do mount -t tmpfs tmpfs $directory; done
        mkdir -p /run/systemd/journald.conf.d
        printf '[Journal]\\nReadKMsg=no\\nLineMax=4M\\n' >/run/systemd/journald.conf.d/test.conf
        echo 0123456789abcdef0123456789abcdef >machine-id
        mount --bind machine-id /etc/machine-id
        echo $$ >journald.pid
        exec /lib/systemd/systemd-journald
    """
    with run_script(user, script, "unshare", "--mount"):
        pid_file = user.home / "journald.pid"
        pid = wait_until(lambda: pid_file.exists() and pid_file.read_text().strip())
        wait_until(Path(f"/proc/{pid}/root/run/systemd/journal/stdout").exists)
        enter = ["/usr/bin/nsenter", f"--target={pid}", "--mount", f"--wd={user.home}"]
        user.write(".local/bin/journalctl", f'#!/bin/sh\nexec {shlex.join(enter)} /usr/bin/journalctl "$@"', 0o700)

        def log(text: str) -> None:
            subprocess.run([*enter, "systemd-cat", "--priority=err"], input=text, text=True, check=True)
            wait_until(lambda: text in subprocess.check_output([*enter, "journalctl", "--output=cat"], text=True))

        yield log


@pytest.mark.root
def test_journal(tmp_path: Path) -> None:
    authority = LocalCA(tmp_path / "pki")
    chain, key = authority.server()
    with run_bus_sync(tmp_path, f"--tls-cert={chain}", f"--tls-key={key}") as bus:
        alice = CliUser(tmp_path / "alice", bus.url.replace("http:", "https:"))
        alice.environment["UNIBUS_CA"] = str(authority.ca)
        alice.run_ok("init", "alice", "--token-file", str(bus.data_dir / "bootstrap-token"))
        create_room(alice, "logs")
        install_like_pipx(alice)
        script, line = read_blocks("The systemd journal")
        alice.write("send-journal.sh", script)
        with run_journal(alice) as log:
            alice.environment["UNIBUS_CA"] = str(LocalCA(tmp_path / "other").ca)
            for text in ("one", "two"):
                log(f"entry {text}")
                assert "certificate-rejected" in run_cron_line(alice, line)
            alice.environment["UNIBUS_CA"] = str(authority.ca)

            log("entry three")
            (alice.home / "logs.spool").chmod(0o644)  # a run that saves nothing must not advance
            assert "chmod 600" in run_cron_line(alice, line)
            (alice.home / "logs.spool").chmod(0o600)

            log("entry " + "x" * 1_100_000)
            log("entry four")
            assert "skipped line" in run_cron_line(alice, line)
            assert run_cron_line(alice, line) == ""
        entries = [text.partition(": entry ")[2] for text in history(alice, "logs") if ": entry " in text]
        assert entries == ["one", "two", "three", "four"]


def test_unit_saves_the_rest_of_its_pipe_when_stopped(alice: CliUser) -> None:
    create_room(alice, "ops")
    install_like_pipx(alice)
    unit, _ = read_blocks("Start a pipe at boot")
    [command] = re.findall(r"ExecStart=(.*)", unit)
    log = alice.write("deploy.log", "")
    command = command.replace("%h", str(alice.home)).replace("/var/log/deploy.log", str(log))
    spool = alice.home / "ops.spool"
    with subprocess.Popen(
        shlex.split(command), env=alice.environment, process_group=0, stdout=subprocess.PIPE
    ) as shell:
        try:
            wait_until(spool.exists)
            with closing(sqlite3.connect(spool, timeout=COMMAND_TIMEOUT)) as db:
                db.execute("BEGIN IMMEDIATE")  # nothing is saved before the signal
                [tail, _] = Path(f"/proc/{shell.pid}/task/{shell.pid}/children").read_text().split()
                log.write_text("one\ntwo\n")
                wait_until(lambda: "wchar: 8\n" in Path(f"/proc/{tail}/io").read_text())
                os.killpg(shell.pid, signal.SIGTERM)
            shell.communicate(timeout=COMMAND_TIMEOUT)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)
    assert history(alice, "ops") == ["one", "two"]


def test_tutorials_cron_line_after_pipx(alice: CliUser) -> None:
    create_room(alice, "fleet")
    install_like_pipx(alice)
    shutil.copy(ROOT / "examples/fleet/report.py", alice.home)
    [line] = re.findall(r"\* \* \* \* \* .*", (ROOT / "docs/start/services.md").read_text())
    assert run_cron_line(alice, line) == ""
    [report] = history(alice, "fleet")
    assert "free_gb" in json.loads(report)


def test_mosquitto_in_both_directions(alice: CliUser) -> None:
    [port] = free_ports(1)
    for room in ("sensors", "commands"):
        create_room(alice, room)
    for tool in ("mosquitto_sub", "mosquitto_pub"):
        alice.write(f".config/{tool}", f"-p {port}\n")
    inbound, outbound = read_blocks("MQTT")
    log = alice.home / "mosquitto.log"
    received = alice.home / "received"

    def wait_for_log(text: str) -> None:
        wait_until(lambda: log.exists() and text in log.read_text())

    with run_script(alice, f"mosquitto -v -p {port} 2>{log}"):
        wait_for_log("running")
        with run_script(alice, inbound):
            wait_for_log("Sending SUBACK to unibus")
        # The broker keeps a message for the bridge while the bridge is stopped.
        publish = ["/usr/bin/mosquitto_pub", "-q", "1", "-t", "sensors/attic", "-m", "21.5\ndry"]
        subprocess.run(publish, env=alice.environment, check=True, timeout=COMMAND_TIMEOUT)
        with run_script(alice, inbound):
            [reading] = map(json.loads, wait_until(lambda: history(alice, "sensors")))
        assert (reading["topic"], reading["payload"]) == ("sensors/attic", "21.5\ndry")
        assert reading["tst"]

        with run_script(alice, f"mosquitto_sub -i heater -t commands >{received}"), run_script(alice, outbound):
            wait_for_log("Sending SUBACK to heater")
            alice.run_ok("send", "commands", "heat on")
            wait_until(lambda: received.read_text() == "heat on\n")
