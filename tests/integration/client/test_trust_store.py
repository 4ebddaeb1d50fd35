"""The trust store: persistence, merging between processes, and damaged files."""

import contextlib
import fcntl
import os
import resource
import stat
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from unibus.client._state.trust_store import TrustStore
from unibus.crypto.encoding import b64u
from unibus.crypto.heads import EMPTY, Head
from unibus.errors import KeyStoreError, WrongBusError

BUS, OTHER = b64u(b"\1" * 32), b64u(b"\2" * 32)


def head(sequence: int, mark: int = 7) -> Head:
    return Head(sequence, bytes([mark]) * 32)


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "made" / "on" / "demand" / "state.json"


def remembering(path: Path, **heads: Head) -> TrustStore:
    memory = TrustStore(path)
    memory.pin_bus(BUS)
    for log, known in heads.items():
        memory.remember(log, known)
    memory.save()
    return memory


def test_what_was_remembered_is_there_the_next_time(path: Path) -> None:
    remembering(path, directory=head(3))
    again = TrustStore(path)
    assert (again.bus, again.heads) == (BUS, {"directory": head(3)})
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert [found.name for found in path.parent.iterdir()] == [path.name]


def test_the_newest_head_stays(path: Path) -> None:
    memory = remembering(path, directory=head(3))
    memory.remember("directory", head(2, 9))
    memory.remember("directory", head(3, 9))
    memory.save()
    assert TrustStore(path).heads == {"directory": head(3)}


def test_an_empty_log_is_nothing_to_remember(path: Path) -> None:
    remembering(path, directory=EMPTY)
    assert TrustStore(path).heads == {}


def test_a_bus_is_new_once_and_another_one_is_refused(path: Path) -> None:
    memory = TrustStore(path)
    assert memory.pin_bus(BUS) is True
    assert memory.pin_bus(BUS) is False
    memory.save()
    assert TrustStore(path).pin_bus(BUS) is False
    with pytest.raises(WrongBusError, match="check the address"):
        TrustStore(path).pin_bus(OTHER)


def test_two_processes_of_one_identity_keep_what_each_has_seen(path: Path) -> None:
    one, two = remembering(path), TrustStore(path)
    one.remember("directory", head(5))
    one.remember("room/a", head(1))
    one.save()
    two.remember("directory", head(4))
    two.remember("room/b", head(2))
    two.save()
    assert TrustStore(path).heads == {"directory": head(5), "room/a": head(1), "room/b": head(2)}


def test_a_file_that_became_another_buss_is_not_overwritten(path: Path) -> None:
    mine, theirs = TrustStore(path), TrustStore(path)
    mine.pin_bus(BUS)
    theirs.pin_bus(OTHER)
    theirs.save()
    with pytest.raises(WrongBusError, match="another bus"):
        mine.save()
    assert TrustStore(path).bus == OTHER


def test_without_a_path_nothing_is_written(tmp_path: Path) -> None:
    memory = TrustStore()
    memory.pin_bus(BUS)
    memory.remember("directory", head(1))
    memory.save()
    assert memory.heads == {"directory": head(1)}
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    "content",
    [
        b"",
        b"{",
        b"\xff\xfe",
        b"[]",
        b'{"version":3,"bus":"x","heads":{}}',
        b'{"version":1,"bus":7,"heads":{}}',
        b'{"version":1,"bus":"x","heads":[]}',
        b'{"version":1,"bus":"x","bus":"y","heads":{}}',
        b'{"version":1,"bus":"x","heads":{"directory":[1]}}',
        b'{"version":1,"bus":"x","heads":{"directory":["one","' + b64u(bytes(32)).encode() + b'"]}}',
        b'{"version":1,"bus":"x","heads":{"directory":[1,"short"]}}',
        b'{"version":1,"bus":"x","heads":{"directory":[1,7]}}',
        b'{"version":1,"bus":"x","heads":{"directory":null}}',
        b'{"version":1,"bus":"x","heads":{},"seen":[]}',
        b'{"version":1,"bus":"x","heads":{},"seen":{"room":null}}',
        b'{"version":2,"bus":"x","heads":{},"contradictions":{}}',
        b'{"version":2,"bus":"x","heads":{},"contradictions":[["room","ada",[1,2]]]}',
        b'{"version":2,"bus":"x","heads":{},"contradictions":[["room","ada",[1,2,3],"forbidden","no",null,null]]}',
    ],
)
def test_a_damaged_file_is_named_and_left_alone(tmp_path: Path, content: bytes) -> None:
    path = tmp_path / "state.json"
    path.write_bytes(content)
    with pytest.raises(KeyStoreError, match="move it away"):
        TrustStore(path)
    assert path.read_bytes() == content


