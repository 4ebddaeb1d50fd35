"""Tests for packing wheels and switching releases. `make test-deploy` builds and runs real ones."""

import contextlib
import mmap
import shutil
import sqlite3
import sys
import zipfile
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from unibus.deploy import release
from unibus.errors import ConstraintError, InvalidInputError
from unibus.server.data_dir import FORMAT_FILE, STORE_FILE


def create_release(root: Path, name: str) -> Path:
    path = root / "releases" / name
    (path / "bin").mkdir(parents=True)
    (path / "bin/python").write_text(f'#!/bin/sh\nexec "{sys.executable}" "$@"\n')
    (path / "bin/python").chmod(0o755)
    (path / "complete").touch()
    return path


def set_store_version(data: Path, version: int) -> None:
    with contextlib.closing(sqlite3.connect(data / STORE_FILE)) as db:
        db.execute(f"PRAGMA user_version = {version}")


def test_wheel_is_reproducible_and_carries_its_pins(tmp_path: Path) -> None:
    first = release.write_wheel(tmp_path).read_bytes()
    wheel = release.write_wheel(tmp_path)
    assert wheel.read_bytes() == first
    names = {pin.name for pin in release.read_pins(wheel)}
    assert "nats-py" in names
    assert "pytest" not in names
    wheel.write_bytes(first[:1000])
    with pytest.raises(InvalidInputError, match="is not a wheel of unibus"):
        release.read_pins(wheel)


def test_wheel_has_the_whole_package_and_no_stray_files(tmp_path: Path) -> None:
    package = shutil.copytree(
        ROOT / "src/unibus", tmp_path / "src/unibus", ignore=shutil.ignore_patterns("__py*", ".*")
    )
    expected = {str(path.relative_to(package.parent)) for path in package.rglob("*") if path.is_file()}
    for name in ("deploy", "pyproject.toml", "requirements.lock"):
        (tmp_path / name).symlink_to(ROOT / name)
    for name in ("backup.key", "errors.py~", ".cache/a.json", "cli/.env", "local_files/bootstrap-token"):
        (package / name).parent.mkdir(exist_ok=True)
        (package / name).touch()
    with zipfile.ZipFile(release.write_wheel(tmp_path, tmp_path)) as wheel:
        assert {name for name in wheel.namelist() if not name.startswith(("unibus-", "unibus/_source/"))} == expected


def test_release_in_use_is_not_pruned(tmp_path: Path) -> None:
    used = create_release(tmp_path, "used")
    with (used / "bin/python").open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ):
        release.prune(tmp_path)
    assert (used / "complete").exists()
    release.prune(tmp_path)
    assert not used.exists()


def upgrade(root: Path, *releases: Path) -> None:
    for path in releases:
        release.switch(root, path, root / "data")
        release.confirm(root)


def switch_back(root: Path, stop: Callable[[], None] = lambda: None) -> Path | None:
    """Go back, and return the release that was started."""
    started: list[Path | None] = []
    release.switch_back(root, root / "data", stop, lambda: started.append(release.find(root)))
    return started.pop()


def test_switch_prune_and_switch_back(tmp_path: Path) -> None:
    releases = [create_release(tmp_path, name) for name in "abc"]
    upgrade(tmp_path, *releases, releases[2])
    release.prune(tmp_path)
    assert sorted(tmp_path.glob("releases/*")) == releases[1:]
    assert switch_back(tmp_path) == releases[1]
    with pytest.raises(ConstraintError, match="no previous release"):
        switch_back(tmp_path, stop=lambda: pytest.fail("the node was stopped"))


def test_failed_releases_displace_no_good_one(tmp_path: Path) -> None:
    first, second, *failed = (create_release(tmp_path, name) for name in "abcd")
    upgrade(tmp_path, first, second)
    for path in failed:
        release.switch(tmp_path, path)
    release.prune(tmp_path)
    assert [switch_back(tmp_path), switch_back(tmp_path)] == [second, first]


def test_return_to_the_fallback_by_an_upgrade_keeps_the_previous_release(tmp_path: Path) -> None:
    first, second, failed = (create_release(tmp_path, name) for name in "abc")
    upgrade(tmp_path, first, second)
    release.switch(tmp_path, failed)
    upgrade(tmp_path, second)
    assert switch_back(tmp_path) == first


def test_switch_back_needs_readable_data_and_an_interpreter(tmp_path: Path) -> None:
    old, new, data = create_release(tmp_path, "old"), create_release(tmp_path, "new"), tmp_path / "data"
    data.mkdir()
    (data / FORMAT_FILE).touch()
    set_store_version(data, 1)
    upgrade(tmp_path, old, new)
    started: list[Path | None] = []
    with pytest.raises(ConstraintError, match="the SQLite store was migrated from format 1 to 2"):
        release.switch_back(
            tmp_path, data, lambda: set_store_version(data, 2), lambda: started.append(release.find(tmp_path))
        )
    assert started == [new]
    (old / "bin/python").unlink()
    with pytest.raises(ConstraintError, match="its Python has been replaced"):
        switch_back(tmp_path)
    assert release.find(tmp_path) == new
