"""Tests for atomic multi-file writes and the permissions of secrets."""

import os
import signal
import stat
import subprocess
import sys
import time
from pathlib import Path

import pytest

from unibus.deploy.cluster.staging import NewFile, finish_pending, lock_directory, read, write
from unibus.errors import KeyStoreError

OLD = {"out/a/x.crt": b"old crt", "out/a/x.key": b"old key", "tls/ca.crt": b"old ca"}
NEW = {
    name: NewFile(content.replace(b"old", b"new"), secret=name.endswith(".key"))
    for name, content in {**OLD, "secrets/new.key": b"old"}.items()
}
WRITER = """
import itertools, pathlib, sys
from unibus.deploy.cluster.staging import NewFile, lock_directory, write
base = pathlib.Path(sys.argv[1])
for number in itertools.count():
    with lock_directory(base, base / "secrets"):
        write(base, base / "secrets", {f"out/{n}": NewFile(b"%d" % number, secret=True) for n in range(20)})
    if number == 0:
        print("started", flush=True)
"""


def contents(base: Path, names: dict[str, NewFile] | dict[str, bytes]) -> dict[str, bytes | None]:
    return {name: read(base / name) for name in names}


@pytest.fixture
def base(tmp_path: Path) -> Path:
    for name, content in OLD.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_bytes(content)
    return tmp_path


def test_modes_ignore_umask(base: Path) -> None:
    old = os.umask(0o777)
    try:
        os.umask(0)
        with lock_directory(base, base / "secrets"):
            write(base, base / "secrets", NEW)
    finally:
        os.umask(old)
    assert contents(base, NEW) == {name: file.content for name, file in NEW.items()}
    modes = {name: stat.S_IMODE((base / name).stat().st_mode) for name in NEW}
    assert modes == {name: 0o600 if file.secret else 0o644 for name, file in NEW.items()}
    assert stat.S_IMODE((base / "secrets").stat().st_mode) == 0o700
    assert sorted(path.name for path in (base / "secrets").iterdir()) == [".lock", "new.key"]


def test_crash_while_staging_keeps_old_files(base: Path) -> None:
    with lock_directory(base, base / "secrets"):
        pass
    staged = base / "secrets" / ".staged" / "out" / "a"
    staged.mkdir(parents=True)
    (staged / "x.crt").write_bytes(b"half")
    with lock_directory(base, base / "secrets"):
        assert contents(base, OLD) == OLD
    assert not (base / "secrets" / ".staged").exists()


@pytest.mark.parametrize("moved", range(len(NEW) + 1))
def test_crash_while_moving_is_completed(base: Path, moved: int) -> None:
    ready = base / "secrets" / ".ready"
    for number, (name, file) in enumerate(sorted(NEW.items())):
        target = (base if number < moved else ready) / name
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_bytes(file.content)
    ready.mkdir(parents=True, exist_ok=True)
    finish_pending(base, base / "secrets")
    assert contents(base, NEW) == {name: file.content for name, file in NEW.items()}
    assert not ready.exists()


def test_killed_writer_leaves_consistent_set(base: Path) -> None:
    for pause in (0.0, 0.003, 0.007, 0.011):
        process = subprocess.Popen([sys.executable, "-c", WRITER, str(base)], stdout=subprocess.PIPE)
        try:
            assert process.stdout is not None
            assert process.stdout.readline() == b"started\n"
            time.sleep(pause)  # kill at varying points of the write
        finally:
            process.send_signal(signal.SIGKILL)
            process.wait()
            if process.stdout is not None:
                process.stdout.close()
        with lock_directory(base, base / "secrets"):
            versions = {read(base / f"out/{number}", secret=True) for number in range(20)}
        assert len(versions) == 1
        assert None not in versions


def test_write_error_keeps_old_files(base: Path) -> None:
    # An overlong name simulates any error in the middle of writing.
    broken = {**NEW, "z" * 300: NewFile(b"", secret=False)}
    with lock_directory(base, base / "secrets"):
        with pytest.raises(OSError, match="too long"):
            write(base, base / "secrets", broken)
        assert contents(base, OLD) == OLD
    assert [path.name for path in (base / "secrets").iterdir()] == [".lock"]


def test_lock_is_exclusive(base: Path) -> None:
    with (
        lock_directory(base, base / "secrets"),
        pytest.raises(KeyStoreError, match="another process"),
        lock_directory(base, base / "secrets"),
    ):
        pass


def test_leftover_uploads_are_removed(base: Path) -> None:
    leftover = base / "secrets" / "sending-x"
    leftover.mkdir(parents=True)
    (base / "secrets").chmod(0o700)
    (leftover / "route.key").write_bytes(b"secret")
    with lock_directory(base, base / "secrets"):
        assert not leftover.exists()


def test_rejects_accessible_secrets_directory(base: Path) -> None:
    (base / "secrets").mkdir(mode=0o755)
    with pytest.raises(KeyStoreError, match="chmod 700"), lock_directory(base, base / "secrets"):
        pass


def test_rejects_symlinked_secrets_directory(base: Path) -> None:
    (base / "elsewhere").mkdir(mode=0o700)
    (base / "secrets").symlink_to(base / "elsewhere")
    with pytest.raises(KeyStoreError, match="must be a private directory"), lock_directory(base, base / "secrets"):
        pass


@pytest.mark.parametrize("mode", [0o640, 0o604, 0o660])
def test_rejects_readable_secret(base: Path, mode: int) -> None:
    (base / "x.key").touch()
    (base / "x.key").chmod(mode)
    with pytest.raises(KeyStoreError, match="chmod 600"):
        read(base / "x.key", secret=True)


def test_rejects_symlink_and_fifo(base: Path) -> None:
    (base / "real.key").touch(0o600)
    (base / "x.key").symlink_to(base / "real.key")
    with pytest.raises(OSError, match="symbolic links"):
        read(base / "x.key", secret=True)
    os.mkfifo(base / "pipe.key", 0o600)
    with pytest.raises(KeyStoreError, match="must be a file"):
        read(base / "pipe.key", secret=True)


def test_missing_file_reads_as_none(base: Path) -> None:
    assert read(base / "none") is None
    assert read(base / "none", secret=True) is None
