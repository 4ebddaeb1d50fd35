"""The on-disk layout of uploads and blobs.

    uploads/<scope>.<owner>.<id>/   data, progress (size and received, 8 bytes each, big endian)
    committed/<scope>/<id>/         data, meta (JSON)
    index/<scope>.<id>              a hard link to meta, to tell a lost directory from a deleted one
    trash/<random>/                 directories being created or removed; emptied at startup

Creating, publishing and removing are each one atomic directory rename. File names are built only from validated
components. These functions block, so call them in a thread.
"""

import contextlib
import os
import secrets
import shutil
import struct
import threading
from collections.abc import Iterator, Sequence
from hashlib import sha256
from pathlib import Path

from unibus._errors import StorageUnavailableError
from unibus._util.files import sync, write_new
from unibus.crypto.blobs import Hasher
from unibus.crypto.encoding import b64u, dump_json, load_json, unb64u
from unibus.errors import InvalidInputError
from unibus.model.api.damage import Damage
from unibus.server.store.blobs.interface import BlobInfo, BlobKey, Upload, check_components, is_safe_component
from unibus.server.store.damage import DamageTracker

BLOCK_BYTES = 2**20
_PROGRESS = struct.Struct(">QQ")
_OPEN_FLAGS = os.O_CLOEXEC | os.O_NOFOLLOW


