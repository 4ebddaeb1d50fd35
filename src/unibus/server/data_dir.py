"""The data directory: private, used by one daemon at a time, with the bootstrap token.

The lock is the kernel's (flock), so it ends with the process. Whoever gets the lock also cleans up after a crash:
copies for a backup are deleted, and an interrupted restore is completed or undone.
"""

import asyncio
import contextlib
import errno
import fcntl
import os
import secrets
import shutil
from pathlib import Path
from typing import Self

from unibus.errors import StartupError, StorageUnavailableError, reason_of
from unibus.files import sync, write_new
from unibus.model.records import DIRECTORY
from unibus.server.broker.stream.loss import MARK
from unibus.server.store.blobs.files import FileBlobs
from unibus.server.store.blobs.interface import BlobStore
from unibus.server.store.damage import DAMAGE_FILE, DamageTracker
from unibus.server.store.interface import Store
from unibus.server.store.sqlite.engine import SqliteStore
from unibus.server.store.sqlite.files import COMPANIONS

TOKEN = "bootstrap-token"  # noqa: S105 - a file's name
STORE, BLOBS, MESSAGES = "unibus.sqlite3", "blobs", "nats"
"""What a bus is made of; the store is moved in last."""
REPLICA = "replica.sqlite3"
"""A node's own copy of the records that a cluster keeps; it can be made again."""
BACKUP = "backup"
"""Copies that are put aside while a backup is made."""
MOVING = "moving"
"""Copies for a move: of what goes out of this directory, or of what comes in."""
MOVED = "moved"
"""The file that says where the bus of this directory lives now."""
RESTORING, RESTORED = "restoring", "restored"
"""Where a restore puts together what it verifies, and the name of that once all of it holds."""
COMMITTED_BLOBS = Path(BLOBS) / "held"
_TOGETHER = Path(MESSAGES) / "jetstream" / "SYS" / "_js_" / "_meta_"
"""Where nats-server stores a cluster's Raft metadata."""
_LOOK_EVERY = 1.0  # seconds

_REMEDIES = {
    errno.EACCES: "make it this user's own, or ",
    errno.EPERM: "make it this user's own, or ",
    errno.EROFS: "mount its disk for writing (dmesg may say why it is not), or ",
    errno.ENOSPC: "make room, or ",
    errno.EDQUOT: "make room, or ",
}


def make_private(path: Path) -> None:
    """Make the directory where it is missing. Raises StartupError for one that others may write in, OSError."""
    path.mkdir(parents=True, exist_ok=True, mode=0o700)
    if why := unsafe(path, path.stat(), os.geteuid()):
        raise StartupError(why)


def unsafe(path: Path, facts: os.stat_result, user: int) -> str | None:
    """Why the directory `path`, with the facts that its stat gives, is not for the user with that number; or None."""
    # Whoever may write here could put a bootstrap token of their own choice there, and become the first admin.
    if facts.st_mode & 0o022:
        return f"others may write in {path}: make it yours alone with chown and chmod 700"
    if facts.st_uid not in {0, user}:  # what is put there as root, its owner's daemon could not read
        return f"{path} belongs to another user (number {facts.st_uid}): run this as that user"
    return None


