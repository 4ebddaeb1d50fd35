"""The data directory: its layout, its lock and the bootstrap token.

The lock is an flock, so it is released when the process dies. Acquiring it also recovers from a crash: temporary copies
are deleted, an interrupted restore or conversion is completed or rolled back, and a SQLite schema migration is undone
if the node never served with the new schema.
"""

import contextlib
import errno
import os
import secrets
import shutil
from pathlib import Path
from typing import Self

from filelock import lock_descriptor

from unibus._errors import ConfigurationError, StartupError, StorageUnavailableError, describe_os_error
from unibus._machine.server_layout import MIGRATION_MARKER_FILE
from unibus._util.decoding import decode_text
from unibus._util.files import replace, sync, sync_tree, write_new
from unibus._util.permissions import find_directory_problem, inspect_access
from unibus._util.tasks import wait_for_tick
from unibus.errors import UpgradeRequiredError
from unibus.model.records import DIRECTORY
from unibus.model.subjects import STREAM
from unibus.server.broker.retention.marker_purge import PURGE_FILE
from unibus.server.broker.stream.disk import disk_usage
from unibus.server.broker.stream.limits import BLOBS_STREAM
from unibus.server.broker.stream.loss import CHECKPOINT_FILE
from unibus.server.services.erasure import ERASURES_FILE
from unibus.server.store.blobs.files import FileBlobStore
from unibus.server.store.blobs.interface import BlobStore
from unibus.server.store.damage import DAMAGE_FILE, DamageTracker
from unibus.server.store.interface import Store
from unibus.server.store.node_ca import CA_DIR
from unibus.server.store.sqlite.engine import SqliteStore
from unibus.server.store.sqlite.files import SIDECAR_SUFFIXES
from unibus.server.store.sqlite.schema import UNDO_SUFFIX

_FORMAT_VERSION = 3
FORMAT_FILE = f"format-{_FORMAT_VERSION}"
"""An empty file whose name is the version of the directory's layout and contents. It is created before any data."""
TOKEN_FILE = "bootstrap-token"  # noqa: S105 - a file's name
STORE_FILE = "unibus.sqlite3"
"""The SQLite record store, which a restore installs after the messages and blobs."""
BLOBS_DIR = "blobs"
"""The blobs of a node that uses SQLite."""
MESSAGES_DIR = "nats"
"""nats-server's storage, which holds the messages and, with the KV store, also the records and blobs."""
REPLICA_FILE = "replica.sqlite3"
"""The local replica of a cluster's records. It can be rebuilt."""
BACKUP_DIR = "backup"
"""Temporary copies for a backup in progress."""
LAST_BACKUP_FILE = "last-backup"
"""The Unix time at which this node last sent a complete, verified backup."""
MIGRATION_DIR = "migrating"
"""Temporary copies for an incoming or outgoing migration."""
RESTORING_DIR = "restoring"
"""The staging directory of a restore in progress, which is deleted after a crash."""
RESTORED_DIR = "restored"
"""The staging directory of a committed restore, whose files are moved into place even after a crash."""
CONVERTING_DIR = "converting"
"""The staging directory of a conversion to the KV store in progress, which is deleted after a crash."""
CONVERTED_DIR = "converted"
"""The staging directory of a committed conversion, whose files are moved into place even after a crash."""
CONVERSION_MARKER_FILE = "kv-store"
"""Records that this directory was converted, so its SQLite store is out of date."""
OLD_MESSAGES_DIR = "nats-before-kv"
"""The messages as they were before a conversion."""
COMMITTED_BLOBS = Path(BLOBS_DIR) / "committed"
KV_BUCKET_DIR = Path(MESSAGES_DIR) / "jetstream" / "CORE" / "streams" / "KV_unibus"
_DATA_NAMES = (STORE_FILE, BLOBS_DIR, MESSAGES_DIR, TOKEN_FILE, CONVERSION_MARKER_FILE)
_FOREIGN_PATTERNS = ("*.db", "jetstream")
"""Another program's database or message store. Other unknown files, such as certificates, may be the operator's."""
_CLUSTER_META_DIR = Path(MESSAGES_DIR) / "jetstream" / "SYS" / "_js_" / "_meta_"
"""Where nats-server stores a cluster's Raft metadata."""
_POLL_INTERVAL = 1.0  # seconds

