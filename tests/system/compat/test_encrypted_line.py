"""A bus of the previous release, which had no encrypted line, with machines in another network namespace."""

import asyncio
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.cli import COMMAND_TIMEOUT, UNIBUS, CliUser
from tests.support.cli_devices import Process, history, succeed
from tests.support.lan import URL, Lan, open_lan
from tests.support.paths import ROOT
from tests.support.polling import wait_until
from tests.support.restore import restore_backdated
from tests.system.test_encrypted_line import QUEUE, ROOM, check_tls, copy_identity, create_bus, run_job, start_worker
from unibus._errors import StartupError
from unibus.deploy import release
from unibus.ops.systemd import host
from unibus.ops.systemd.host import UnitState
from unibus.ops.systemd.manager import ServiceManager
from unibus.ops.systemd.units import Service

pytestmark = [pytest.mark.release, pytest.mark.timeout(900)]


@pytest.fixture
def lan(tmp_path: Path) -> Iterator[Lan]:
    with open_lan(tmp_path) as lan:
        yield lan


def add_member(admin: CliUser, machine: CliUser, handle: str) -> None:
    machine.run_ok("join", admin.run_json("user", "invite", "--handle", handle, "--public-url", URL)[0]["token"])
    admin.run_ok("room", "add", ROOM, handle)


def test_bus_becomes_encrypted_without_a_visit(old: Path, lan: Lan, tmp_path: Path) -> None:
    data_dir = tmp_path / "data"
    old_admin = lan.user("admin", "node", program=old / "unibus")
    old_machine = lan.user("machine", program=old / "unibus")
    admin = lan.user("admin", "node")
    machine = lan.user("machine")
    with lan.run_node(data_dir, daemon=old / "unibus-membershipd"):
        create_bus(old_admin, data_dir)
        add_member(old_admin, old_machine, "bob-kahn")
        old_machine.run_quiet("send", ROOM, "old client, old node")
        old_worker = start_worker(copy_identity(old_admin, lan.user("worker", program=old / "unibus")))
        old_submitter = copy_identity(old_admin, lan.user("submitter", program=old / "unibus"))
        run_job(old_submitter, "old node")

        refusal = machine.run_error("send", ROOM, "upgraded too early")
        assert "offers no encryption: upgrade the node" in refusal
        assert "UNIBUS_ALLOW_PLAINTEXT=1" in refusal
        machine.environment["UNIBUS_ALLOW_PLAINTEXT"] = "1"
        machine.run_quiet("send", ROOM, "cleartext on request")
        del machine.environment["UNIBUS_ALLOW_PLAINTEXT"]

    container = copy_identity(old_machine, lan.user("container"))
    with lan.run_node(data_dir):
        run_job(old_submitter, "new node")
        assert "an impostor would go unnoticed" in succeed(machine, "send", ROOM, "unconfirmed").err
        assert "an admin must run" in container.run_error("send", ROOM, "refused")

        admin.run_ok("user", "list")
        assert check_tls(admin)[0] == "ok"
        run_job(old_submitter, "confirmed")
        old_machine.run_quiet("send", ROOM, "old client, new node")
        add_member(admin, lan.user("newcomer", program=old / "unibus"), "carol")
        old_worker.terminate()
        old_worker.wait(COMMAND_TIMEOUT)

        packets = lan.record()
        machine.run_quiet("send", ROOM, "encrypted")
        container.run_ok("send", ROOM, "admitted")
        assert check_tls(machine)[0] == "ok"
        lan.shell("lan", f"curl --noproxy '*' --silent {URL}/end-of-recording")
        wait_until(lambda: b"end-of-recording" in packets.read_bytes())
        recording = packets.read_bytes().lower()
        assert [word for word in (b"bob-kahn", b"secret-", b"signature", b"connect {") if word in recording] == []
        assert [text for text in history(machine, ROOM) if "client" in text] == [
            "old client, old node",
            "old client, new node",
        ]


