"""Tests the user service's installation, recovery and sandbox under a real `systemd --user`."""

import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support import held_socket
from tests.support.paths import ROOT
from tests.support.polling import wait_until
from tests.support.user_manager import HOST_ADDRESS, PYTHON, UID, UserManager
from tests.system.deploy.image import get_wheels
from tests.system.deploy.runbook import parse_commands
from unibus.deploy import release

pytestmark = [pytest.mark.deploy, pytest.mark.timeout(900)]  # the first test also builds two environments

UNIT = "unibus-membershipd.service"
UNCHANGED = "SERVICE "  # the table of services follows any changes
PARTS = ("src", "deploy", "examples", "Makefile", "requirements.lock", "pyproject.toml", "README.md", "LICENSE")


def run(*command: str | Path) -> None:
    """Run a command outside the test session."""
    subprocess.run(command, check=True)


def copy_checkout(destination: Path) -> None:
    """Copy the files that an installation needs."""
    destination.mkdir()
    for part in PARTS:
        if (ROOT / part).is_dir():
            shutil.copytree(
                ROOT / part, destination / part, ignore=shutil.ignore_patterns("__pycache__", "out", "secrets")
            )
        else:
            shutil.copy2(ROOT / part, destination / part)


@pytest.fixture(scope="module")
def workspace() -> Iterator[Path]:
    """A world-readable directory with a built checkout, and the wheels needed to rebuild it offline."""
    with tempfile.TemporaryDirectory(prefix="unibus-deploy-") as name:
        workspace = Path(name)
        workspace.chmod(0o755)
        checkout = workspace / "a checkout"
        copy_checkout(checkout)
        run("make", "--silent", "install", f"PYTHON={PYTHON}", "-C", checkout)
        shutil.copytree(get_wheels(), workspace / "wheels")
        run("chown", "-R", f"{UID}:{UID}", workspace)
        yield workspace


