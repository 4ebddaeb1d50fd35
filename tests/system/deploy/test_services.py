"""Installs, upgrades and restores all services from the package, as docs/how-to/server.md says."""

import json
import re
import shlex
from itertools import count
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest

from tests.frozen.archives import read_releases
from tests.support.paths import ROOT
from tests.support.polling import wait_until
from tests.system.compat.releases import PREVIOUS
from tests.system.deploy.hosts import Hosts
from tests.system.deploy.image import REPLACE_PYTHON, add_wheels_script
from tests.system.deploy.runbook import parse_commands
from tests.system.deploy.server import ADDRESS, ALLOW_SUDO, DOMAIN, NEW_ADDRESS, Server

pytestmark = [pytest.mark.deploy, pytest.mark.timeout(2400)]

_SEPARATE = (ROOT / "docs/how-to/server.md").read_text().partition("## Run the components separately")[2]
GUIDE = parse_commands(_SEPARATE.replace("\n### ", "\n## "))
BACKUPS = parse_commands((ROOT / "docs/how-to/backup-and-restore.md").read_text())
RELEASES = "~/.local/share/unibus"
SETUP = [command.partition(" --domain")[0] for command in GUIDE["Install the services"]]
"""The guide's commands, without Caddy."""
SETUP[-1] += " --encrypt-to recipients.txt"  # there is no terminal to create a key on
RESTIC = "export RESTIC_REPOSITORY=/opt/origin/restic RESTIC_PASSWORD_FILE=/etc/os-release"
CHAT = "https://chat.example.org"

VERSION = """sed -i 's/^__version__ = .*/__version__ = "{}"/' src/unibus/_util/version.py"""
MIGRATE = (
    """sed -i '/^def latest_version/i MIGRATIONS = (*MIGRATIONS, ("CREATE TABLE later (a INTEGER)",))' """
    "src/unibus/server/store/sqlite/schema.py"
)
CRASH = r"sed -i 's/^    commit_migrations(.*/    raise SystemExit(1)/' src/unibus/server/daemon/node.py"
CRASH_LATER = (
    r"sed -i 's/^    commit_migrations(.*/&; import os, threading; threading.Timer(20, os._exit, [1]).start()/' "
    "src/unibus/server/daemon/node.py"
)
BREAK_GATEWAY = """echo 'raise RuntimeError("no gateway")' >>src/unibus/apps/gateway/__init__.py"""
WATCH_BRIEFLY = """\
from unibus.ops.systemd import host
host.WATCH_SECONDS = 1
from unibus.cli.start import command
command()
"""
KILL_AT_STEP = """\
import os, re, sys
pattern, left = sys.argv.pop(1), [int(sys.argv.pop(1))]
def count(event, arguments):
    if event in ("os.rename", "subprocess.Popen", "shutil.rmtree") and re.search(pattern, f"{event} {arguments[:2]}"):
        left[0] -= 1
        if left[0] < 0:
            os.kill(os.getpid(), 9)
sys.addaudithook(count)
"""
STRANGER = """\
import contextlib, socket, ssl, sys
tls = ssl.create_default_context()

def send_unfinished_headers(port, size):
    connection = socket.create_connection((sys.argv[1], port), 30)
    if port == 443:
        connection = tls.wrap_socket(connection, server_hostname=sys.argv[1])
    with contextlib.suppress(OSError):
        connection.sendall(b"GET / HTTP/1.1\\r\\nX: " + b"a" * size)
    return connection

for port in 443, 80:
    for size in 15_000, 900_000:  # just below our limit, and below Caddy's default
        for connection in [send_unfinished_headers(port, size) for _ in range(600)]:
            connection.close()
    assert b" 431 " in send_unfinished_headers(port, 30_000).recv(99)
"""
MAX_CADDY_KILOBYTES = 300_000