def test_node_goes_back_with_a_confirmed_key(old: Path, lan: Lan, tmp_path: Path) -> None:
    data_dir = tmp_path / "data"
    old_daemon = old / "unibus-membershipd"
    old_admin = lan.user("admin", "node", program=old / "unibus")
    old_machine = lan.user("machine", program=old / "unibus")
    admin = lan.user("admin", "node")
    machine = lan.user("machine")
    with lan.run_node(data_dir, daemon=old_daemon):
        create_bus(old_admin, data_dir)
        add_member(old_admin, old_machine, "bob-kahn")
    with lan.run_node(data_dir):
        admin.run_ok("user", "list")
        machine.run_quiet("send", ROOM, "upgraded")
        admin.run_ok("backup", str(tmp_path / "new.backup"))

    with lan.run_node(data_dir, daemon=old_daemon):
        assert "upgrade the node again" in machine.run_error("send", ROOM, "refused")
        old_machine.run_quiet("send", ROOM, "went back")
        old_admin.run_ok("backup", str(tmp_path / "old.backup"))
    with lan.run_node(data_dir):
        assert check_tls(machine)[0] == "ok"

    for name in ("new", "old"):
        assert old_admin.run_ok("verify", str(tmp_path / f"{name}.backup")) == "no damage found\n"
        old_admin.run_ok("restore", str(tmp_path / f"{name}.backup"), f"--data-dir={tmp_path / name}")
    with lan.run_node(tmp_path / "old", daemon=old_daemon):
        # A restored node rejects requests for a minute.
        wait_until(lambda: old_machine.run("send", ROOM, "restored").status == 0)
        assert history(old_machine, ROOM) == ["upgraded", "went back", "restored"]

    # The previous release does not unpack the node's key, but its backup has the key.
    with lan.run_node(tmp_path / "old"):
        assert "an admin must run" in machine.run_error("send", ROOM, "refused")
        admin.run_ok("user", "list")
        container = copy_identity(old_machine, lan.user("container"))
        container.run_ok("send", ROOM, "upgraded again")
    asyncio.run(restore_backdated(tmp_path / "old.backup", tmp_path / "restored"))
    with lan.run_node(tmp_path / "restored"):
        machine.run_ok("send", ROOM, "restored by today's release")


def test_gateway_and_bot_exit_beside_an_old_node(old: Path, lan: Lan, tmp_path: Path) -> None:
    """Their exit is what makes an upgrade go back."""
    old_machine = lan.user("machine", program=old / "unibus")
    with lan.run_node(tmp_path / "data", daemon=old / "unibus-membershipd"):
        create_bus(old_machine, tmp_path / "data")
        old_machine.run_ok("gateway", "init", "--room", ROOM)
        gateway = lan.user("machine").run("--profile", "gateway", "gateway")
        bot = lan.user("machine", program=Path(sys.executable)).run(str(ROOT / "examples/echo.py"))
    for result in (gateway, bot):
        assert result.status == 1
        assert "offers no encryption: upgrade the node" in result.err


class OneUnit:
    """Stands in for systemd. Runs one command with the `unibus` of the current release."""

    def __init__(self, root: Path, machines: dict[Path, CliUser], arguments: tuple[str, ...]) -> None:
        self._root = root
        self.machines = machines
        self._arguments = arguments
        self.process: Process | None = None

    def systemctl(self, action: str, *_: str) -> bool:
        if action == "restart":
            if self.process is not None:
                self.process.terminate()
                self.process.wait(COMMAND_TIMEOUT)
            self.process = self.machines[(self._root / release.CURRENT).resolve()].start(*self._arguments)
        return True

    def show(self, unit: str) -> UnitState:
        if self.process is None or unit != "unibus-commands.service":
            return UnitState("inactive")
        return UnitState("active" if self.process.poll() is None else "activating", invocation=str(self.process.pid))


