"""Permissions and validation of the SQLite engine's files."""

import os
import sqlite3
import stat
from collections.abc import Iterator
from pathlib import Path

import pytest

from unibus._errors import StartupError, StorageUnavailableError
from unibus.server.store.interface import Append
from unibus.server.store.sqlite.engine import SqliteStore
from unibus.server.store.sqlite.files import create_private


@pytest.fixture(params=[0o000, 0o022, 0o077], ids="umask {:03o}".format)
def umask(request: pytest.FixtureRequest) -> Iterator[None]:
    before = os.umask(request.param)
    yield
    os.umask(before)


def modes(directory: Path) -> dict[str, str]:
    """Map each name in a directory to its octal mode."""
    return {file.name: f"{stat.S_IMODE(file.stat().st_mode):o}" for file in directory.iterdir()}


@pytest.mark.usefixtures("umask")
async def test_files_are_private_under_any_umask(tmp_path: Path) -> None:
    path = tmp_path / "data" / "store.db"
    store = await SqliteStore.open(path)
    await store.append(Append("log", 1, b"v"))
    file_modes = modes(path.parent)
    await store.close()
    assert file_modes == {"store.db": "600", "store.db-wal": "600", "store.db-shm": "600"}
    assert modes(tmp_path) == {"data": "700"}


@pytest.mark.usefixtures("umask")
def test_file_is_private_from_creation(tmp_path: Path) -> None:
    create_private(tmp_path / "data" / "store.db")
    assert modes(tmp_path / "data") == {"store.db": "600"}


async def test_loose_permissions_are_fixed(tmp_path: Path) -> None:
    path = tmp_path / "store.db"
    await (await SqliteStore.open(path)).close()
    path.chmod(0o666)
    store = await SqliteStore.open(path)
    await store.append(Append("log", 1, b"v"))
    file_modes = modes(tmp_path)
    await store.close()
    assert file_modes == {"store.db": "600", "store.db-wal": "600", "store.db-shm": "600"}


async def test_non_regular_files_are_rejected(tmp_path: Path) -> None:
    (tmp_path / "target").touch()
    (tmp_path / "link").symlink_to(tmp_path / "target")
    (tmp_path / "dangling").symlink_to(tmp_path / "elsewhere")
    (tmp_path / "directory").mkdir()
    os.mkfifo(tmp_path / "pipe")
    (tmp_path / "plain").touch()
    for name in ("link", "dangling", "directory", "pipe", "plain/store.db"):
        with pytest.raises(StartupError, match=r"^cannot use .* as the store: [a-z ]+; fix it or use another path$"):
            await SqliteStore.open(tmp_path / name)
    assert (tmp_path / "target").read_bytes() == b""
    assert not (tmp_path / "elsewhere").exists()


async def test_foreign_database_is_rejected_untouched(tmp_path: Path) -> None:
    path = tmp_path / "store.db"
    with sqlite3.connect(path) as foreign:
        foreign.execute("CREATE TABLE logs (id INTEGER PRIMARY KEY, name BLOB)")
    foreign.close()
    path.chmod(0o644)
    before = path.read_bytes()
    with pytest.raises(StartupError, match="not a unibus store"):
        await SqliteStore.open(path)
    assert path.read_bytes() == before
    assert modes(tmp_path) == {"store.db": "644"}


async def test_non_database_is_rejected_untouched(tmp_path: Path) -> None:
    path = tmp_path / "store.db"
    path.write_text("the only copy of somebody's thesis\n" * 100)
    before = path.read_bytes()
    with pytest.raises(StartupError, match="not a unibus store"):
        await SqliteStore.open(path)
    assert path.read_bytes() == before


async def test_damaged_file_is_reported(tmp_path: Path) -> None:
    path = tmp_path / "store.db"
    store = await SqliteStore.open(path)
    for position in range(1, 101):
        await store.append(Append("log", position, b"v" * 5000))
    await store.close()
    with path.open("r+b") as file:
        file.seek(2 * 4096)
        file.write(b"\xa5" * (path.stat().st_size - 2 * 4096))
    store = await SqliteStore.open(path)
    try:
        with pytest.raises(StorageUnavailableError, match="damaged"):
            await store.entries("log", 0, 1000)
        with pytest.raises(StorageUnavailableError, match="damaged"):
            await store.append(Append("log", 101, b"v"))
        status = await store.status()
        assert "damaged" in str(status.reasons)
        assert [reason.code for reason in status.reasons] == ["data-damaged"]
    finally:
        await store.close()