class ServiceHost:
    """A user's systemd session and checkout."""

    def __init__(self, manager: UserManager, checkout: Path) -> None:
        self.manager = manager
        self.checkout = checkout
        self.data = checkout / "local_files"

    @property
    def offline(self) -> dict[str, str]:
        return {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(self.checkout.parent / "wheels"), "PYTHON": str(PYTHON)}

    def install(self, *flags: str, status: int = 0) -> str:
        """Run install.sh, and return all its output."""
        command = ("sh", "-c", '"$@" 2>&1', "-", str(self.checkout / "deploy/install.sh"), *flags)
        result = self.manager.run(*command, check=False, **self.offline)
        assert result.returncode == status, result.stdout
        return result.stdout

    def unibus(self, *arguments: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Run the client, with an identity in the user's home."""
        client = self.checkout / ".venv/bin/unibus"
        token = ["--token-file", str(self.data / "bootstrap-token")] if arguments[0] == "init" else []
        identity = ["--identity", str(self.manager.home / "ada.nk")]
        return self.manager.run(client, *identity, *arguments, *token, check=check)

    def write_settings(self, *lines: str) -> None:
        """Replace membershipd.env."""
        script = 'mkdir -p ~/.config/unibus && printf %s "$0" >~/.config/unibus/membershipd.env'
        self.manager.run("sh", "-c", script, "\n".join(lines))

    def shell(self, script: str) -> str:
        """Run commands in the checkout, with `unibus` on the path."""
        path = f"{self.checkout}/.venv/bin:/usr/bin:/bin"
        return self.manager.run(
            "bash", "-euc", f'cd "$0"\n{script}', self.checkout, check=True, PATH=path, **self.offline
        ).stdout

    def healthy(self) -> bool:
        return self.unibus("health", check=False).returncode == 0

    def systemctl(self, *arguments: str) -> str:
        return self.manager.run("systemctl", "--user", *arguments).stdout

    def show(self, name: str) -> str:
        return self.manager.show(UNIT, name)

    def write_drop_in(self, *lines: str) -> None:
        """Write a drop-in, as `systemctl --user edit` would."""
        directory = self.manager.services / f"{UNIT}.d"
        directory.mkdir(exist_ok=True)
        (directory / "50-test.conf").write_text("\n".join(("[Service]", *lines, "")))
        self.systemctl("daemon-reload")

    @property
    def daemon_pid(self) -> int:
        """The daemon's PID, or 0 if it is not running."""
        return int(self.show("MainPID"))

    @property
    def broker_pid(self) -> int | None:
        """nats-server's PID, or None if it is not running."""
        return self.manager.find_pid(UNIT, "nats-server")

    def send_signal(self, signum: signal.Signals, pid: int | None) -> None:
        """Send a signal to a process of the host."""
        self.manager.run_as_root("kill", f"-{signum.value}", str(pid))


@pytest.fixture
def host(workspace: Path) -> Iterator[ServiceHost]:
    """A fresh session of a user who has a checkout, built and never installed. Built releases are reused."""
    checkout, home, cache = workspace / "a checkout", workspace / "home", workspace / "releases"
    releases = home / ".local/share/unibus/releases"
    if cache.exists():
        releases.parent.mkdir(parents=True)
        run("chown", "-R", f"{UID}:{UID}", home)
        cache.rename(releases)
    with UserManager(home) as manager:
        yield ServiceHost(manager, checkout)
    if releases.exists():
        releases.rename(cache)
    shutil.rmtree(home)
    shutil.rmtree(checkout / "local_files", ignore_errors=True)


def snapshot(*directories: Path) -> dict[Path, tuple[int, int]]:
    """Return the inode and modification time of everything under `directories`."""
    paths = [path for directory in directories for path in (directory, *directory.rglob("*"))]
    return {path: (path.lstat().st_ino, path.lstat().st_mtime_ns) for path in paths}


def test_install_is_idempotent(host: ServiceHost) -> None:
    output = host.install()
    assert f"started {UNIT}" in output
    assert host.show("StatusText") == "http 0.0.0.0:8470, nats 0.0.0.0:4250, bus-auth enforce"
    assert host.show("PrivateUsers") == "yes"
    assert " init YOUR-HANDLE" in output
    assert "sudo loginctl enable-linger" in output
    assert "warning" not in output
    assert not (host.checkout / ".venv/bin/pytest").exists()
    assert (host.show("ActiveState"), host.show("UnitFileState")) == ("active", "enabled")
    assert host.data.stat().st_mode & 0o777 == 0o700

    health = host.manager.run_as_root(
        *("ip", "netns", "exec", "neighbour", "curl", "-fsS", f"http://{HOST_ADDRESS}:8470/healthz")
    )
    assert json.loads(health.stdout)["bus_auth"] == "enforce"
    host.unibus("init", "ada")

    before = snapshot(host.manager.services, host.checkout / "deploy", host.checkout / "src", host.checkout / ".venv")
    invocation = host.show("InvocationID")
    rerun_output = host.install()
    assert rerun_output.startswith(UNCHANGED)
    assert " init " not in rerun_output
    assert host.show("InvocationID") == invocation
    after = snapshot(host.manager.services, host.checkout / "deploy", host.checkout / "src", host.checkout / ".venv")
    assert {path for path in after if after[path] != before.get(path)} == set()


def test_manual_install_steps(host: ServiceHost) -> None:
    section = (ROOT / "deploy/README.md").read_text().partition("### Manual installation\n")[2]
    steps, rebuild = (block.partition("```")[0] for block in section.split("```sh\n")[1:3])
    output = host.shell(steps)
    assert "status" in output
    assert (host.show("ActiveState"), host.show("UnitFileState")) == ("active", "enabled")
    assert host.data.stat().st_mode & 0o777 == 0o700
    host.unibus("init", "ada")
    invocation = host.show("InvocationID")
    host.shell(rebuild)
    assert host.show("InvocationID") != invocation
    assert re.search(r"(?m)^node +running ", host.unibus("service", "status").stdout)
    assert f"started {UNIT}" in host.shell(".venv/bin/unibus service upgrade")
    assert f"started {UNIT}" in host.install()
    assert host.show("PrivateUsers") == "yes"
    assert "ada" in host.unibus("user", "list").stdout


def test_external_nats_steps(host: ServiceHost) -> None:
    host.install()
    host.unibus("init", "ada")
    section = (ROOT / "deploy/README.md").read_text().partition("### Use an external nats-server\n")[2]
    first, second, *_ = (block.partition("```")[0] for block in section.split("```sh\n")[1:])
    host.manager.run("sh", "-euc", f'cd "$0"\n{first}', host.checkout)
    conf = host.manager.home / "server.conf"
    settings = (
        f'listen: "127.0.0.1:4222"\njetstream {{ store_dir: "{host.manager.home}/nats", sync_interval: always }}\n'
    )
    conf.write_text(f'{settings}include "unibus.conf"\n')
    shutil.move(host.checkout / "unibus.conf", host.manager.home)
    host.manager.run("systemd-run", "--user", "--unit=nats", host.checkout / ".venv/bin/nats-server", "-c", conf)
    output = host.manager.run("sh", "-euc", f'cd "$0"\n{second}', host.checkout).stdout
    assert "external" in output
    wait_until(host.healthy, "a healthy node")
    assert host.broker_pid is None
    assert "ada" in host.unibus("user", "list").stdout
    host.unibus("room", "create", "ops")
    host.unibus("send", "ops", "over the other server")
    assert "over the other server" in host.unibus("tail", "ops", "--since", "start", "--limit", "1").stdout


def test_install_without_sandbox(host: ServiceHost) -> None:
    host.manager.run_as_root("rmdir", "/run/systemd/unit-root")
    output = host.install()
    assert "user namespaces are unavailable" in output
    assert "started" not in host.install()
    host.manager.run_as_root("mkdir", "/run/systemd/unit-root")
    assert "no sandbox" not in host.install()
    assert host.show("PrivateUsers") == "yes"
    output = host.install("--no-sandbox")
    assert f"started {UNIT}" in output
    assert host.show("PrivateUsers") == "no"


def test_killed_processes_are_restarted(host: ServiceHost) -> None:
    host.install()
    host.unibus("init", "ada")
    daemon_pid, broker_pid = host.daemon_pid, host.broker_pid

    host.send_signal(signal.SIGKILL, broker_pid)
    wait_until(lambda: host.broker_pid not in {None, broker_pid}, "a new child")
    wait_until(host.healthy, "a healthy node")
    assert (host.daemon_pid, host.show("NRestarts")) == (daemon_pid, "0")

    broker_pid = host.broker_pid
    host.send_signal(signal.SIGKILL, daemon_pid)
    wait_until(lambda: host.show("NRestarts") == "1", "a restart")
    wait_until(host.healthy, "a healthy node")
    assert host.daemon_pid != daemon_pid
    assert host.broker_pid not in {None, broker_pid}
    assert "ada" in host.unibus("user", "list").stdout


def test_hung_processes_are_restarted(host: ServiceHost) -> None:
    host.install()
    host.write_drop_in("WatchdogSec=2")
    host.systemctl("restart", UNIT)
    daemon_pid, broker_pid = host.daemon_pid, host.broker_pid

    host.send_signal(signal.SIGSTOP, broker_pid)
    wait_until(lambda: host.broker_pid not in {None, broker_pid}, "a new child")
    wait_until(host.healthy, "a healthy node")
    assert (host.daemon_pid, host.show("NRestarts")) == (daemon_pid, "0")

    host.send_signal(signal.SIGSTOP, daemon_pid)
    wait_until(lambda: host.show("NRestarts") == "1", "the watchdog")
    wait_until(host.healthy, "a healthy node")
    assert host.daemon_pid not in {0, daemon_pid}


def test_reload_stop_and_uninstall_keep_data(host: ServiceHost) -> None:
    host.install()
    host.unibus("init", "ada")
    invocation = host.show("InvocationID")
    host.systemctl("reload", UNIT)
    wait_until(lambda: host.show("SubState") == "running", "the reload")
    assert host.show("InvocationID") == invocation

    host.systemctl("stop", UNIT)
    assert (host.show("ActiveState"), host.show("Result")) == ("inactive", "success")
    host.systemctl("start", UNIT)
    output = host.install("--uninstall")
    assert f"kept {host.data}" in output
    assert host.show("LoadState") == "not-found"
    assert [path for path in host.manager.services.rglob("*") if path.is_file() or path.is_symlink()] == []
    assert (host.data / "unibus.sqlite3").exists()
    host.install("--uninstall")

    host.install()
    assert "ada" in host.unibus("user", "list").stdout


def test_disable_then_enable(host: ServiceHost) -> None:
    autostart = host.manager.services / "default.target.wants" / UNIT
    host.install()
    host.systemctl("disable", "--now", UNIT)
    assert (host.show("ActiveState"), autostart.exists()) == ("inactive", False)
    host.systemctl("enable", "--now", UNIT)
    assert (host.show("ActiveState"), host.show("UnitFileState"), autostart.exists()) == ("active", "enabled", True)
    assert host.install().startswith(UNCHANGED)

    host.systemctl("disable", UNIT)
    assert host.install().startswith(f"enabled {UNIT}\n")
    host.systemctl("disable", UNIT)
    host.install("--uninstall")
    assert (host.show("LoadState"), host.show("ActiveState")) == ("not-found", "inactive")


def test_stopped_service_stays_stopped_and_a_bot_gets_its_arguments(host: ServiceHost) -> None:
    host.install()
    words = ['100% "$HOME" ${HOME}', "a\\n\nb", ";", "é"]
    bot = shlex.join(["sh", "-c", 'printf "%s|" "$@" >~/words; exec sleep infinity', "-", *words])
    host.shell(f"unibus init ada && unibus --profile default service install bot words -- {bot}")
    assert (host.manager.home / "words").read_text() == "".join(f"{word}|" for word in words)
    host.systemctl("stop", "unibus-words")
    edited = host.checkout / "src/unibus/edited.py"
    try:
        edited.write_text('"""An edit."""\n')
        assert re.findall("started .*", host.install()) == [f"started {UNIT}"]
    finally:
        edited.unlink()
    assert host.manager.show("unibus-words", "ActiveState") == "inactive"


def test_bot_follows_a_link_and_reads_settings_from_windows(host: ServiceHost) -> None:
    host.install()
    program = shlex.quote('#!/bin/sh\necho "$(cat version) $GREETING" >~/result; exec sleep infinity')
    host.shell(f"""
        unibus init ada && cd
        for version in v1 v2; do mkdir $version && echo $version >$version/version && echo {program} >$version/a=b; done
        chmod +x v?/a=b && ln -s v1 current && cd current
        printf 'GREETING=hello\\r\\n' | iconv -t UTF-16 >~/.config/unibus/app.env
        unibus --profile default service install bot app -- ./a=b
    """)
    result = host.manager.home / "result"
    assert result.read_text() == "v1 hello\n"
    host.shell("cd && ln -sfn v2 current && rm -r v1 && systemctl --user restart unibus-app")
    wait_until(lambda: result.read_text() == "v2 hello\n", "the new version")


def test_missed_timer_waits_for_the_bus_and_a_stopped_worker_finishes_the_job(host: ServiceHost) -> None:
    manager, worker, report = host.manager, "unibus-worker", "nightly-report.service"
    host.install()
    job = "touch ~/started; until [ -e ~/stopping ]; do sleep 0.1; done; sleep 8; tr a-z A-Z"
    host.shell(f"""
        unibus init ada && unibus room create jobs
        unibus --profile default service install bot worker -- unibus work jobs --queue reports -- sh -c '{job}'
        install -D <(printf '[Service]\\nTimeoutStopSec=5\\n') ~/.config/systemd/user/{worker}.service.d/test.conf
        mkdir -p ~/.local/bin ~/.local/share/systemd/timers && ln -s "$PWD/.venv/bin/unibus" ~/.local/bin
        touch -d '2 days ago' ~/.local/share/systemd/timers/stamp-nightly-report.timer
        systemctl --user daemon-reload && systemctl --user stop {UNIT}
    """)
    guide = parse_commands((ROOT / "docs/how-to/queues.md").read_text())["Run a job on a schedule"]
    install, enable, _linger, _cron_line = guide  # there is no logind
    host.shell(f"{install}\n{enable}")
    wait_until(lambda: manager.show(report, "ActiveState") == "activating", "the timer")
    host.unibus("whoami", check=False)  # as long as the service's first attempt
    host.systemctl("start", UNIT)
    wait_until((manager.home / "started").exists, "the job", 120)

    host.shell(f"systemctl --user --no-block stop {worker} && touch ~/stopping && systemctl --user stop {worker}")
    wait_until(lambda: manager.show(report, "ActiveState") != "activating", "the job's result")
    assert [manager.show(unit, "Result") for unit in (worker, report)] == ["success", "success"]
    assert "NIGHTLY" in host.shell("unibus tail jobs --since start --no-follow")


def test_stopping_worker_lets_the_node_restart_and_precedes_it_at_shutdown(host: ServiceHost) -> None:
    manager, worker = host.manager, "unibus-worker"
    host.install()
    job = "name=$(cat); echo $name >>~/runs; until [ -e ~/$name ]; do sleep 0.1; done; echo finished $name"
    host.shell(f"""
        unibus init ada && unibus room create jobs && touch ~/runs
        unibus --profile default service install bot worker -- unibus work jobs --queue q -- sh -c '{job}'
    """)

    def stop_during_job(name: str, *command: str) -> None:
        host.shell(f"unibus send jobs {name}")
        wait_until(lambda: name in (manager.home / "runs").read_text(), "the job")
        host.systemctl("--no-block", *command)
        wait_until(lambda: manager.show(worker, "ActiveState") == "deactivating", "the worker to be stopping")

    stop_during_job("crash", "restart", worker)
    invocation = host.show("InvocationID")
    host.send_signal(signal.SIGKILL, host.daemon_pid)
    (manager.home / "crash").touch()
    wait_until(lambda: host.show("InvocationID") not in {"", invocation} and host.healthy(), "the node's restart")
    wait_until(lambda: manager.show(worker, "ActiveState") == "active", "the worker's restart", 90)

    # Like exit.target, but the manager stays.
    (manager.services / "halt.target").write_text("[Unit]\nDefaultDependencies=no\nRequires=shutdown.target\n")
    stop_during_job("shutdown", "start", "halt.target")
    assert host.show("ActiveState") == "active"
    (manager.home / "shutdown").touch()
    wait_until(lambda: host.show("ActiveState") == "inactive", "the node to stop")
    host.systemctl("start", "default.target")
    assert "finished shutdown" in host.shell("unibus tail jobs --since start --no-follow")
    assert (manager.home / "runs").read_text().split() == ["crash", "shutdown"]


def test_install_reports_whether_it_changed_anything(host: ServiceHost) -> None:
    def install(arguments: str) -> tuple[bool, str]:
        service = json.loads(host.shell(f"unibus --json {arguments} 2>~/notes"))
        return service["changed"], (host.manager.home / "notes").read_text()

    assert [install("service install")[0] for _ in range(2)] == [True, False]
    host.shell("unibus init ada --token-file ~/.local/share/unibus/local_files/bootstrap-token")
    bot = "--profile default service install bot idle -- sleep"
    advice = "systemctl --user restart unibus-idle.service"
    for seconds, expected in ((600, True), (600, False), (700, True)):
        changed, notes = install(f"{bot} {seconds}")
        assert (changed, advice in notes) == (expected, not expected)
    host.systemctl("stop", "unibus-idle")
    assert install(f"{bot} 700")[0]


def test_job_cannot_stop_its_own_worker(host: ServiceHost) -> None:
    host.install()
    host.shell("""
        unibus init ada && unibus room create jobs
        unibus --profile default service install bot worker -- unibus work jobs --queue q -- sh -c 'sh 2>&1; true'
    """)
    invocation = host.manager.show("unibus-worker", "InvocationID")

    def run_as_job(command: str) -> str:
        return host.shell(f"timeout 60 unibus queue submit jobs --queue q 'unibus service {command}'")

    for command in ("uninstall worker", "upgrade", "rollback"):
        assert "systemd-run --user, without --wait or --scope" in run_as_job(command)
    assert "started unibus-other.service" in run_as_job("install --profile default bot other -- sleep 600")
    assert "removed unibus-other.service" in run_as_job("uninstall other")
    assert host.manager.show("unibus-worker", "InvocationID") == invocation


def test_fleet_is_upgraded_and_moved_without_ssh(host: ServiceHost) -> None:
    """Follows "Upgrade without SSH". The node moves to another port, and alice has a home of her own."""
    old, new = (f"https://{HOST_ADDRESS}:{port}" for port in (8470, 8471))
    guide = (ROOT / "docs/how-to/provision.md").read_text().partition("## Upgrade without SSH")[2]
    guide = guide.replace("https://192.168.1.20:8470", old).replace("https://192.168.1.30:8470", new)
    install, send_wheel, send_both, send_new = re.findall(r"(?ms)^```sh\n(.*?)^```$", guide)

    def as_alice(script: str) -> str:
        return host.shell(f"mkdir -p ~/alice && cd ~/alice && HOME=$PWD\n{script}")

    def start_node(url: str) -> None:
        options = f"--tls auto --http-bind {url.removeprefix('https://')} --nats-bind {HOST_ADDRESS}:1{url[-4:]}"
        as_alice(f"""
            systemd-run --user --same-dir --unit node{url[-4:]} unibus-membershipd {options}
            until unibus --url {url} --ca local_files/tls/ca.crt health; do sleep 1; done
        """)

    def wait_for_report(text: str) -> None:
        wait_until(lambda: text in as_alice("unibus tail fleet --latest --raw"), text, 300)

    def send_release(version: str, extra_code: str = "") -> None:
        with tempfile.TemporaryDirectory() as name:
            copy_checkout(checkout := Path(name, "checkout"))
            path = checkout / "src/unibus/_util/version.py"
            path.write_text(re.sub(r'__version__ = ".*"', f'__version__ = "{version}"', path.read_text()) + extra_code)
            as_alice("mkdir -p dist")
            release.write_wheel(host.manager.home / "alice/dist", checkout)
        as_alice(re.sub(r"\d+\.\d+\.\d+", version, send_wheel))

    start_node(old)
    join = as_alice(f"""
        unibus --url {old} --ca local_files/tls/ca.crt init alice >&2
        unibus room create fleet >&2 && unibus room create commands >&2
        unibus user invite --handle web-1
    """)
    host.shell(f"""
        cp examples/fleet/*.sh ~ && cd && {join}
        mkdir .config/pip
        printf '[global]\\nno-index = yes\\nfind-links = %s\\n' $PIP_FIND_LINKS >.config/pip/pip.conf
    """)
    as_alice("unibus room add fleet web-1 && unibus room add commands web-1")
    host.shell(f"cd\n{install}")

    send_release("0.97.0", "raise SystemExit('a broken release')")
    wait_for_report("the upgrade failed: unibus: running the new release failed: a broken release")

    host.systemctl("stop", "unibus-commands")  # the machine then gets three commands at once
    send_release("0.98.0")
    as_alice(send_both)
    send_release("0.99.0")
    host.systemctl("start", "unibus-commands")
    wait_for_report("upgraded to unibus, version 0.98.0")
    wait_for_report("upgraded to unibus, version 0.99.0")
    worker = json.loads(host.shell("unibus --json service status"))
    assert (worker["state"], worker["release"][:6]) == ("running", "0.99.0")

    invocation = host.manager.show("unibus-commands", "InvocationID")
    as_alice(send_both)
    wait_for_report(f"saved url {old},{new}")
    wait_until(lambda: host.manager.show("unibus-commands", "InvocationID") != invocation, "the restart", 60)
    host.systemctl("stop", "node8470")
    start_node(new)
    as_alice(f"{send_new}\nunibus send commands kernel")
    wait_for_report(os.uname().release)
    assert json.loads(host.shell("unibus --json profile list"))["url"] == new
    assert len(as_alice("unibus tail fleet --since start --no-follow --raw").splitlines()) == 7  # nothing was repeated


def test_plain_unit_runs_a_program(host: ServiceHost) -> None:
    """Follows "Start a program at boot"."""
    guide = (ROOT / "docs/how-to/start-at-boot.md").read_text()
    unit, start, _ = re.findall(r"(?ms)^```(?:ini|sh)\n(.*?)^```$", guide)
    host.install()
    host.shell(f"""
        unibus init alice && unibus room create fleet && sh examples/fleet/enrol.sh web-1
        systemctl --user set-environment UNIBUS_PROFILE=web-1
        mkdir ~/.venvs && ln -s "$PWD/.venv" ~/.venvs/unibus && cp examples/fleet/control.py ~
        printf %s {shlex.quote(unit)} >~/.config/systemd/user/control.service
        {start}
    """)
    assert "control.service" in host.systemctl("show", "--property=Wants", "default.target")
    for _ in range(2):
        wait_until(lambda: "GB free" in host.shell("unibus request fleet web-1 disk || true"), "the reply", 120)
        host.systemctl("kill", "--signal=KILL", "control")


def test_failed_start_is_explained_and_retried(host: ServiceHost) -> None:
    port_hog = "import socket, time; s = socket.create_server(('0.0.0.0', 8470)); time.sleep(600)"
    host.manager.run("systemd-run", "--user", "--unit=taker", PYTHON, "-c", port_hog)
    assert "cannot listen on --http-bind 0.0.0.0:8470" in host.install(status=1)
    host.systemctl("stop", "taker")
    wait_until(host.healthy, "a healthy node")
    assert f"started {UNIT}" in host.install()


def test_settings_take_effect_or_are_rejected(host: ServiceHost) -> None:
    host.install()
    host.write_settings("UNIBUS_HTTP_BIND=127.0.0.1:8471", "UNIBUS_NATS_BIND=127.0.0.1:4250")
    output = host.install()
    assert "http://127.0.0.1:8471" in output
    assert "warning" not in output
    host.shell(advice(output, " init ").replace("YOUR-HANDLE", "ada"))

    invocation = host.show("InvocationID")
    host.write_settings("export UNIBUS_HTTP_BIND=127.0.0.1:8470")
    assert "must have the form NAME=VALUE" in host.install(status=1)
    assert host.show("InvocationID") == invocation

    for line, message in {"UNIBUS_STORE=kv": "migrate-to-kv", "UNIBUS_STORE=other": "'--store'"}.items():
        host.write_settings(line)
        assert message in host.install(status=1)
        assert (host.show("ActiveState"), host.show("NRestarts")) == ("failed", "0")

    host.write_settings("UNIBUS_HTTP_BIND=127.0.0.1:8471")
    host.shell("unibus migrate-to-kv")
    host.install()
    assert json.loads(host.shell("unibus --json health"))["store"]["engine"] == "kv"


def advice(output: str, word: str) -> str:
    """Return the command in the installer's output that contains `word`."""
    (command,) = (line for line in output.splitlines() if line.startswith("  ") and word in line)
    return command


def run_on_neighbour(host: ServiceHost, handle: str, script: str) -> str:
    """Run commands on the second host, in a home directory of their own."""
    environment = (f"HOME={host.manager.home}/{handle}", f"PATH={host.checkout}/.venv/bin:/usr/bin:/bin")
    command = ("env", "-i", *environment, "sh", "-ec", f"mkdir -p ~; cd; {script}")
    as_user = ("setpriv", f"--reuid={UID}", f"--regid={UID}", "--clear-groups")
    return host.manager.run_as_root("ip", "netns", "exec", "neighbour", *as_user, *command).stdout


@pytest.mark.parametrize("flags", [(), ("--tls", "auto")], ids=["plain", "tls"])
def test_first_invite_works_on_another_host(host: ServiceHost, flags: tuple[str, ...]) -> None:
    output = host.install(*flags)
    host.shell(advice(output, " init ").replace("YOUR-HANDLE", "ada"))
    join = host.shell(advice(output, " user invite ").replace("THEIR-HANDLE", "cyd"))
    run_on_neighbour(host, "cyd", f"{join}unibus room create notes; unibus send notes hello")


def test_lan_steps(host: ServiceHost) -> None:
    readme = (ROOT / "deploy/README.md").read_text().replace("192.168.1.20", HOST_ADDRESS)
    install, init, invite = parse_commands(readme)["Install on a LAN"]
    host.shell(f"{install}\n{init}")
    assert "bob" in run_on_neighbour(host, "bob", host.shell(invite))


def test_foreign_data_stops_the_installer(host: ServiceHost) -> None:
    host.shell("mkdir -p local_files/blobs local_files/jetstream; echo theirs >local_files/unibus.db")
    before = snapshot(host.data)
    assert "such as the Go membershipd (jetstream, unibus.db)" in host.install(status=1)
    assert snapshot(host.data) == before
    assert not (host.manager.services / UNIT).exists()


def test_enable_tls_then_upgrade_and_restore(host: ServiceHost) -> None:
    host.shell(advice(host.install(), " init ").replace("YOUR-HANDLE", "ada"))
    output = host.install("--tls", "auto")
    assert "warning" not in output
    host.shell(advice(output, "profile save"))
    host.shell(
        f"unibus user invite --handle bob --public-url https://{HOST_ADDRESS}:8470 | unibus join - --profile bob"
    )
    assert host.install().startswith(UNCHANGED)

    guide = parse_commands((ROOT / "docs/how-to/backup-and-restore.md").read_text())
    try:
        host.shell("\n".join(["unibus backup bus.backup", *guide["Restore a node"]]))
        host.install()
        assert "bob" in host.shell("unibus whoami --profile bob")
    finally:
        host.shell("rm -rf bus.backup local_files.old")


def test_other_checkout_cannot_change_service(host: ServiceHost) -> None:
    host.install()
    other = host.checkout.parent / "another"
    invocation = host.show("InvocationID")
    for action in ("install", "uninstall"):
        result = host.unibus("service", action, "--checkout", str(other), check=False)
        assert f"keeps its data in {host.data}" in result.stderr
    assert host.show("InvocationID") == invocation


ATTACK = """
import ctypes, json, os, socket, sys
from pathlib import Path

def outcome(act):
    try:
        return act() or "done"
    except OSError as error:
        return error.strerror

def dial(path):
    with socket.socket(socket.AF_UNIX) as to:
        to.connect(path)

def copy_descriptor(pid):
    process = ctypes.CDLL(None).syscall(434, pid, 0)  # pidfd_open, which some builds of Python lack
    assert process >= 0
    return call("syscall", 438, process, 0, 0)  # pidfd_getfd

def call(name, *arguments):
    libc = ctypes.CDLL(None, use_errno=True)
    if getattr(libc, name)(*arguments) < 0:
        return os.strerror(ctypes.get_errno())

home, runtime = Path.home(), os.environ["XDG_RUNTIME_DIR"]
found = {
    "read an identity": outcome(lambda: (home / "ada.nk").read_text()),
    "see the home": sorted(p.name for p in home.iterdir()),
    "write into the home": outcome(lambda: (home / ".profile").write_text("evil")),
    "change the program": outcome(lambda: Path(sys.prefix, "evil.py").write_text("evil")),
    "change the services": outcome(lambda: Path("services.json").write_text("evil")),
    "see the checkout": os.listdir(Path("local_files").resolve().parent),
    "connect to systemd": outcome(lambda: dial(runtime + "/systemd/private")),
    "connect to dbus": outcome(lambda: dial(runtime + "/bus")),
    "make namespaces": call("unshare", 0x10000000),
    "trace a process": call("ptrace", 16, os.getppid(), 0, 0),
    "copy another process's descriptor": copy_descriptor(os.getppid()),
    "escape through another process": sorted({
        outcome(lambda p=p: os.listdir(f"/proc/{p}/root")) for p in os.listdir("/proc")
        if p.isdigit() and os.stat(f"/proc/{p}").st_uid == os.getuid() and int(p) not in {os.getpid(), MAIN}
    } if (MAIN := int(sys.argv[1])) else ()),
    "write to the data directory": outcome(lambda: Path("local_files/attack").write_text("mine") and None),
}
Path("local_files/attack.json").write_text(json.dumps(found))
"""


def test_sandbox_confines_compromised_daemon(host: ServiceHost) -> None:
    host.install()
    host.unibus("init", "ada")
    assert (host.manager.home / "ada.nk").exists()
    attack = host.data / "attack.py"
    attack.write_text(ATTACK)
    os.chown(attack, UID, UID)
    host.write_drop_in("ExecStartPost=%h/.local/share/unibus/current/bin/python local_files/attack.py $MAINPID")
    host.systemctl("restart", UNIT)
    results = json.loads((host.data / "attack.json").read_text())
    not_found, read_only, denied = "No such file or directory", "Read-only file system", "Operation not permitted"
    assert results == {
        "read an identity": not_found,
        "see the home": [".local"],
        "write into the home": read_only,
        "change the program": read_only,
        "change the services": read_only,
        "see the checkout": ["local_files"],
        "connect to systemd": not_found,
        "connect to dbus": not_found,
        "make namespaces": denied,
        "trace a process": denied,
        "copy another process's descriptor": denied,
        "escape through another process": ["Permission denied"],
        "write to the data directory": "done",
    }
    main = f"/proc/{host.daemon_pid}/status"
    status = dict(line.split(":\t", 1) for line in host.manager.run_as_root("cat", main).stdout.splitlines())
    assert (status["NoNewPrivs"], status["Seccomp"], status["CapBnd"]) == ("1", "2", "0" * 16)


def test_sandboxed_node_closes_leftover_sockets(host: ServiceHost) -> None:
    host.write_settings("UNIBUS_NATS_BIND=[::]:4250")
    host.shell(advice(host.install(), " init ").replace("YOUR-HANDLE", "ada"))
    for address in ("127.0.0.1", "::1"):
        host.shell(held_socket.build_command("python", address))


def test_web_interface_unit(host: ServiceHost) -> None:
    unit = "unibus-ui.service"
    host.install()
    host.shell("unibus init ada")
    host.shell("unibus service install ui --ping-url 'http://127.0.0.1:9/secret?a=1&b'")
    host.shell("unibus service install ui")
    process = f"/proc/{host.manager.show(unit, 'MainPID')}"
    assert "UNIBUS_PING_URL=http://127.0.0.1:9/secret?a=1&b\0" in host.shell(f"cat {process}/environ")
    assert "secret" not in host.shell(f"cat {process}/cmdline")
    wait_until(lambda: host.manager.show(unit, "WatchdogUSec") == "1min", "the watchdog")

    def find_link() -> str:
        ports = "src 127.0.0.1 and sport ge 20000 and sport lt 32768"
        wait_until(lambda: bool(host.manager.run("ss", "-Hltn", ports).stdout), "the interface")
        return str(json.loads(host.shell("unibus ui --no-browser --json"))["url"])

    def open_link() -> str:
        origin, _, token = find_link().partition("#token=")
        events = f"curl -sN -H 'Authorization: Bearer {token}' {origin}api/events"
        host.shell(f'{events} | grep -qE \'"phase": ?"ready"\'')
        return token

    first_token = open_link()
    host.send_signal(signal.SIGKILL, int(host.manager.show(unit, "MainPID")))
    wait_until(lambda: host.manager.show(unit, "NRestarts") == "1", "a restart")
    assert open_link() != first_token

    host.shell("unibus ui --stop")
    wait_until(lambda: host.manager.show(unit, "ActiveState") == "inactive", "the unit to stop")