def build_wheel(server: Server, name: str, *edits: str) -> str:
    """Build a wheel of the clone with `edits`, and return its path."""
    build = f"~/tools/bin/pip wheel -q --no-deps -w ~/{name} . && git checkout -q ."
    server.as_alice(" && ".join(["cd ~/unibus", *edits, build]))
    return f"~/{name}/unibus-*.whl"


def build_previous_release(server: Server) -> str:
    """Build the wheel of the previous release, and return its path."""
    commit = read_releases()[PREVIOUS]
    server.as_root(add_wheels_script(commit))
    server.as_operator(f"git -C {ROOT} archive {commit} | {server.ssh} 'cat >/opt/old.tar'")
    server.as_alice("mkdir old-source && tar -C old-source -xf /opt/old.tar")
    server.as_alice("tools/bin/pip wheel -q --no-deps -w old ./old-source")
    return "~/old/unibus-*.whl"


def install_package(server: Server, *edits: str) -> None:
    """Install unibus with pipx, from a wheel of the clone with `edits`.

    Later commands run in the home directory, which has a bot and backup keys.
    """
    server.as_root(ALLOW_SUDO.replace("alice", server.user))
    server.directory = "~"
    server.as_alice("python3.15 -m venv tools")
    server.as_alice(f"pipx install --python python3.15 {build_wheel(server, 'first', *edits)}")
    server.as_alice(f"printf %s {shlex.quote((ROOT / 'examples/echo.py').read_text())} >echo.py")
    server.as_alice("ssh-keygen -q -t ed25519 -N '' -f backup.key && mkdir -p .ssh")
    server.as_alice("tee .ssh/authorized_keys recipients.txt <backup.key.pub")


def run_unibus(preamble: str = "") -> str:
    """Return a command for the installed unibus that runs `preamble` first, and watches an upgrade only briefly."""
    return f".local/pipx/venvs/unibus/bin/python -c {shlex.quote(preamble + WATCH_BRIEFLY)}"


def status(server: Server) -> dict[str, Any]:
    """Return the services by name, all of which must work."""
    return {row["name"]: row for row in map(json.loads, server.as_alice("unibus --json service status").splitlines())}


def running_releases(server: Server) -> set[str]:
    """Return the releases whose compiled modules any process has loaded."""
    loaded = server.as_root("cat /proc/[0-9]*/maps 2>/dev/null | grep -o 'unibus/releases/[^/]*' | sort -u")
    return {Path(path).name for path in loaded.split()}


def wait_for_release(server: Server) -> str:
    """Wait until the bot answers, check that everything runs the current release, and return that."""
    word = uuid4().hex
    ask = f"unibus send ops '/echo {word}' && unibus --json tail ops --since start --no-follow || true"
    wait_until(lambda: f'"{word}"' in server.as_alice(ask), "the bot", 120)
    current = Path(server.as_alice(f"ls {RELEASES}/current/complete >&2 && readlink {RELEASES}/current").strip()).name
    assert running_releases(server) == {current}
    return current


def send_alert(server: Server, token: str, text: str) -> None:
    curl = f"curl -fsS -H 'Authorization: Bearer {token}' -d {text} https://alerts.example.org/ops"
    result = server.as_friend(curl)
    assert result.returncode == 0, result.stderr
    assert text in server.as_alice("unibus tail ops --since start --no-follow")


def on_terminal(command: str, *answers: str) -> str:
    return f"printf '%s\\n' {shlex.join(answers)} | script -qec {shlex.quote(command)} /dev/null"


def browse(server: Server, browser: str, path: str, options: str = "") -> str:
    """Call the web interface's API with the cookies of `browser`."""
    headers = f"-H 'Origin: {CHAT}' -H 'X-Requested-With: unibus' -b {browser}.jar -c {browser}.jar"
    return server.as_friend(f"curl -sS -m 3 {headers} {options} {CHAT}/api/{path}").stdout


def wait_for_browsers(server: Server) -> None:
    for browser in "pixel", "gran":
        wait_until(lambda name=browser: '"ready"' in browse(server, name, "events"), browser, 120)  # type: ignore[misc]


