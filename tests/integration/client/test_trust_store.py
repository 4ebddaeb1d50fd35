"""The trust store: persistence, merging between processes, and damaged files."""

import asyncio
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
from unibus._errors import WrongBusError
from unibus.client._state.trust_store import TrustStore
from unibus.crypto.encoding import b64u
from unibus.crypto.heads import EMPTY_HEAD, Head
from unibus.errors import KeyStoreError

BUS, OTHER = b64u(b"\1" * 32), b64u(b"\2" * 32)


def head(sequence: int, fill: int = 7) -> Head:
    return Head(sequence, bytes([fill]) * 32)


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "made" / "on" / "demand" / "state.json"


def create_store(path: Path, **heads: Head) -> TrustStore:
    trust_store = TrustStore(path)
    trust_store.pin_bus(BUS)
    for log, log_head in heads.items():
        trust_store.record_head(log, log_head)
    asyncio.run(trust_store.save())
    return trust_store


def test_state_round_trip(path: Path) -> None:
    create_store(path, directory=head(3))
    reloaded = TrustStore(path)
    assert (reloaded.bus, reloaded.heads) == (BUS, {"directory": head(3)})
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert set(path.parent.iterdir()) == {path, Path(f"{path}.lock")}


def test_head_never_decreases(path: Path) -> None:
    trust_store = create_store(path, directory=head(3))
    trust_store.record_head("directory", head(2, 9))
    trust_store.record_head("directory", head(3, 9))
    asyncio.run(trust_store.save())
    assert TrustStore(path).heads == {"directory": head(3)}


def test_empty_head_is_not_stored(path: Path) -> None:
    create_store(path, directory=EMPTY_HEAD)
    assert TrustStore(path).heads == {}


def test_bus_is_pinned_on_first_use(path: Path) -> None:
    trust_store = TrustStore(path)
    assert trust_store.pin_bus(BUS) is True
    assert trust_store.pin_bus(BUS) is False
    asyncio.run(trust_store.save())
    assert TrustStore(path).pin_bus(BUS) is False
    with pytest.raises(WrongBusError, match="check the address"):
        TrustStore(path).pin_bus(OTHER)


def test_save_merges_other_process(path: Path) -> None:
    first, second = create_store(path), TrustStore(path)
    first.record_head("directory", head(5))
    first.record_head("room/a", head(1))
    asyncio.run(first.save())
    second.record_head("directory", head(4))
    second.record_head("room/b", head(2))
    asyncio.run(second.save())
    assert TrustStore(path).heads == {"directory": head(5), "room/a": head(1), "room/b": head(2)}


def test_file_of_other_bus_is_not_overwritten(path: Path) -> None:
    mine, theirs = TrustStore(path), TrustStore(path)
    mine.pin_bus(BUS)
    theirs.pin_bus(OTHER)
    asyncio.run(theirs.save())
    with pytest.raises(WrongBusError, match="another bus"):
        asyncio.run(mine.save())
    assert TrustStore(path).bus == OTHER


def test_in_memory_store_writes_nothing(tmp_path: Path) -> None:
    trust_store = TrustStore()
    trust_store.pin_bus(BUS)
    trust_store.record_head("directory", head(1))
    asyncio.run(trust_store.save())
    assert trust_store.heads == {"directory": head(1)}
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    "content",
    [
        b"",
        b"{",
        b"\xff\xfe",
        b"[]",
        b'{"version":3,"bus":"x","heads":{}}',
        b'{"version":2,"bus":"x","heads":{},"seen":{},"contradictions":[]}',
        b'{"version":4,"bus":7,"heads":{}}',
        b'{"version":4,"bus":"x","heads":[]}',
        b'{"version":4,"bus":"x","heads":{"directory":[1e999,""]}}',
        b'{"version":4,"bus":"x","heads":{"directory":[1]}}',
        b'{"version":4,"bus":"x","heads":{"directory":["one","' + b64u(bytes(32)).encode() + b'"]}}',
        b'{"version":4,"bus":"x","heads":{"directory":[1,"short"]}}',
        b'{"version":4,"bus":"x","heads":{"directory":[1,7]}}',
        b'{"version":4,"bus":"x","heads":{"directory":null}}',
        b'{"version":4,"bus":"x","heads":{},"replay_states":[]}',
        b'{"version":4,"bus":"x","heads":{},"replay_states":{"room":null}}',
        b'{"version":4,"bus":"x","heads":{},"fork_evidence":{}}',
        b'{"version":4,"bus":"x","heads":{},"fork_evidence":[["room","ada",[1,2]]]}',
        b'{"version":4,"bus":"x","heads":{},"fork_evidence":[["room","ada",[1,2,3],"forbidden","no",null,null]]}',
    ],
)
def test_damaged_file_is_rejected_and_kept(tmp_path: Path, content: bytes) -> None:
    path = tmp_path / "state.json"
    path.write_bytes(content)
    with pytest.raises(KeyStoreError, match="move it aside"):
        TrustStore(path)
    assert path.read_bytes() == content


def test_directory_as_path_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(KeyStoreError, match="cannot read"):
        TrustStore(tmp_path)


def test_failed_write_leaves_no_partial_file(tmp_path: Path) -> None:
    path = tmp_path / "file" / "state.json"
    trust_store = TrustStore(path)
    trust_store.pin_bus(BUS)
    path.parent.write_text("a file where a directory should be")
    with pytest.raises(KeyStoreError, match=r"cannot (read|write)"):
        asyncio.run(trust_store.save())
    assert [entry.name for entry in tmp_path.iterdir()] == ["file"]


