"""Writes a set of files: after a crash, either all of them are there or none. Secrets are private at all times.

The files are written below `.staged`, in the private directory `secrets`. Once all are on disk, that becomes `.ready`,
and each file is moved to its place. After a crash, the next process completes a set that is ready and deletes one that
is not.
"""

import contextlib
import fcntl
import os
import shutil
import stat
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from unibus.errors import KeyStoreError
from unibus.files import shell_quote, sync, sync_tree, write_new

_STAGED, _READY, _LOCK = ".staged", ".ready", ".lock"
SENDING = "sending-"
"""The prefix of directories with copies that are being sent to a node."""
LARGEST = 1 << 20


@dataclass(frozen=True, slots=True)
class NewFile:
    """The contents of a file; only its owner may read a secret one."""

    content: bytes
    secret: bool


@contextlib.contextmanager
def holding(base: Path, secrets: Path) -> Iterator[None]:
    """Locks the files below `base`, after completing or deleting what a crash has left.

    `secrets` must be private. Raises KeyStoreError if it is not, or if another process holds the lock; OSError.
    """
    secrets.mkdir(mode=0o700, parents=True, exist_ok=True)
    facts = secrets.lstat()
    if not stat.S_ISDIR(facts.st_mode) or facts.st_uid != os.geteuid() or facts.st_mode & 0o077:
        raise KeyStoreError(f"{secrets} has to be a directory of yours alone: chmod 700 {shell_quote(secrets)}")
    lock = os.open(secrets / _LOCK, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        settle(base, secrets)
        yield
    except BlockingIOError as error:
        raise KeyStoreError(f"another process is making files in {secrets}: wait for its end") from error
    finally:
        os.close(lock)


def write(base: Path, secrets: Path, files: Mapping[str, NewFile]) -> None:
    """Write `files`, by their names below `base`, as one set. Raises OSError."""
    if not files:
        return
    staged = secrets / _STAGED
    try:
        for name, file in files.items():
            target = staged / name
            target.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            write_new(target, file.content, mode=0o600 if file.secret else 0o644)
        sync_tree(staged)
    except OSError:
        shutil.rmtree(staged, ignore_errors=True)
        raise
    staged.rename(secrets / _READY)
    sync(secrets)
    settle(base, secrets)


def settle(base: Path, secrets: Path) -> None:
    """Complete a set that is ready, and delete an incomplete one and old copies. Can be repeated. Raises OSError."""
    for left in (*secrets.glob(_STAGED), *secrets.glob(f"{SENDING}*")):
        shutil.rmtree(left)
    ready = secrets / _READY
    if not ready.exists():
        return
    for path in sorted(path for path in ready.rglob("*") if path.is_file()):
        target = base / path.relative_to(ready)
        target.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
        path.rename(target)
        sync(target.parent)
    shutil.rmtree(ready)
    sync(secrets)


def read(path: Path, *, secret: bool = False) -> bytes | None:
    """The contents of a file, None if it does not exist.

    Raises KeyStoreError for a `secret` one that others can read; OSError, also for a symbolic link.
    """
    try:
        handle = os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NOFOLLOW | os.O_NONBLOCK)
    except FileNotFoundError:
        return None
    with os.fdopen(handle, "rb") as file:
        facts = os.fstat(handle)
        if secret and (not stat.S_ISREG(facts.st_mode) or facts.st_mode & 0o077 or facts.st_uid != os.geteuid()):
            raise KeyStoreError(f"{path} has to be a file that only you can read: chmod 600 {shell_quote(path)}")
        return file.read(LARGEST)