class BlobLayout:
    """File operations on the blob directory at `path`. Methods propagate `OSError`."""

    def __init__(self, path: Path, damage: DamageTracker | None = None) -> None:
        self._damage = damage or DamageTracker()
        self._root = path
        self._blobs = path / "committed"
        self._uploads = path / "uploads"
        self._trash = path / "trash"
        self._index = path / "index"
        # Index entries are added after their blob and removed before it, so a crash never looks like a loss.
        self._index_lock = threading.Lock()

    def prepare(self) -> None:
        """Create the directories with mode 0700 and clean up after a crash."""
        for directory in (self._blobs, self._uploads, self._trash, self._index):
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._root.chmod(0o700)
        sync(self._root)
        for leftover in self._trash.iterdir():
            shutil.rmtree(leftover)
        for leftover in self._uploads.iterdir():
            if not (leftover / "progress").exists():  # crashed in the middle of `publish`
                shutil.rmtree(leftover)

    def create_upload(self, key: BlobKey, size: int) -> None:
        """Create an empty upload."""
        staging = self._trash / secrets.token_hex(16)
        staging.mkdir(mode=0o700)
        try:
            write_new(staging / "data", b"")
            write_new(staging / "progress", _PROGRESS.pack(size, 0))
            staging.rename(self._upload_path(key))
        except OSError:
            shutil.rmtree(staging, ignore_errors=True)
            raise

    def get_upload(self, key: BlobKey) -> Upload | None:
        """Read an upload's progress, or return None if it does not exist."""
        return self._read_upload(key, self._upload_path(key))

    def open_data(self, key: BlobKey) -> int:
        """Open an upload's data file for reading and writing."""
        return os.open(self._upload_path(key) / "data", os.O_RDWR | _OPEN_FLAGS)

    def save_progress(self, key: BlobKey, size: int, received: int) -> None:
        """Sync the data and then the progress file, so that publishing is fast even for a large blob."""
        for name in ("data", "progress"):
            with closing_fd(os.open(self._upload_path(key) / name, os.O_WRONLY | _OPEN_FLAGS)) as descriptor:
                if name == "progress":
                    os.pwrite(descriptor, _PROGRESS.pack(size, received), 0)
                sync_data = getattr(os, "fdatasync", os.fsync)  # macOS has no fdatasync
                sync_data(descriptor)

    def publish(self, key: BlobKey, info: BlobInfo) -> None:
        """Turn an upload into a blob, syncing its data and metadata before the rename."""
        upload = self._upload_path(key)
        (upload / "meta").unlink(missing_ok=True)
        fields = {
            "metadata": b64u(info.metadata),
            "owner": info.key.owner,
            "size": info.size,
            "stored_at": info.stored_at,
        }
        write_new(upload / "meta", dump_json(fields))
        os.truncate(upload / "data", info.size)  # an interrupted part may have left extra bytes
        for name in ("data", "meta"):
            sync(upload / name)
        (upload / "progress").unlink()
        sync(upload)
        scope = self._blobs / info.key.scope
        if not scope.exists():
            scope.mkdir(mode=0o700)
            sync(self._blobs)
        with self._index_lock:
            upload.rename(scope / check_components(info.key.blob)[0])
            sync(scope)
            with contextlib.suppress(OSError):  # the blob is stored, so the upload must not fail any more
                self._index_path(info.key.scope, info.key.blob).hardlink_to(scope / info.key.blob / "meta")
        sync(self._uploads)

    def find(self, scope: str, blob: str) -> BlobInfo | None:
        """Read a blob's metadata, or return None if the blob does not exist."""
        check_components(scope, blob)
        try:
            with os.fdopen(self._open_file(scope, blob, "meta"), "rb") as file:
                metadata = file.read()
        except FileNotFoundError:
            return None
        with contextlib.suppress(InvalidInputError):
            match load_json(metadata):
                case {"metadata": str(encoded), "owner": str(owner), "size": int(size), "stored_at": int(stored_at)}:
                    return BlobInfo(BlobKey(scope, blob, owner), size, unb64u(encoded), stored_at)
        raise self.report_damage(scope, blob, "its meta file cannot be parsed")

    def report_damage(self, scope: str, blob: str, detail: str) -> StorageUnavailableError:
        """Report a damaged blob, and return the error to raise."""
        self._damage.report(Damage(kind="blob", name=f"{scope}/{blob}", detail=detail))
        return StorageUnavailableError(f"blob {blob} is damaged on disk: {detail}; run `unibus verify`")

    def open_blob(self, scope: str, blob: str) -> int:
        """Open a blob's data file for reading."""
        check_components(scope, blob)
        return self._open_file(scope, blob, "data")

    def _open_file(self, scope: str, blob: str, name: str) -> int:
        # A blob's directory appears and disappears whole, so a file that is missing from the directory was lost.
        directory = self._blobs / scope / blob
        with closing_fd(os.open(directory, os.O_RDONLY | _OPEN_FLAGS)) as parent:
            try:
                return os.open(name, os.O_RDONLY | _OPEN_FLAGS, dir_fd=parent)
            except FileNotFoundError:
                if not os.path.samestat(os.fstat(parent), directory.stat()):
                    raise
        raise self.report_damage(scope, blob, f"its {name} file is missing")

    def list_ids(self, scope: str) -> list[str]:
        """Return the sorted IDs of the blobs in `scope`."""
        check_components(scope)
        try:
            return sorted(path.name for path in (self._blobs / scope).iterdir() if is_safe_component(path.name))
        except FileNotFoundError:
            return []

    def delete_upload(self, key: BlobKey) -> bool:
        """Delete an upload and return whether it existed."""
        return self._delete(self._upload_path(key))

    def delete_blob(self, scope: str, blob: str) -> bool:
        """Durably delete a blob and return whether it existed."""
        with self._index_lock:
            with contextlib.suppress(FileNotFoundError):
                self._index_path(scope, blob).unlink()
                sync(self._index)
            existed = self._delete(self._blobs / scope / blob)
        if existed:
            sync(self._blobs / scope)
        return existed

    def uploads(self) -> Iterator[Upload]:
        """Yield all uploads."""
        for path in self._uploads.iterdir():
            match path.name.split("."):
                case [scope, owner, blob]:
                    upload = self._read_upload(BlobKey(scope, blob, owner), path)
                    if upload is not None:
                        yield upload

    def blobs(self) -> Iterator[BlobInfo]:
        """Yield all blobs, reporting and skipping those that are missing or have damaged metadata."""
        self._report_missing()
        for scope in self._blobs.iterdir():
            for blob in self.list_ids(scope.name):
                with contextlib.suppress(StorageUnavailableError):
                    if (info := self.find(scope.name, blob)) is not None:
                        yield info

    def link_all(self, target: Path) -> Iterator[BlobInfo]:
        """Hard-link each blob's data into the new directory `target`, and yield the blob."""
        target.mkdir(mode=0o700)
        for info in self.blobs():
            key = info.key
            with contextlib.suppress(FileNotFoundError, StorageUnavailableError):  # deleted, or reported as damaged
                os.close(self.open_blob(key.scope, key.blob))
                (target / f"{key.scope}.{key.blob}").hardlink_to(self._blobs / key.scope / key.blob / "data")
                yield info

    def _report_missing(self) -> None:
        for entry in self._index.glob("*.*"):
            scope, _, blob = entry.name.partition(".")
            with self._index_lock:
                if not (self._blobs / scope / blob).exists() and entry.exists():
                    self.report_damage(scope, blob, "a blob's directory is missing")

    def _index_path(self, scope: str, blob: str) -> Path:
        return self._index / ".".join(check_components(scope, blob))

    def _upload_path(self, key: BlobKey) -> Path:
        return self._uploads / ".".join(check_components(key.scope, key.owner, key.blob))

    def _read_upload(self, key: BlobKey, path: Path) -> Upload | None:
        try:
            size, received = _PROGRESS.unpack((path / "progress").read_bytes())
            return Upload(key, size, received, (path / "progress").stat().st_mtime)
        except FileNotFoundError:
            return None
        except struct.error:
            return Upload(key, 0, 0, 0.0)  # truncated by a crash: report it as expired

    def _delete(self, path: Path) -> bool:
        trash_path = self._trash / secrets.token_hex(16)
        try:
            path.rename(trash_path)
        except FileNotFoundError:
            return False
        shutil.rmtree(trash_path, ignore_errors=True)  # leftovers are removed at the next startup
        return True


def write_pieces(descriptor: int, pieces: Sequence[bytes], position: int, hasher: Hasher) -> int:
    """Write `pieces` at `position`, add them to `hasher`, and return the end offset."""
    for piece in pieces:
        view = memoryview(piece)
        while view:
            written = os.pwrite(descriptor, view, position)
            hasher.update(view[:written])
            view = view[written:]
            position = position + written
    return position


def hash_data(descriptor: int, size: int) -> Hasher:
    """Return the SHA-256 state of a file's first `size` bytes."""
    hasher = sha256()
    position = 0
    while position < size:
        block = os.pread(descriptor, min(BLOCK_BYTES, size - position), position)
        if not block:
            raise OSError(f"file is truncated: expected {size} bytes, found {position}")
        hasher.update(block)
        position += len(block)
    return hasher


@contextlib.contextmanager
def closing_fd(descriptor: int) -> Iterator[int]:
    """Close a file descriptor on exit."""
    try:
        yield descriptor
    finally:
        os.close(descriptor)