def test_eight_commands_then_restore_on_a_new_host(two_hosts: Hosts, origin: Path, tmp_path: Path) -> None:
    old = Server(two_hosts, origin, tmp_path)
    install_package(old)
    old.as_alice("rm -rf unibus first")
    assert "run unibus service install" in old.fail_as_alice("unibus service status")
    commands = GUIDE["Install the services"]
    assert " ".join(commands).count("unibus ") <= 8
    token = [old.as_alice(command) for command in commands[:-1]][2].strip()
    assert "pass --encrypt-to" in old.as_alice(f"! {commands[-1]} 2>&1")
    (key,) = re.findall(r"AGE-SECRET-KEY-\w+", old.as_alice(on_terminal(commands[-1], "y", "y")))
    old.as_root(f"! grep -rIl {key} /home/alice/.config /home/alice/.local/share/unibus/*.json /tmp /var/tmp")
    wait_for_release(old)
    send_alert(old, token, "before")
    old.as_alice(f"python3 -c {shlex.quote(STRANGER)} {DOMAIN}")
    assert int(old.as_root("grep VmHWM /proc/$(pgrep -x caddy)/status").split()[1]) < MAX_CADDY_KILOBYTES
    assert old.as_alice(f"{commands[3]} 2>&1").startswith("SERVICE ")
    assert "unibus-backup.timer" in old.as_alice("systemctl --user list-timers")
    old.as_alice("unibus user list | grep -E 'backup +backup'")

    worker = "unibus --profile default service install bot shout -- unibus work ops --queue loud -- ~/shout.sh"
    old.as_alice(f"printf '#!/bin/sh\\ntr a-z A-Z\\n' >shout.sh && chmod +x shout.sh && {worker}")
    old.as_alice("echo NOTES=$HOME/notes >.config/unibus/echo.env && unibus recovery new --file code")
    old.as_alice("unibus service install ui --domain chat.example.org --on-bus-host --host-users 5")
    for name in "stolen", "pixel":
        code = json.loads(old.as_alice(f"unibus --json ui pair {name}"))["code"]
        wait_until(lambda: browse(old, name, "pair", f"-X POST -H 'X-Pairing-Code: {code}'") == "{}", name)  # noqa: B023
    invite = old.as_alice(f"unibus user invite --handle gran --room ops --via {CHAT} --yes").strip().partition("=")[2]
    browse(old, "gran", "join", f"-X POST -H 'X-Invite: {invite}'")
    wait_for_browsers(old)

    old.as_alice(f"{commands[-1]} --keep 1 && [ $(ls backups | wc -l) = 2 ]")
    assert "failing" in old.fail_as_alice("touch -d '2 days ago' backups/.last-success && unibus service status")
    old.as_alice(f"{commands[-1]} && [ $(ls backups | wc -l) = 2 ]")
    assert status(old)["gateway"]["state_directories"] == ["/home/alice/.config/unibus"]

    old.as_alice(f"{RESTIC} && restic init && cd ~ && restic backup backups")
    old.as_alice("unibus room create lost && unibus room rotate ops")
    send_alert(old, token, "lost")
    assert "see unibus service status" in old.fail_as_alice("unibus service uninstall other")
    old.as_alice("unibus service uninstall gateway")
    assert list(status(old)) == ["node", "echo", "backup", "shout", "ui"]
    assert old.status(f"https://{DOMAIN}/healthz") == "200"
    old.as_alice("unibus service uninstall")
    assert running_releases(old) == set()
    old.as_root("systemctl is-active caddy && ! grep -r unibus /etc/caddy")
    old.as_alice(f"ls {RELEASES}/local_files/unibus.sqlite3 && ! systemctl --user list-unit-files | grep unibus")

    new = Server(two_hosts, origin, tmp_path, "new", NEW_ADDRESS, "bob")
    install_package(new)
    new.as_operator(f"{old.ssh} tar -C /opt/origin -c restic | {new.ssh} runuser -u bob -- tar -C /opt/origin -x")
    restore, clean_up = BACKUPS["Restore the services"]
    new.as_alice(f"echo {key} >backup.key && {RESTIC} && restic restore latest --target ~")
    output = new.fail_as_alice(restore)
    assert "echo: python echo.py in /home/bob\n" in output
    assert re.findall("missing: (.*)", output) == ["/home/bob/shout.sh"]
    new.as_alice(f"[ ! -e .config/unibus ] && [ ! -e {RELEASES}/local_files ]")

    killer = run_unibus(KILL_AT_STEP)
    for pattern, step in ("rename.*restored", 0), ("rename.*config/unibus", 3):
        new.as_alice(f"{killer} '{pattern}' {step} {restore.removeprefix('unibus')} --yes; [ $? = 137 ]")
    output = new.fail_as_alice(on_terminal(restore, "y", "n"))
    for line in "of the profile gateway", "phone stolen of the profile default", "of the hosted user gran":
        assert line in output
    assert running_releases(new) == set()
    new.as_alice("unibus ui unpair stolen")

    # The worker has no program yet, and the bot's is gone too.
    assert "unibus-echo.service has exited" in new.fail_as_alice(f"mv echo.py echo.away && {restore} --yes")
    new.as_alice("mv echo.away echo.py && printf '#!/bin/sh\\ntr a-z A-Z\\n' >shout.sh && chmod +x shout.sh")
    new.as_alice(f"{restore} --yes")
    assert "a restore replaces nothing" in new.fail_as_alice(f"{restore} --yes")
    new.as_alice(clean_up)

    assert set(status(new)) == {"node", "gateway", "echo", "shout", "ui", "backup"}
    wait_for_release(new)
    send_alert(new, token, "after")
    assert "before" in new.as_alice("unibus tail ops --since start --no-follow")
    assert "QUIET" in new.as_alice("unibus queue submit ops --queue loud --timeout 60 quiet")
    wait_for_browsers(new)
    assert "was signed out" in browse(new, "stolen", "events")
    assert new.as_alice("cat .config/unibus/echo.env") == "NOTES=/home/bob/notes\n"
    assert "nothing that needs you" in new.as_alice("unibus user invite --handle eve && unibus pending")