_HINTS = {
    errno.EEXIST: "if it is a link, mount or restore the link's target; for a new bus, ",
    errno.EACCES: "chown it to this user, or ",
    errno.EPERM: "chown it to this user, or ",
    errno.EROFS: "remount its disk read-write (check dmesg), or ",
    errno.ENOSPC: "free disk space, or ",
    errno.EDQUOT: "free disk space, or ",
}


def ensure_private_dir(path: Path) -> None:
    """Create the directory if it is missing, and check its permissions.

    Raises:
        StartupError: Another user owns it or can write to it.
        OSError: It cannot be created.
    """
    path.mkdir(parents=True, exist_ok=True, mode=0o700)
    if problem := find_directory_problem(path, inspect_access(path, path.stat()), os.geteuid()):
        raise StartupError(f"{path} {problem}")


def check_not_foreign(path: Path) -> None:
    """Raise ConfigurationError if the directory has another program's data, and no node has used the directory."""
    names = sorted(entry.name for pattern in _FOREIGN_PATTERNS for entry in path.glob(pattern))
    if names and not any(path.glob("format-*")):
        raise ConfigurationError(
            f"the data directory {path} has data of another program, such as the Go membershipd ({', '.join(names)}); "
            "that data cannot be converted, and was not changed: move the directory away to start a new bus"
        )


def _is_empty_volume(path: Path) -> bool:
    """Return whether `path` is an unused directory, such as a new disk that is mounted for messages or blobs."""
    return path.is_dir() and all(entry.name == "lost+found" for entry in path.iterdir())