@contextlib.contextmanager
def full_disk() -> Iterator[None]:
    """Make all file writes fail, and expect the block to report it."""
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (0, hard))
    try:
        with pytest.raises(KeyStoreError, match=r"cannot write .*; free up disk space, or .* --state"):
            yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))


def test_full_disk_keeps_old_state(tmp_path: Path) -> None:
    path = tmp_path / "state.json"
    trust_store = create_store(path, directory=head(1))
    before = path.read_bytes()
    trust_store.record_head("directory", head(2))
    with full_disk():
        asyncio.run(trust_store.save())
    assert path.read_bytes() == before
    assert set(tmp_path.iterdir()) == {path, Path(f"{path}.lock")}


def test_head_is_saved_after_disk_recovers(path: Path) -> None:
    trust_store = create_store(path, directory=head(1))
    trust_store.record_head("directory", head(2))
    with full_disk():
        asyncio.run(trust_store.save())
    asyncio.run(trust_store.save())
    assert TrustStore(path).heads["directory"] == head(2)


def write_heads(path: str, name: str) -> None:
    """Save 100 heads after a line on stdin. Runs in a child process."""
    trust_store = TrustStore(path)
    trust_store.pin_bus(BUS)
    os.write(sys.stdout.fileno(), b"ready\n")
    sys.stdin.readline()
    for number in range(1, 101):
        trust_store.record_head(f"room/{name}{number}", Head(number, bytes(32)))
        trust_store.get_replay_state(name).last_sequence = number
        trust_store.mark_dirty()
        asyncio.run(trust_store.save())


def test_concurrent_writers_lose_nothing(path: Path) -> None:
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
    reloaded = TrustStore(path)
    assert {f"room/{name}{number}" for name in names for number in range(1, 101)} == set(reloaded.heads)
    assert [reloaded.get_replay_state(name).last_sequence for name in names] == [100, 100, 100]
    assert set(path.parent.iterdir()) == {path, Path(f"{path}.lock")}


def test_lock_times_out(path: Path) -> None:
    create_store(path, directory=head(1))
    trust_store = TrustStore(path, lock_timeout=0.05)
    trust_store.record_head("directory", head(2))
    holder = os.open(f"{path}.lock", os.O_RDONLY)
    try:
        fcntl.flock(holder, fcntl.LOCK_EX)
        with pytest.raises(KeyStoreError, match="another process holds"):
            asyncio.run(trust_store.save())
    finally:
        os.close(holder)
    asyncio.run(trust_store.save())
    assert TrustStore(path).heads == {"directory": head(2)}


async def test_event_loop_runs_while_another_process_holds_the_lock(path: Path) -> None:
    trust_store = await asyncio.to_thread(create_store, path)
    trust_store.record_head("directory", head(1))
    holder = os.open(f"{path}.lock", os.O_RDONLY)
    fcntl.flock(holder, fcntl.LOCK_EX)
    asyncio.get_running_loop().call_later(0.1, os.close, holder)
    await trust_store.save()
    assert TrustStore(path).heads == {"directory": head(1)}


async def test_running_process_does_not_undo_an_accepted_rollback(path: Path) -> None:
    running = await asyncio.to_thread(create_store, path, directory=head(5))
    accepting, server = TrustStore(path), TrustStore()
    server.record_head("directory", head(3))
    accepting.accept_rollback({"directory"}, server)
    await accepting.save()
    running.record_head("directory", head(6))
    await running.save()
    assert running.heads == TrustStore(path).heads == {"directory": head(3)}


async def test_known_devices_are_merged_and_outlast_a_rollback(path: Path) -> None:
    running = await asyncio.to_thread(create_store, path, directory=head(5))
    accepting = TrustStore(path)
    accepting.record_known_devices(["a"])
    accepting.accept_rollback({"directory"}, TrustStore())
    await accepting.save()
    running.record_known_devices(["b"])
    await running.save()
    assert running.known_devices == TrustStore(path).known_devices == {"a", "b"}


def stamp_files(path: Path) -> dict[Path, int]:
    return {file: file.stat().st_mtime_ns for file in path.parent.iterdir()}


async def test_unchanged_state_is_not_written_again(path: Path) -> None:
    idle = await asyncio.to_thread(create_store, path, directory=head(5))
    for file in stamp_files(path):
        os.utime(file, ns=(0, 0))
    idle.mark_dirty()
    await idle.save()
    assert set(stamp_files(path).values()) == {0}


async def test_unchanged_process_sees_what_another_has_written(path: Path) -> None:
    idle = await asyncio.to_thread(create_store, path, directory=head(5))
    other = TrustStore(path)
    other.record_known_devices(["a"])
    other.accept_rollback({"directory"}, TrustStore())
    await other.save()
    idle.mark_dirty()
    await idle.save()
    assert (idle.known_devices, idle.generation, idle.heads) == ({"a"}, 1, {})


async def test_unchanged_state_replaces_a_deleted_file(path: Path) -> None:
    idle = await asyncio.to_thread(create_store, path, directory=head(5))
    os.unlink(path)  # noqa: PTH108
    idle.mark_dirty()
    await idle.save()
    assert TrustStore(path).heads == {"directory": head(5)}


def test_replay_state_is_persisted(path: Path) -> None:
    trust_store = create_store(path)
    trust_store.get_replay_state("a" * 26).last_sequence = 7
    trust_store.mark_dirty()
    asyncio.run(trust_store.save())
    assert TrustStore(path).get_replay_state("a" * 26).last_sequence == 7