def test_upgrade_go_back_and_replace_python(server: Server) -> None:
    install_package(server)
    for command in (*SETUP, "unibus service install ui"):
        server.as_alice(command)
    first = wait_for_release(server)
    assert "no previous release" in server.fail_as_alice("unibus service rollback")

    server.as_alice(f"cp first/*.whl {build_wheel(server, 'second', VERSION.format(98))} .")
    server.as_alice(" && ".join(GUIDE["Upgrade the services"]))
    assert wait_for_release(server) != first
    assert "another process" in server.fail_as_alice(f"flock {RELEASES}/.lock unibus service rollback")
    server.as_alice("unibus send ops second && unibus service rollback")
    assert wait_for_release(server) == first

    # This release migrates the data, but never serves it.
    output = server.fail_as_alice(f"unibus service upgrade {build_wheel(server, 'broken', MIGRATE, CRASH)}")
    assert f"went back to {first}" in output
    assert wait_for_release(server) == first

    wheel = build_wheel(server, "migrating", VERSION.format(99), MIGRATE)
    server.as_alice(f"pipx install --force --python python3.15 {wheel} && unibus service upgrade")
    server.as_alice("unibus room create later")
    migrated = wait_for_release(server)
    assert "was migrated" in server.fail_as_alice("unibus service rollback")
    assert {row["release"] for row in status(server).values()} == {migrated}

    server.as_root(REPLACE_PYTHON)
    server.hosts.reboot("vps")
    server.as_alice("python3.15 -m venv again && again/bin/pip install -q migrating/*.whl")
    server.as_alice("ln -sf ~/again/bin/unibus .local/bin/")
    server.as_alice("unibus service upgrade")
    assert wait_for_release(server) != migrated
    assert "second" in server.as_alice("unibus room show later && unibus tail ops --since start --no-follow")


