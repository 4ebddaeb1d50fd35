"""This version reads and extends what every release wrote."""

import asyncio
import shutil
from pathlib import Path

import pytest
from packaging.version import Version

import unibus.sync
from tests.frozen import events, remote, scenario, server, services
from tests.frozen.archives import FROZEN, freeze_server, hash_vectors, unpack
from tests.support.restore import restore_backdated

VERSIONS = sorted((path.parent.name for path in FROZEN.glob("*/vectors.txt")), key=Version)
pytestmark = pytest.mark.timeout(300)


def choose_marks(version: str) -> list[pytest.MarkDecorator]:
    """CI opens the oldest and the newest data, and `make release` that of the releases in between."""
    if version in {VERSIONS[0], VERSIONS[-1]}:
        return []
    # A patch release has the formats of its minor release.
    return [pytest.mark.release if version.endswith(".0") else pytest.mark.slow]


each_version = pytest.mark.parametrize("version", [pytest.param(it, marks=choose_marks(it)) for it in VERSIONS])


@pytest.mark.parametrize("version", VERSIONS)
def test_released_vectors_are_unchanged(version: str) -> None:
    current = set(hash_vectors())
    released = (FROZEN / version / "vectors.txt").read_text().splitlines()
    assert [line for line in released if line not in current] == []


@pytest.mark.system
@each_version
def test_sqlite_directory_and_program_files(version: str, tmp_path: Path) -> None:
    unpack(FROZEN / version / "sqlite.tar.xz", tmp_path)
    with scenario.run_node(tmp_path) as home:
        scenario.check_and_extend(home)
        scenario.check_programs(home)
        with unibus.sync.connect(home.url, home.path / "laptop.nk") as client:
            keys = {message.text: message.idempotency_key for message in client.room("ops").history()}
        assert keys["order"] == "order-17"


@pytest.mark.slow
@pytest.mark.parametrize("version", [it for it in VERSIONS if not it.startswith("0.1.")])
def test_hosted_user_and_nightly_backup(version: str, tmp_path: Path) -> None:
    unpack(FROZEN / version / "sqlite.tar.xz", tmp_path)
    with scenario.run_node(tmp_path) as home:
        services.check_hosted_user(home)
    services.check_restore(home, tmp_path / "new")


@pytest.mark.system
@each_version
def test_kv_directory(version: str, tmp_path: Path) -> None:
    unpack(FROZEN / version / "kv.tar.xz", tmp_path)
    with scenario.run_node(tmp_path) as home:
        scenario.check_and_extend(home)


@pytest.mark.system
@each_version
def test_backup(version: str, tmp_path: Path) -> None:
    unpack(FROZEN / version / "kv.tar.xz", tmp_path)
    shutil.rmtree(tmp_path / "data")
    asyncio.run(restore_backdated(tmp_path / "home" / "bus.backup", tmp_path / "data"))
    with scenario.run_node(tmp_path) as home:
        scenario.check_and_extend(home)


@pytest.mark.system
@pytest.mark.parametrize("source", ["data directory", "backup"])
@pytest.mark.parametrize("version", [it for it in VERSIONS if (FROZEN / it / "remote.tar.xz").exists()])
def test_node_ca_and_delayed_jobs(version: str, source: str, tmp_path: Path) -> None:
    unpack(FROZEN / version / "remote.tar.xz", tmp_path)
    if source == "backup":
        shutil.rmtree(tmp_path / "data")
        asyncio.run(restore_backdated(tmp_path / "home" / "bus.backup", tmp_path / "data"))
    with remote.run_node(tmp_path) as home:
        remote.check(home)


@pytest.mark.system
@pytest.mark.parametrize("version", [it for it in VERSIONS if (FROZEN / it / "events.tar.xz").exists()])
def test_declared_queue_keyed_job_and_outbox(version: str, tmp_path: Path) -> None:
    unpack(FROZEN / version / "events.tar.xz", tmp_path)
    with scenario.run_node(tmp_path) as home:
        events.check(home)


@pytest.fixture(scope="module", params=[*(it for it in VERSIONS if not it.startswith(("0.1.", "0.2."))), "unreleased"])
def server_archive(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A release's whole server, or the one that `make freeze` would write now."""
    if request.param != "unreleased":
        return FROZEN / str(request.param) / "server.tar.xz"
    scratch = tmp_path_factory.mktemp("freeze")
    freeze_server(scratch / "base", scratch / "server.tar.xz")
    shutil.rmtree(scratch / "base")  # so that nothing can depend on it
    return scratch / "server.tar.xz"


@pytest.mark.slow
def test_whole_server_and_hooks(server_archive: Path, tmp_path: Path) -> None:
    unpack(server_archive, tmp_path)
    server.check(tmp_path / "home")


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_whole_servers_backup(server_archive: Path, tmp_path: Path) -> None:
    unpack(server_archive, tmp_path)
    server.check_restore(tmp_path / "home", tmp_path / "new")