class DataDir:
    """Holds `path` while it is entered. Raises StartupError when another daemon does, or it cannot be used."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._lock: int | None = None

    def __enter__(self) -> Self:
        try:
            make_private(self.path)
            self._lock = os.open(self.path / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        except OSError as error:
            remedy = _REMEDIES.get(error.errno or 0, "")
            raise StartupError(
                f"cannot use the data directory {self.path}: {reason_of(error)}; {remedy}name another --data-dir"
            ) from error
        try:
            fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError as error:
            holder = os.read(self._lock, 32).decode(errors="replace").strip() or "unknown"
            os.close(self._lock)
            self._lock = None
            raise StartupError(
                f"another unibus-membershipd (process {holder}) uses {self.path}: stop it, or name another --data-dir"
            ) from error
        with contextlib.suppress(OSError):  # a full disk: only people read the number, and the rest will say it better
            os.ftruncate(self._lock, 0)
            os.pwrite(self._lock, f"{os.getpid()}\n".encode(), 0)
        try:
            self._settle()
        except OSError as error:
            os.close(self._lock)
            self._lock = None
            raise StartupError(f"cannot tidy the data directory {self.path}: {reason_of(error)}") from error
        return self

    def _settle(self) -> None:
        for left in (BACKUP, MOVING, RESTORING):
            shutil.rmtree(self.path / left, ignore_errors=True)
        if (self.path / RESTORED).is_dir():
            self.move_in()

    def __exit__(self, *_: object) -> None:
        if self._lock is not None:
            os.close(self._lock)
            self._lock = None

    async def watch(self) -> None:
        """Run for as long as the directory is where it was. Raises StorageUnavailableError once it is not.

        What is open is written on even then, and acknowledged, though nobody would find it again.
        """
        while self._is_here():  # noqa: ASYNC110 - a file system tells nobody
            await asyncio.sleep(_LOOK_EVERY)
        raise StorageUnavailableError(
            f"the data directory {self.path} was moved, replaced or deleted while in use: stop the daemon first"
        )

    def _is_here(self) -> bool:
        if self._lock is None:
            return False
        try:
            return os.path.samestat(os.fstat(self._lock), (self.path / "lock").stat())
        except (FileNotFoundError, NotADirectoryError):
            return False
        except OSError:  # a disk that fails: those who need it will say so
            return True

    @property
    def holds_bus(self) -> bool:
        """Whether there is anything of a bus."""
        return any((self.path / name).exists() for name in (STORE, BLOBS, MESSAGES, TOKEN))

    def commit(self) -> None:
        """Make what lies in `RESTORING`, synced, this directory's bus. A crash after its first step undoes nothing."""
        (self.path / RESTORING).rename(self.path / RESTORED)
        sync(self.path)
        self.move_in()

    def move_in(self) -> None:
        """Bring what lies in `RESTORED` to its places. May be interrupted and done again."""
        (self.path / MARK).unlink(missing_ok=True)  # it tells of messages that were here before
        (self.path / DAMAGE_FILE).unlink(missing_ok=True)
        if (self.path / RESTORED / STORE).exists():
            # What a killed daemon left beside its store, SQLite would write into the one that takes its place.
            for companion in COMPANIONS:
                (self.path / (STORE + companion)).unlink(missing_ok=True)
            sync(self.path)
        for name in (MESSAGES, BLOBS, STORE):
            if (self.path / RESTORED / name).exists():
                (self.path / RESTORED / name).rename(self.path / name)
        sync(self.path)
        shutil.rmtree(self.path / RESTORED)
        sync(self.path)

    @property
    def token_path(self) -> Path:
        return self.path / TOKEN

    def bootstrap_token(self) -> str:
        """The one-time token that founds the bus; made at the first call, readable by the directory's owner only.

        Raises StorageUnavailableError.
        """
        try:
            with contextlib.suppress(FileNotFoundError):
                if token := self.token_path.read_text().strip():
                    return token
                self.token_path.unlink()  # its writing was cut off
            token = secrets.token_urlsafe(32)
            write_new(self.token_path, f"{token}\n".encode())
        except OSError as error:
            raise StorageUnavailableError(
                f"cannot keep the bootstrap token {self.token_path}: {reason_of(error)}"
            ) from error
        return token

    def spend_token(self) -> None:
        """Remove the token: the bus is founded."""
        self.token_path.unlink(missing_ok=True)


async def open_sqlite(
    data_dir: Path, stack: contextlib.AsyncExitStack, damage: DamageTracker
) -> tuple[Store, BlobStore]:
    """The records and blobs of a node on sqlite, until `stack` is closed. Raises StartupError, StorageUnavailableError."""
    store = await SqliteStore.open(data_dir / STORE)
    stack.push_async_callback(store.close)
    held = data_dir / COMMITTED_BLOBS
    if not held.exists() and await store.last(DIRECTORY) is not None:  # it was there when the bus was founded
        raise StartupError(
            f"the blobs of this bus are not in {held.parent}: mount their disk, or put them back; "
            f"if they are lost, make an empty directory {held} to go on without them"
        )
    return store, await FileBlobs.open(data_dir / BLOBS, damage)


def clustered(data_dir: Path) -> bool:
    """Whether the nats-server of this directory has ever been in a cluster."""
    return (data_dir / _TOGETHER).exists()