def test_failed_upgrades_go_back_and_keep_the_previous_release(server: Server) -> None:
    install_package(server)
    server.as_root("loginctl enable-linger alice")
    assert "watching" not in "".join(server.as_alice(command) for command in SETUP[:6])
    first = wait_for_release(server)
    server.as_alice("unibus --profile echo service install bot flaky -- sh -c 'test ! -e broken && sleep 10'")
    server.as_alice("touch broken && systemctl --user kill unibus-flaky")

    open_ui = "unibus --json ui --no-browser --background"
    old_link = server.as_alice(open_ui)
    server.as_alice(f"pipx install --force --python python3.15 {build_wheel(server, 'second', VERSION.format(98))}")
    assert old_link != server.as_alice(open_ui) == server.as_alice(open_ui)
    server.as_alice("unibus ui --stop && unibus service install ui")
    assert server.as_alice(f"{open_ui} && systemctl --user is-active unibus-ui").endswith("\nactive\n")

    output = server.as_alice("unibus service upgrade")
    assert "watching the services" in output
    assert "already failing before the change: unibus-flaky.service has exited" in output
    server.as_alice("unibus service uninstall flaky")
    second = wait_for_release(server)
    assert second != first

    output = server.fail_as_alice(f"unibus service upgrade {build_wheel(server, 'late', CRASH_LATER)}")
    assert f"went back to {second}" in output
    assert "unibus-membershipd.service has exited" in output
    wheel = build_wheel(server, "gateway", BREAK_GATEWAY)
    for _ in range(2):  # the crashes of the first attempt are not an excuse in the second
        output = server.fail_as_alice(f"unibus service upgrade {wheel}")
        assert f"went back to {second}" in output
        assert re.search("(?m)^gateway: .*RuntimeError.*no gateway", output), output
    assert wait_for_release(server) == second

    # Killed before the first restart, and so with all services still on the old release.
    server.as_alice(f"{run_unibus(KILL_AT_STEP)} restart 0 service upgrade {wheel}; [ $? = 137 ]")
    assert server.fail_as_alice("unibus service status").count(second) == 4
    server.as_alice("systemctl --user restart unibus-echo")
    assert server.fail_as_alice("unibus service status").count(second) == 3
    assert f"went back to {second}" in server.fail_as_alice(f"unibus service upgrade {wheel}")

    server.as_alice("unibus service rollback")
    assert wait_for_release(server) == first
    server.as_alice(f"unibus service uninstall && ls {RELEASES}/local_files/unibus.sqlite3")
    assert server.as_alice(f"ls {RELEASES}/releases") == ""


def test_upgrade_is_killed_at_each_step(server: Server) -> None:
    install_package(server)
    server.as_root("loginctl enable-linger alice")
    for command in (*SETUP[:2], "unibus room create ops", *SETUP[4:6]):
        server.as_alice(command)
    wheels = ["first/*.whl", build_wheel(server, "second", VERSION.format(98))]

    def kill_and_reboot(wheel: str, pattern: str, step: int) -> bool:
        program = f"{run_unibus(KILL_AT_STEP)} '{pattern}' {step}"
        if server.as_alice(f"{program} service upgrade {wheel} >&2; echo $?") != "137\n":
            return False
        server.hosts.reboot("vps", power_cut=True)
        wait_until(lambda: server.status(f"http://{ADDRESS}:8470/healthz") == "200", "the node, without a login", 120)
        wait_for_release(server)
        return True

    for pattern in ("pip", "rename.*complete"):
        assert kill_and_reboot(wheels[1], pattern, 0)
    for step in count():
        before, wheel = wait_for_release(server), wheels[(step + 1) % 2]
        killed = kill_and_reboot(wheel, "rename.*(json|current|previous|fallback|systemd)|restart", step)
        assert "outdated" not in server.as_alice(f"{run_unibus()} service upgrade {wheel}")
        assert {row["release"] for row in status(server).values()} == {wait_for_release(server)} != {before}
        if not killed:
            assert step >= 8
            break
