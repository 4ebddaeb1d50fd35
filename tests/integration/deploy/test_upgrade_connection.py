"""An upgrade goes back if a service can connect only with the old release, even if the service keeps running."""

import shutil
from pathlib import Path

import pytest

from tests.support.bus import run_bus_sync
from tests.support.cli import UNIBUS, CliUser
from tests.support.impostor import NODE_HOST, REMOTE_HOST
from tests.support.paths import ROOT
from unibus._errors import StartupError
from unibus.client._http.line import ALLOW_PLAINTEXT
from unibus.deploy import release
from unibus.deploy.ports import free_ports
from unibus.ops.systemd import host
from unibus.ops.systemd.host import UnitState
from unibus.ops.systemd.manager import ServiceManager
from unibus.ops.systemd.units import Service

OLD = "0.10.0-0123456789ab-012345"
NEW = "1.0.0-0123456789ab-012345"


def add_release(root: Path, name: str, variables: str = "") -> Path:
    """Add a release that runs today's `unibus` with `variables`."""
    path = root / "releases" / name
    shutil.copytree(ROOT / "deploy", path / "lib/python3/site-packages/unibus/_source/deploy")
    (path / "bin").mkdir()
    (path / "bin/unibus").write_text(f'#!/bin/sh\n{variables} exec {UNIBUS} "$@"\n')
    (path / "bin/unibus").chmod(0o700)
    (path / "complete").touch()
    return path


@pytest.fixture
def machine(tmp_path: Path) -> CliUser:
    return CliUser(tmp_path / "machine")


@pytest.fixture
def manager(machine: CliUser, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ServiceManager:
    """A manager whose units always run. Its old release connects in cleartext, and its new release does not."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(machine.home / ".config"))
    monkeypatch.setattr(host, "environment", lambda: machine.environment)
    monkeypatch.setattr(host, "systemctl", lambda *_: "")
    monkeypatch.setattr(host, "try_systemctl", lambda *_: True)
    monkeypatch.setattr(host, "show", lambda _: UnitState("active"))
    monkeypatch.setattr(host, "wait", lambda *_: True)
    monkeypatch.setattr(host, "WATCH_SECONDS", 0)
    monkeypatch.setattr(release, "runs", lambda _: True)
    manager = ServiceManager(tmp_path / "services", print)
    release.set_link(manager.root, release.CURRENT, add_release(manager.root, OLD, f"{ALLOW_PLAINTEXT}=1"))
    new = add_release(manager.root, NEW)
    monkeypatch.setattr(manager, "_build", lambda _: new)
    return manager


def install(manager: ServiceManager, machine: CliUser, port: int, kind: str) -> Service:
    """Create the bus, and install a service whose profile takes the node for another machine."""
    machine.run_ok("--url", f"http://127.0.0.1:{port}", "init", "ada")
    machine.environment[ALLOW_PLAINTEXT] = "1"  # in the shell, which must not count for the service
    machine.run_ok("--url", f"http://{REMOTE_HOST}:{port}", "profile", "save")
    service = manager.services[kind] = Service(kind, kind, "default", digest="installed")
    return service


def get_current(manager: ServiceManager) -> str:
    return (manager.root / release.CURRENT).resolve().name


def test_node_without_encryption(manager: ServiceManager, machine: CliUser) -> None:
    with run_bus_sync(machine.home) as bus:  # on loopback, so it has no CA, like an old node
        install(manager, machine, bus.ports[0], "backup")
        with pytest.raises(StartupError, match=f"went back to {OLD}.* cannot connect: .*upgrade the node"):
            manager.upgrade(None)
    assert get_current(manager) == OLD


@pytest.mark.slow
def test_service_that_allows_cleartext_is_upgraded(manager: ServiceManager, machine: CliUser) -> None:
    with run_bus_sync(machine.home) as bus:
        service = install(manager, machine, bus.ports[0], "ui")
        manager.settings_path(service).write_text(f"# a VPN\n{ALLOW_PLAINTEXT}='1'\n")
        manager.upgrade(None)
    assert get_current(manager) == NEW


@pytest.mark.slow
def test_node_without_the_relay(manager: ServiceManager, machine: CliUser) -> None:
    (port,) = free_ports(1)
    with run_bus_sync(machine.home, "--http-bind", f"{NODE_HOST}:{port}", "--nats-relay", "off"):
        install(manager, machine, port, "ui")
        with pytest.raises(StartupError, match=f"went back to {OLD}.* cannot connect: .*--nats-relay on"):
            manager.upgrade(None)
    assert get_current(manager) == OLD


def test_service_that_connects_with_neither_release_does_not_stop_an_upgrade(manager: ServiceManager) -> None:
    manager.services["ui"] = Service("ui", "ui", "deleted", digest="installed")
    manager.upgrade(None)
    assert get_current(manager) == NEW