class DataDir:
    """A context manager that locks the data directory.

    Raises:
        StartupError: On entry, if the directory is unusable, has an older format, or is locked by another process.
        UpgradeRequiredError: On entry, if it has a newer format.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self._lock_fd: int | None = None

    def __enter__(self) -> Self:
        try:
            ensure_private_dir(self.path)
            self.check_format()
            self._lock_fd = os.open(self.path / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
            locked = lock_descriptor(self._lock_fd, blocking=False)
        except OSError as error:
            self._unlock()
            hint = _HINTS.get(error.errno or 0, "")
            raise StartupError(
                f"cannot use the data directory {self.path}: {describe_os_error(error)}; {hint}use another --data-dir"
            ) from error
        if not locked:
            holder = os.read(self._lock_fd, 32).decode(errors="replace").strip() or "unknown"
            self._unlock()
            raise StartupError(
                f"another unibus-membershipd (process {holder}) uses {self.path}: stop it, or use another --data-dir"
            )
        with contextlib.suppress(OSError):  # the pid is informational; a full disk is reported elsewhere
            os.ftruncate(self._lock_fd, 0)
            os.pwrite(self._lock_fd, f"{os.getpid()}\n".encode(), 0)
        try:
            self._recover()
        except OSError as error:
            self._unlock()
            raise StartupError(f"cannot prepare the data directory {self.path}: {describe_os_error(error)}") from error
        return self

    def check_format(self) -> None:
        """Raise StartupError for an older or foreign format, or UpgradeRequiredError.

        This needs no lock and changes nothing.
        """
        check_not_foreign(self.path)
        for marker in self.path.glob("format-*"):
            if (version := marker.name.removeprefix("format-")).isdecimal() and int(version) > _FORMAT_VERSION:
                raise UpgradeRequiredError(
                    f"a newer unibus wrote the data directory {self.path} (format {version}, "
                    f"this version supports {_FORMAT_VERSION}): upgrade this node"
                )
        if self.needs_format_file and not (self.path / FORMAT_FILE).exists():
            raise ConfigurationError(
                f"the data directory {self.path} was written by an incompatible version of unibus "
                f"(it has no file {FORMAT_FILE}): run that version, or use another --data-dir"
            )

    def _recover(self) -> None:
        if not (self.path / FORMAT_FILE).exists():
            (self.path / FORMAT_FILE).touch(0o600)
            sync(self.path)
        for name in (BACKUP_DIR, MIGRATION_DIR, RESTORING_DIR, CONVERTING_DIR):
            shutil.rmtree(self.path / name, ignore_errors=True)
        # An undo link remains only if the node never served after a schema migration. Put back the copy from before
        # the migration, so that the previous release can open the store.
        for link in self.path.glob(f"*{UNDO_SUFFIX}"):
            # Use only the name of the link's target. Otherwise a sandboxed daemon could plant a link that makes a
            # command outside the sandbox move any file into the data directory.
            if (copy := self.path / link.resolve().name).is_file():
                for suffix in SIDECAR_SUFFIXES:
                    link.with_name(link.stem + suffix).unlink(missing_ok=True)
                sync(self.path)
                copy.rename(link.with_suffix(""))
        commit_migrations(self.path)
        if (self.path / RESTORED_DIR).is_dir():
            self.finish_restore()
        if (self.path / CONVERTED_DIR).is_dir():
            self._finish_conversion()

    def __exit__(self, *_: object) -> None:
        self._unlock()

    def _unlock(self) -> None:
        if self._lock_fd is not None:
            os.close(self._lock_fd)
            self._lock_fd = None

    async def watch(self) -> None:
        """Poll until the directory disappears.

        The node must then stop: writes to open files would still succeed and be acknowledged, but be lost.

        Raises:
            StorageUnavailableError: The directory was moved, replaced or deleted.
        """
        while self._is_in_place():
            await wait_for_tick(_POLL_INTERVAL)
        raise StorageUnavailableError(
            f"the data directory {self.path} was moved, replaced or deleted while in use: "
            "always stop the daemon before you change that directory"
        )

    def _is_in_place(self) -> bool:
        if self._lock_fd is None:
            return False
        try:
            return os.path.samestat(os.fstat(self._lock_fd), (self.path / "lock").stat())
        except FileNotFoundError, NotADirectoryError:
            return False
        except OSError:  # disk errors are reported by the stores
            return True

    @property
    def has_data(self) -> bool:
        """Whether the directory contains any data of a bus."""
        return any((self.path / name).exists() for name in _DATA_NAMES)

    @property
    def needs_format_file(self) -> bool:
        """Whether the directory contains anything that depends on the format version."""
        paths = [self.path / name for name in (*_DATA_NAMES, REPLICA_FILE, RESTORED_DIR)]
        return any(path.exists() and not _is_empty_volume(path) for path in paths)

    def commit_restore(self) -> None:
        """Install the staged, synced restore. Once the first rename is durable, a crash no longer rolls it back."""
        (self.path / RESTORING_DIR).rename(self.path / RESTORED_DIR)
        sync(self.path)
        self.finish_restore()

    def finish_restore(self) -> None:
        """Move the restored files into place. Safe to repeat after an interruption."""
        for name in (CHECKPOINT_FILE, PURGE_FILE, ERASURES_FILE, DAMAGE_FILE):  # they describe the previous data
            (self.path / name).unlink(missing_ok=True)
        if (self.path / RESTORED_DIR / STORE_FILE).exists():
            # SQLite would replay a killed daemon's journal files into the restored database.
            for suffix in SIDECAR_SUFFIXES:
                (self.path / (STORE_FILE + suffix)).unlink(missing_ok=True)
            sync(self.path)
        if (self.path / RESTORED_DIR / CA_DIR).exists() and (self.path / CA_DIR).exists():
            shutil.rmtree(self.path / CA_DIR)  # from a start without a bus
        for name in (CA_DIR, MESSAGES_DIR, BLOBS_DIR, STORE_FILE):
            if (self.path / RESTORED_DIR / name).exists():
                (self.path / RESTORED_DIR / name).rename(self.path / name)
        sync(self.path)
        shutil.rmtree(self.path / RESTORED_DIR)
        sync(self.path)

    def commit_conversion(self) -> None:
        """Install the staged KV store. Once the first rename is durable, a crash no longer rolls it back."""
        sync_tree(self.path / CONVERTING_DIR)
        (self.path / CONVERTING_DIR).rename(self.path / CONVERTED_DIR)
        sync(self.path)
        self._finish_conversion()

    def _finish_conversion(self) -> None:
        """Move the converted files into place. Safe to repeat after an interruption."""
        staged = self.path / CONVERTED_DIR
        # The marker moves first. Until then, the messages directory is the old one.
        if (staged / CONVERSION_MARKER_FILE).exists() and (self.path / MESSAGES_DIR).exists():
            (self.path / MESSAGES_DIR).rename(self.path / OLD_MESSAGES_DIR)
            sync(self.path)
        for name in (CONVERSION_MARKER_FILE, MESSAGES_DIR, REPLICA_FILE):
            if (staged / name).exists():
                (staged / name).rename(self.path / name)
                sync(self.path)
        (self.path / MIGRATION_MARKER_FILE).unlink(missing_ok=True)
        sync(self.path)
        shutil.rmtree(staged)
        sync(self.path)

    @property
    def token_path(self) -> Path:
        """The path of the bootstrap token."""
        return self.path / TOKEN_FILE

    def bootstrap_token(self, ca_digest: str = "") -> str:
        """Return the one-time token that authorizes creating the bus, generating it (mode 600) if needed.

        The token ends with the digest of the node's own CA, by which `unibus init` on another machine knows the node.

        Raises:
            StorageUnavailableError: The token file cannot be read or written.
        """
        try:
            with contextlib.suppress(FileNotFoundError):
                if (token := decode_text(self.token_path.read_bytes()).strip()) and token.endswith(ca_digest):
                    return token
                self.token_path.unlink()  # empty after an interrupted write, or for another CA
            # The prefix lets errors recognize and hide the token.
            token = f"bootstrap_{secrets.token_hex(32)}{ca_digest}"
            write_new(self.token_path, f"{token}\n".encode())
        except OSError as error:
            raise StorageUnavailableError(
                f"cannot read or write the bootstrap token {self.token_path}: {describe_os_error(error)}"
            ) from error
        return token

    def record_backup(self, now: float) -> None:
        """Save the time of a backup. A failure is ignored, because a backup matters most when the disk is failing."""
        with contextlib.suppress(OSError):
            replace(self.path / LAST_BACKUP_FILE, f"{int(now)}\n".encode())

    def last_backup(self) -> int:
        """Return the Unix time of the last backup, or 0 if none is known."""
        try:
            return int((self.path / LAST_BACKUP_FILE).read_bytes())
        except OSError, ValueError:
            return 0

    def delete_token(self) -> None:
        """Delete the bootstrap token, once the bus exists."""
        self.token_path.unlink(missing_ok=True)


def commit_migrations(data_dir: Path) -> None:
    """Make the SQLite schema migrations final, by deleting their undo links. Call this before acknowledging a write."""
    for link in data_dir.glob(f"*{UNDO_SUFFIX}"):
        link.unlink()
        sync(data_dir)


def measure_messages(data_dir: Path) -> int:
    """Return the bytes that the message stream takes on disk."""
    return disk_usage((data_dir / KV_BUCKET_DIR).with_name(STREAM))


def backup_space(data_dir: Path, *, with_messages: bool = True) -> int:
    """Estimate the bytes of a backup's temporary copies. Messages are copied twice, and blob files are only linked."""
    records = sum(path.stat().st_size for name in (STORE_FILE, REPLICA_FILE) if (path := data_dir / name).exists())
    blobs = disk_usage((data_dir / KV_BUCKET_DIR).with_name(BLOBS_STREAM))
    messages = measure_messages(data_dir) if with_messages else 0
    return records + blobs + 2 * messages


