"""The broker's key file is created once, is private, and never appears in errors."""

import os
import stat
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from unibus.crypto.nkeys import encode_seed
from unibus.errors import KeyStoreError
from unibus.server.broker.external.key_file import KEY_FILE_NAME, load_or_create_keys
from unibus.server.broker.settings.keys import BrokerKeys


def public_keys(keys: BrokerKeys) -> list[str]:
    return [keys.issuer.public, keys.auth.public, keys.core.public, keys.system.public, keys.curve_public]


def test_keys_are_created_once_and_private(tmp_path: Path) -> None:
    keys = load_or_create_keys(tmp_path, os.urandom)
    assert public_keys(load_or_create_keys(tmp_path, os.urandom)) == public_keys(keys)
    assert len(set(public_keys(keys))) == 5
    assert [path.name for path in tmp_path.iterdir()] == [KEY_FILE_NAME]
    assert stat.S_IMODE((tmp_path / KEY_FILE_NAME).stat().st_mode) == 0o600


def test_unknown_member_is_ignored(tmp_path: Path) -> None:
    keys, path = load_or_create_keys(tmp_path, os.urandom), tmp_path / KEY_FILE_NAME
    path.write_text(path.read_text().replace("{", '{"later":"x",'))
    assert public_keys(load_or_create_keys(tmp_path, os.urandom)) == public_keys(keys)


def test_permissive_umask_is_ignored(tmp_path: Path) -> None:
    before = os.umask(0)
    try:
        load_or_create_keys(tmp_path, os.urandom)
    finally:
        os.umask(before)
    assert stat.S_IMODE((tmp_path / KEY_FILE_NAME).stat().st_mode) == 0o600


def test_concurrent_creation_yields_same_keys(tmp_path: Path) -> None:
    with ThreadPoolExecutor(16) as pool:
        key_sets = {
            tuple(public_keys(keys))
            for keys in pool.map(lambda _: load_or_create_keys(tmp_path, os.urandom), range(64))
        }
    assert len(key_sets) == 1
    assert [path.name for path in tmp_path.iterdir()] == [KEY_FILE_NAME]


@pytest.mark.parametrize("mode", [0o640, 0o604, 0o620, 0o602, 0o610, 0o666])
def test_loose_permissions_are_rejected(tmp_path: Path, mode: int) -> None:
    load_or_create_keys(tmp_path, os.urandom)
    (tmp_path / KEY_FILE_NAME).chmod(mode)
    with pytest.raises(KeyStoreError, match="chmod 600"):
        load_or_create_keys(tmp_path, os.urandom)


def _create_symlink(path: Path) -> None:
    load_or_create_keys(path.parent.parent, os.urandom)
    path.symlink_to(path.parent.parent / KEY_FILE_NAME)


@pytest.mark.parametrize(
    ("create", "expected"),
    [
        (_create_symlink, "cannot read or create"),
        (lambda path: path.mkdir(), "cannot read or create"),
        (lambda path: os.mkfifo(path, 0o600), "not a regular file owned by you"),
    ],
)
def test_non_regular_file_is_rejected(tmp_path: Path, create: Callable[[Path], object], expected: str) -> None:
    home = tmp_path / "home"
    home.mkdir()
    create(home / KEY_FILE_NAME)
    with pytest.raises(KeyStoreError, match=expected):
        load_or_create_keys(home, os.urandom)


def test_corrupt_file_is_rejected_without_leaking(tmp_path: Path) -> None:
    keys = load_or_create_keys(tmp_path, os.urandom)
    path = tmp_path / KEY_FILE_NAME
    content = path.read_text()
    seed = encode_seed("U", keys.core.seed)
    for corrupt in (
        "",
        "{}",
        "[]",
        content[:-20],
        content.replace(seed, seed[:-1] + ("A" if seed[-1] == "B" else "B")),
        content.replace("core", "xore"),
    ):
        path.write_text(corrupt)
        with pytest.raises(KeyStoreError, match="is not a valid key file") as exc_info:
            load_or_create_keys(tmp_path, os.urandom)
        assert seed[2:20] not in repr(exc_info.value)
        assert exc_info.value.__cause__ is None


def test_missing_directory_is_reported(tmp_path: Path) -> None:
    with pytest.raises(KeyStoreError, match="no such file"):
        load_or_create_keys(tmp_path / "nowhere", os.urandom)