def test_a_directory_in_the_files_place_is_named(tmp_path: Path) -> None:
    with pytest.raises(KeyStoreError, match="cannot read"):
        TrustStore(tmp_path)


def test_what_cannot_be_written_is_named_and_leaves_no_half(tmp_path: Path) -> None:
    path = tmp_path / "file" / "state.json"
    memory = TrustStore(path)
    memory.pin_bus(BUS)
    path.parent.write_text("a file where a directory should be")
    with pytest.raises(KeyStoreError, match=r"cannot (read|write)"):
        memory.save()
    assert [found.name for found in tmp_path.iterdir()] == ["file"]


@contextlib.contextmanager
def full_disk() -> Iterator[None]:
    """Make all file writes fail, and expect the block to report it."""
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (0, hard))
    try:
        with pytest.raises(KeyStoreError, match="cannot write"):
            yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))


def test_a_full_disk_leaves_the_old_state_and_no_scrap_beside_it(tmp_path: Path) -> None:
    path = tmp_path / "state.json"
    memory = remembering(path, directory=head(1))
    before = path.read_bytes()
    memory.remember("directory", head(2))
    with full_disk():
        memory.save()
    assert path.read_bytes() == before
    assert list(tmp_path.iterdir()) == [path]


def test_what_a_name_means_is_written_once_the_disk_has_room(path: Path) -> None:
    memory, other = remembering(path), TrustStore(path)
    with full_disk():
        memory.call("ops", "a" * 26)
    other.call("ops", "b" * 26)
    memory.save()
    assert memory.called("ops") == TrustStore(path).called("ops") == "a" * 26


def write_heads(path: str, name: str) -> None:
    """Save 100 heads after a line on stdin. Runs in a child process."""
    trust_store = TrustStore(path)
    trust_store.pin_bus(BUS)
    os.write(sys.stdout.fileno(), b"ready\n")
    sys.stdin.readline()
    for number in range(1, 101):
        trust_store.remember(f"room/{name}{number}", Head(number, bytes(32)))
        trust_store.seen(name).last = number
        trust_store.shown()
        trust_store.save()


def test_processes_that_write_at_once_lose_nothing_of_each_others(path: Path) -> None:
    names = ("a", "b", "c")
    command = [sys.executable, "-c", f"import sys; from {__name__} import write_heads; write_heads(*sys.argv[1:])"]
    with contextlib.ExitStack() as stack:
        processes = [
            stack.enter_context(
                subprocess.Popen([*command, str(path), name], stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=ROOT)
            )
            for name in names
        ]
        for process in processes:
            assert process.stdout is not None
            assert process.stdout.readline() == b"ready\n"
        for process in processes:
            assert process.stdin is not None
            os.write(process.stdin.fileno(), b"go\n")
        assert [process.wait(timeout=60) for process in processes] == [0, 0, 0]
    found = TrustStore(path)
    assert {f"room/{name}{number}" for name in names for number in range(1, 101)} == set(found.heads)
    assert [found.seen(name).last for name in names] == [100, 100, 100]
    assert [each.name for each in path.parent.iterdir()] == [path.name]


def test_who_holds_the_lock_for_ever_is_named(path: Path) -> None:
    remembering(path, directory=head(1))
    memory = TrustStore(path, patience=0.05)
    memory.remember("directory", head(2))
    holder = os.open(path.parent, os.O_RDONLY)
    try:
        fcntl.flock(holder, fcntl.LOCK_EX)
        with pytest.raises(KeyStoreError, match="another process holds"):
            memory.save()
    finally:
        os.close(holder)
    memory.save()
    assert TrustStore(path).heads == {"directory": head(2)}


def test_what_was_shown_is_there_the_next_time(path: Path) -> None:
    memory = remembering(path)
    memory.seen("a" * 26).last = 7
    memory.shown()
    memory.save()
    assert TrustStore(path).seen("a" * 26).last == 7
