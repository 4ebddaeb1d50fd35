"""Writes a set of files atomically, keeping secrets private throughout.

Files are written to `.staged` in the private `secrets` directory. Once synced, that directory is renamed to `.ready`
and each file is moved into place. After a crash, the next process finishes a ready set and deletes an incomplete one.
"""

import contextlib
import os
import shutil
import stat
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from filelock import lock_descriptor

from unibus._util.files import shell_quote, sync, sync_tree, write_new
from unibus.errors import KeyStoreError

_STAGED = ".staged"
_READY = ".ready"
_LOCK = ".lock"
UPLOAD_PREFIX = "sending-"
"""Prefix of the temporary directories that are uploaded to nodes."""
MAX_FILE_BYTES = 1 << 20


@dataclass(frozen=True, slots=True)
class NewFile:
    """A file to write. Only the owner can read a secret file."""

    content: bytes
    secret: bool


@contextlib.contextmanager
def lock_directory(base: Path, secrets: Path) -> Iterator[None]:
    """Lock the files under `base` and recover from any earlier crash.

    Raises:
        KeyStoreError: `secrets` is not private, or another process holds the lock.
    """
    secrets.mkdir(mode=0o700, parents=True, exist_ok=True)
    info = secrets.lstat()
    if not stat.S_ISDIR(info.st_mode) or info.st_uid != os.geteuid() or info.st_mode & 0o077:
        raise KeyStoreError(f"{secrets} must be a private directory that you own: run chmod 700 {shell_quote(secrets)}")
    lock = os.open(secrets / _LOCK, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600)
    try:
        if not lock_descriptor(lock, blocking=False):
            raise KeyStoreError(f"{secrets} is locked by another process: wait for it to finish")
        finish_pending(base, secrets)
        yield
    finally:
        os.close(lock)


def write(base: Path, secrets: Path, files: Mapping[str, NewFile]) -> None:
    """Write `files`, keyed by their paths relative to `base`, as one atomic set."""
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
    finish_pending(base, secrets)


def finish_pending(base: Path, secrets: Path) -> None:
    """Move a ready set into place, and delete incomplete sets and leftover uploads. Idempotent."""
    for leftover in (*secrets.glob(_STAGED), *secrets.glob(f"{UPLOAD_PREFIX}*")):
        shutil.rmtree(leftover)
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
    """Return a file's contents, or None if it does not exist.

    Raises:
        KeyStoreError: `secret` is set and the file is not a private regular file of this user.
        OSError: The file is unreadable or a symbolic link.
    """
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NOFOLLOW | os.O_NONBLOCK)
    except FileNotFoundError:
        return None
    with os.fdopen(descriptor, "rb") as file:
        info = os.fstat(descriptor)
        if secret and (not stat.S_ISREG(info.st_mode) or info.st_mode & 0o077 or info.st_uid != os.geteuid()):
            raise KeyStoreError(f"{path} must be a file that only you can read: run chmod 600 {shell_quote(path)}")
        return file.read(MAX_FILE_BYTES)