async def open_sqlite(
    data_dir: Path, stack: contextlib.AsyncExitStack, damage: DamageTracker
) -> tuple[Store, BlobStore]:
    """Open the SQLite record store and the file blob store until `stack` closes.

    Raises:
        StartupError: The blob directory of an existing bus is missing.
        StorageUnavailableError: A store cannot be opened.
    """
    store = await SqliteStore.open(data_dir / STORE_FILE)
    stack.push_async_callback(store.close)
    blobs_dir = data_dir / COMMITTED_BLOBS
    # The blob directory is created before the first record, so a bus with records must have it.
    if not blobs_dir.exists() and await store.last(DIRECTORY) is not None:
        raise StartupError(
            f"the blobs of this bus are not in {blobs_dir.parent}: mount their disk, or put them back; "
            f"if they are lost, create an empty directory {blobs_dir} to continue without them"
        )
    return store, await FileBlobStore.open(data_dir / BLOBS_DIR, damage)


def has_kv_store(data_dir: Path) -> bool:
    """Return whether the directory has a KV store, or a conversion to one that the next start completes."""
    names = (CONVERSION_MARKER_FILE, CONVERTED_DIR, REPLICA_FILE, KV_BUCKET_DIR)
    return any(os.path.lexists(data_dir / name) for name in names)


def was_clustered(data_dir: Path) -> bool:
    """Return whether this directory's nats-server has ever been in a cluster."""
    return (data_dir / _CLUSTER_META_DIR).exists()
