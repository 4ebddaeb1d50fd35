"""The data directory: permissions, the bootstrap token and crash recovery."""

import fcntl
import re
from pathlib import Path

import pytest

from tests.support.full_disk import full_disk
from unibus._errors import StartupError, StorageUnavailableError
from unibus.errors import UpgradeRequiredError
from unibus.server.data_dir import FORMAT_FILE, RESTORED_DIR, STORE_FILE, TOKEN_FILE, DataDir
from unibus.server.store.sqlite.files import SIDECAR_SUFFIXES


@pytest.mark.parametrize("mode", [0o777, 0o1777, 0o770, 0o702])
def test_writable_directory_is_rejected_untouched(tmp_path: Path, mode: int) -> None:
    path = tmp_path / "data"
    path.mkdir()
    path.chmod(mode)
    with pytest.raises(StartupError, match="writable by other users"), DataDir(path):
        pass
    assert list(path.iterdir()) == []


@pytest.mark.parametrize("data", ["unibus.sqlite3", "replica.sqlite3", "blobs/held/x", "nats/x", "restored/nats/x"])
@pytest.mark.parametrize("marker", [(), ("format-2",)], ids=["unmarked", "older"])
def test_older_format_is_rejected_untouched(tmp_path: Path, data: str, marker: tuple[str, ...]) -> None:
    for name in (data, "backup/leftover", *marker):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    before = set(tmp_path.rglob("*"))
    with pytest.raises(StartupError, match="written by an incompatible version of unibus"), DataDir(tmp_path):
        pass
    assert set(tmp_path.rglob("*")) == before