def add_release(root: Path, name: str, bin_dir: Path, machine: CliUser) -> Path:
    path = root / "releases" / name
    templates = path / "lib/python3/site-packages/unibus/_source/deploy"
    shutil.copytree(ROOT / "deploy", templates)
    (path / "bin").mkdir()
    (path / "bin/python").write_text(f'#!/bin/sh\nexec {bin_dir}/python "$@"\n')
    (path / "bin/python").chmod(0o700)
    (path / "bin/unibus").symlink_to(machine.program)
    (path / "complete").touch()
    return path


def test_machine_whose_upgrade_cannot_connect_goes_back(
    old: Path, lan: Lan, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    data_dir = tmp_path / "data"
    root = tmp_path / "services"
    old_machine = lan.user("machine", program=old / "unibus")
    old_release = add_release(root, "0.9.0-0123456789ab-012345", old, old_machine)
    new_release = add_release(root, "1.0.0-0123456789ab-012345", UNIBUS.parent, lan.user("machine"))
    admin = lan.user("admin", "node", program=old / "unibus")
    worker = ("work", ROOM, *QUEUE, "--", "tr", "a-z", "A-Z")
    systemd = OneUnit(root, {old_release: old_machine, new_release: lan.user("machine")}, worker)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.setattr(host, "systemctl", systemd.systemctl)
    monkeypatch.setattr(host, "try_systemctl", systemd.systemctl)
    monkeypatch.setattr(host, "show", systemd.show)
    monkeypatch.setattr(host, "read_log", lambda _: [])
    release.set_link(root, release.CURRENT, old_release)
    manager = ServiceManager(root, print)
    monkeypatch.setattr(manager, "_build", lambda _: new_release)
    manager.services["commands"] = Service("commands", "bot", "default", ("unibus", *worker), digest="installed")

    with lan.run_node(data_dir, daemon=old / "unibus-membershipd"):
        create_bus(admin, data_dir)
        copy_identity(admin, old_machine)
        copy_identity(admin, systemd.machines[new_release])
        systemd.systemctl("restart")
        run_job(admin, "before")
        with pytest.raises(StartupError, match=f"went back to {old_release.name}"):
            manager.upgrade(None)
        assert release.find(root) == old_release
        run_job(admin, "went back")

    with lan.run_node(data_dir):
        manager.upgrade(None)
        assert release.find(root) == new_release
        run_job(admin, "upgraded")


def test_machine_with_only_a_backup_goes_back(
    old: Path, lan: Lan, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    data_dir = tmp_path / "data"
    root = tmp_path / "services"
    old_machine = lan.user("machine", program=old / "unibus")
    old_release = add_release(root, "0.9.0-0123456789ab-012345", old, old_machine)
    new_release = add_release(root, "1.0.0-0123456789ab-012345", UNIBUS.parent, lan.user("machine"))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.setattr(host, "environment", lambda: old_machine.environment)
    monkeypatch.setattr(host, "systemctl", lambda *_: "")
    monkeypatch.setattr(host, "try_systemctl", lambda *_: True)
    monkeypatch.setattr(host, "show", lambda _: UnitState("active"))  # a timer stays active on any release
    monkeypatch.setattr(host, "WATCH_SECONDS", 0)
    release.set_link(root, release.CURRENT, old_release)
    manager = ServiceManager(root, print)
    monkeypatch.setattr(manager, "_build", lambda _: new_release)
    manager.services["backup"] = Service("backup", "backup", "default", digest="installed")

    with lan.run_node(data_dir, daemon=old / "unibus-membershipd"):
        create_bus(old_machine, data_dir)
        with pytest.raises(StartupError, match=f"went back to {old_release.name}.*upgrade the node"):
            manager.upgrade(None)
        assert release.find(root) == old_release

    with lan.run_node(data_dir):  # no admin has confirmed the key yet, which must not stop a known machine
        manager.upgrade(None)
        assert release.find(root) == new_release
