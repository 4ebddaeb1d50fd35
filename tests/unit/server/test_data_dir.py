"""The data directory: permissions, the bootstrap token and crash recovery."""

import os
from pathlib import Path

import pytest

from tests.support.full_disk import full_disk
from unibus.errors import StartupError, StorageUnavailableError
from unibus.server.data_dir import RESTORED, STORE, TOKEN, DataDir, unsafe
from unibus.server.store.sqlite.files import COMPANIONS


@pytest.mark.parametrize("mode", [0o777, 0o1777, 0o770, 0o702])
def test_a_directory_that_others_may_write_in_is_refused_and_left_alone(tmp_path: Path, mode: int) -> None:
    path = tmp_path / "data"
    path.mkdir()
    path.chmod(mode)
    with pytest.raises(StartupError, match="writable by other users"), DataDir(path):
        pass
    assert list(path.iterdir()) == []


def test_a_directory_that_cannot_be_is_not_to_be_made_anybodys_own(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with (
        pytest.raises(StartupError, match=r"not a directory; use another --data-dir$"),
        DataDir(tmp_path / "file/data"),
    ):
        pass


@pytest.mark.parametrize("mode", [0o700, 0o755])
def test_one_that_others_may_at_most_read_is_taken(tmp_path: Path, mode: int) -> None:
    path = tmp_path / "data"
    path.mkdir()
    path.chmod(mode)
    with DataDir(path) as held:
        assert held.bootstrap_token() == held.bootstrap_token()


def test_a_directory_of_another_user_is_for_that_user_also_where_root_asks(tmp_path: Path) -> None:
    tmp_path.chmod(0o700)
    facts = tmp_path.stat()
    theirs = os.stat_result((*facts[:4], 998, *facts[5:]))
    assert [unsafe(tmp_path, theirs, user) for user in (998, 0, 1000)] == [
        None,
        *[f"{tmp_path} belongs to another user (uid 998): run this as that user"] * 2,
    ]


def test_a_token_whose_writing_was_cut_off_is_made_anew(tmp_path: Path) -> None:
    with DataDir(tmp_path / "data") as held:
        held.token_path.touch(0o600)
        token = held.bootstrap_token()
        assert len(token) == 43
        assert (tmp_path / "data" / TOKEN).read_text() == token + "\n"
        assert held.token_path.stat().st_mode & 0o777 == 0o600


def test_a_full_disk_keeps_nobody_from_holding_the_directory_and_is_named_by_who_needs_room(tmp_path: Path) -> None:
    with full_disk(), DataDir(tmp_path / "data") as held:
        with pytest.raises(StorageUnavailableError, match="cannot read or write the bootstrap token"):
            held.bootstrap_token()
        with pytest.raises(StartupError, match="process unknown"), DataDir(held.path):
            pass
    with DataDir(tmp_path / "data") as held:
        assert len(held.bootstrap_token()) == 43


def test_a_restored_store_does_not_get_what_a_killed_daemon_left_beside_the_one_before(tmp_path: Path) -> None:
    restored = tmp_path / "data" / RESTORED
    restored.mkdir(0o700, parents=True)
    (tmp_path / "data").chmod(0o700)
    (restored / STORE).write_text("restored")
    for companion in COMPANIONS:
        (tmp_path / "data" / (STORE + companion)).write_text("of another store")
    with DataDir(tmp_path / "data") as held:
        assert [file.name for file in held.path.glob(f"{STORE}*")] == [STORE]
        assert (held.path / STORE).read_text() == "restored"