@pytest.mark.parametrize("files", [["unibus.db"], ["jetstream/x"], ["unibus.db", "blobs/x", "jetstream/x"]])
def test_foreign_directory_is_rejected_untouched(tmp_path: Path, files: list[str]) -> None:
    for name in (*files, "backup/theirs"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    before = set(tmp_path.rglob("*"))
    with pytest.raises(StartupError, match="another program, such as the Go membershipd"), DataDir(tmp_path):
        pass
    assert set(tmp_path.rglob("*")) == before


def test_foreign_file_does_not_stop_an_existing_node(tmp_path: Path) -> None:
    with DataDir(tmp_path):
        (tmp_path / "copy.db").touch()
    DataDir(tmp_path).check_format()


@pytest.mark.parametrize("others", [(), (STORE_FILE,), (STORE_FILE, "format-3")])
def test_newer_format_is_rejected_untouched(tmp_path: Path, others: tuple[str, ...]) -> None:
    for name in ("format-10", *others):
        (tmp_path / name).touch()
    with (
        pytest.raises(UpgradeRequiredError, match=r"a newer unibus wrote.*format 10.*: upgrade this node$"),
        DataDir(tmp_path),
    ):
        pass
    assert {path.name for path in tmp_path.iterdir()} == {"format-10", *others}


def test_directory_without_a_bus_gets_the_current_format(tmp_path: Path) -> None:
    (tmp_path / "node.crt").touch()
    (tmp_path / "nats" / "lost+found").mkdir(parents=True)  # a separate disk for messages
    (tmp_path / "blobs").mkdir()
    with DataDir(tmp_path):
        (tmp_path / STORE_FILE).touch()
    with DataDir(tmp_path) as data_dir:
        assert data_dir.has_data


def test_invalid_path_gets_no_chown_hint(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with (
        pytest.raises(StartupError, match=r"not a directory; use another --data-dir$"),
        DataDir(tmp_path / "file/data"),
    ):
        pass


@pytest.mark.parametrize("mode", [0o700, 0o755])
def test_readable_directory_is_accepted(tmp_path: Path, mode: int) -> None:
    path = tmp_path / "data"
    path.mkdir()
    path.chmod(mode)
    with DataDir(path) as data_dir:
        assert data_dir.bootstrap_token() == data_dir.bootstrap_token()


def test_empty_token_is_regenerated(tmp_path: Path) -> None:
    with DataDir(tmp_path / "data") as data_dir:
        data_dir.token_path.touch(0o600)
        token = data_dir.bootstrap_token()
        assert re.fullmatch("bootstrap_[0-9a-f]{64}", token)
        assert (tmp_path / "data" / TOKEN_FILE).read_text() == token + "\n"
        assert data_dir.token_path.stat().st_mode & 0o777 == 0o600


def test_lock_works_on_a_full_disk(tmp_path: Path) -> None:
    with full_disk(), DataDir(tmp_path / "data") as data_dir:
        with pytest.raises(StorageUnavailableError, match="cannot read or write the bootstrap token"):
            data_dir.bootstrap_token()
        with pytest.raises(StartupError, match="process unknown"), DataDir(data_dir.path):
            pass
    with DataDir(tmp_path / "data") as data_dir:
        assert re.fullmatch("bootstrap_[0-9a-f]{64}", data_dir.bootstrap_token())


def test_restore_removes_stale_journal_files(tmp_path: Path) -> None:
    restored = tmp_path / "data" / RESTORED_DIR
    restored.mkdir(0o700, parents=True)
    (tmp_path / "data").chmod(0o700)
    (tmp_path / "data" / FORMAT_FILE).touch()
    (restored / STORE_FILE).write_text("restored")
    for companion in SIDECAR_SUFFIXES:
        (tmp_path / "data" / (STORE_FILE + companion)).write_text("of another store")
    with DataDir(tmp_path / "data") as data_dir:
        assert [file.name for file in data_dir.path.glob(f"{STORE_FILE}*")] == [STORE_FILE]
        assert (data_dir.path / STORE_FILE).read_text() == "restored"


CONVERSION_RENAMES = (
    ("converting", "converted"),
    ("nats", "nats-before-kv"),
    *((f"converted/{name}", name) for name in ("kv-store", "nats", "replica.sqlite3")),
)


@pytest.mark.parametrize("completed", range(len(CONVERSION_RENAMES) + 1))
def test_interrupted_conversion_is_rolled_back_or_completed(tmp_path: Path, completed: int) -> None:
    old, new = {FORMAT_FILE, "unibus.sqlite3", "nats/old"}, {"kv-store", "nats/new", "replica.sqlite3"}
    for name in (*old, *(f"converting/{name}" for name in new)):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    for source, target in CONVERSION_RENAMES[:completed]:
        (tmp_path / source).rename(tmp_path / target)
    with DataDir(tmp_path):
        files = {str(path.relative_to(tmp_path)) for path in tmp_path.rglob("*") if path.is_file()} - {"lock"}
    assert files == ({FORMAT_FILE, "unibus.sqlite3", "nats-before-kv/old", *new} if completed else old)


def test_undo_link_cannot_fetch_a_file_from_outside(tmp_path: Path) -> None:
    data, identity = tmp_path / "data", tmp_path / "identity"
    data.mkdir(0o700)
    identity.touch()
    (data / "stolen.undo").symlink_to(identity)
    with DataDir(data):
        assert identity.exists()
        assert {path.name for path in data.iterdir()} == {FORMAT_FILE, "lock"}


def test_lock_is_the_flock_of_earlier_releases(tmp_path: Path) -> None:
    lock = tmp_path / "lock"
    lock.touch()
    with lock.open() as earlier:
        with DataDir(tmp_path), pytest.raises(BlockingIOError):
            fcntl.flock(earlier, fcntl.LOCK_EX | fcntl.LOCK_NB)
        fcntl.flock(earlier, fcntl.LOCK_EX | fcntl.LOCK_NB)
        lock.write_text("1234\n")
        with pytest.raises(StartupError, match=r"\(process 1234\) uses"), DataDir(tmp_path):
            pass
    assert lock.read_text() == "1234\n"
