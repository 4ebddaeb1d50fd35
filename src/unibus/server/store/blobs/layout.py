"""The on-disk layout of uploads and blobs.

    uploads/<scope>.<owner>.<id>/   data, progress (size and received, 8 bytes each, big endian)
    held/<scope>/<id>/              data, meta (JSON)
    trash/<random>/                 directories being created or removed; emptied at startup

Creating, publishing and removing are each one atomic directory rename. File names are built only from validated
components. These functions block, so call them in a thread.
"""

import contextlib
import os
import secrets
import shutil
import struct
from collections.abc import Iterator, Sequence
from hashlib import sha256
from pathlib import Path
from typing import TYPE_CHECKING

from unibus.crypto.encoding import b64u, dump_json, load_json, unb64u
from unibus.errors import InvalidInputError, StorageUnavailableError
from unibus.files import sync, write_new
from unibus.model.damage import Damage
from unibus.server.store.blobs.interface import Held, Place, Upload, check_parts, is_part
from unibus.server.store.damage import DamageTracker

if TYPE_CHECKING:
    from hashlib import _Hash

BLOCK = 2**20
_STEP = 256 * 1024
"""Small enough to still be in the CPU cache when it is hashed after the write."""
_PROGRESS = struct.Struct(">QQ")
_OLD = os.O_CLOEXEC | os.O_NOFOLLOW


class BlobLayout:
    """File operations on the blob directory at `path`. Methods propagate `OSError`."""

    def __init__(self, path: Path, damage: DamageTracker | None = None) -> None:
        self._damage = damage or DamageTracker()
        self._root = path
        self._held, self._uploads, self._trash = (path / name for name in ("held", "uploads", "trash"))

    def prepare(self) -> None:
        """Create the directories with mode 0700 and clean up after a crash."""
        for directory in (self._held, self._uploads, self._trash):
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._root.chmod(0o700)
        sync(self._root)
        for left in self._trash.iterdir():
            shutil.rmtree(left)
        for left in self._uploads.iterdir():
            if not (left / "progress").exists():  # crashed in the middle of `publish`
                shutil.rmtree(left)

    def begin(self, place: Place, size: int) -> None:
        """Create an empty upload."""
        made = self._trash / secrets.token_hex(16)
        made.mkdir(mode=0o700)
        try:
            write_new(made / "data", b"")
            write_new(made / "progress", _PROGRESS.pack(size, 0))
            made.rename(self._upload(place))
        except OSError:
            shutil.rmtree(made, ignore_errors=True)
            raise

    def upload(self, place: Place) -> Upload | None:
        """Read an upload's progress, or return None if it does not exist."""
        return self._read_upload(place, self._upload(place))

    def open_data(self, place: Place) -> int:
        """Open an upload's data file for reading and writing."""
        return os.open(self._upload(place) / "data", os.O_RDWR | _OLD)

    def received(self, place: Place, size: int, received: int) -> None:
        """Sync the data and then the progress file, so that publishing is fast even for a large blob."""
        for name in ("data", "progress"):
            with descriptor_of(os.open(self._upload(place) / name, os.O_WRONLY | _OLD)) as descriptor:
                if name == "progress":
                    os.pwrite(descriptor, _PROGRESS.pack(size, received), 0)
                os.fdatasync(descriptor)

    def publish(self, place: Place, held: Held) -> None:
        """Turn an upload into a blob, syncing its data and metadata before the rename."""
        upload = self._upload(place)
        (upload / "meta").unlink(missing_ok=True)
        facts = {"note": b64u(held.note), "owner": held.place.owner, "size": held.size, "stored_at": held.stored_at}
        write_new(upload / "meta", dump_json(facts))
        os.truncate(upload / "data", held.size)  # an interrupted part may have left extra bytes
        for name in ("data", "meta"):
            sync(upload / name)
        (upload / "progress").unlink()
        sync(upload)
        scope = self._held / held.place.scope
        if not scope.exists():
            scope.mkdir(mode=0o700)
            sync(self._held)
        upload.rename(scope / check_parts(held.place.blob)[0])
        sync(scope)
        sync(self._uploads)

    def find(self, scope: str, blob: str) -> Held | None:
        """Read a blob's metadata, or return None if the blob does not exist."""
        check_parts(scope, blob)
        try:
            with os.fdopen(self._open_file(scope, blob, "meta"), "rb") as file:
                metadata = file.read()
        except FileNotFoundError:
            return None
        with contextlib.suppress(InvalidInputError):
            match load_json(metadata):
                case {"note": str(note), "owner": str(owner), "size": int(size), "stored_at": int(stored_at)}:
                    return Held(Place(scope, blob, owner), size, unb64u(note), stored_at)
        raise self.damaged(scope, blob, "its meta file cannot be parsed")

    def damaged(self, scope: str, blob: str, detail: str) -> StorageUnavailableError:
        """Report a damaged blob, and return the error to raise."""
        self._damage.report(Damage(kind="blob", name=f"{scope}/{blob}", detail=detail))
        return StorageUnavailableError(f"blob {blob} is damaged on disk: {detail}; run `unibus verify`")

    def open_held(self, scope: str, blob: str) -> int:
        """Open a blob's data file for reading."""
        check_parts(scope, blob)
        return self._open_file(scope, blob, "data")

    def _open_file(self, scope: str, blob: str, name: str) -> int:
        # A blob's directory appears and disappears whole, so a file that is missing while it stays in place was lost.
        directory = self._held / scope / blob
        with descriptor_of(os.open(directory, os.O_RDONLY | _OLD)) as parent:
            try:
                return os.open(name, os.O_RDONLY | _OLD, dir_fd=parent)
            except FileNotFoundError:
                if not os.path.samestat(os.fstat(parent), directory.stat()):
                    raise
        raise self.damaged(scope, blob, f"its {name} file is missing")

    def names(self, scope: str) -> list[str]:
        """Return the sorted IDs of the blobs in `scope`."""
        check_parts(scope)
        try:
            return sorted(path.name for path in (self._held / scope).iterdir() if is_part(path.name))
        except FileNotFoundError:
            return []

    def drop_upload(self, place: Place) -> bool:
        """Delete an upload and return whether it existed."""
        return self._drop(self._upload(place))

    def drop_held(self, scope: str, blob: str) -> bool:
        """Durably delete a blob and return whether it existed."""
        check_parts(scope, blob)
        dropped = self._drop(self._held / scope / blob)
        if dropped:
            sync(self._held / scope)
        return dropped

    def uploads(self) -> Iterator[Upload]:
        """Yield all uploads."""
        for path in self._uploads.iterdir():
            match path.name.split("."):
                case [scope, owner, blob]:
                    found = self._read_upload(Place(scope, blob, owner), path)
                    if found is not None:
                        yield found

    def held(self) -> Iterator[Held]:
        """Yield all blobs, reporting and skipping those with damaged metadata."""
        for scope in self._held.iterdir():
            for blob in self.names(scope.name):
                with contextlib.suppress(StorageUnavailableError):
                    if (found := self.find(scope.name, blob)) is not None:
                        yield found

    def keep(self, target: Path) -> Iterator[Held]:
        """Hard-link each blob's data into the new directory `target`, and yield the blob."""
        target.mkdir(mode=0o700)
        for held in self.held():
            place = held.place
            with contextlib.suppress(FileNotFoundError, StorageUnavailableError):  # deleted, or reported as damaged
                os.close(self.open_held(place.scope, place.blob))
                (target / f"{place.scope}.{place.blob}").hardlink_to(self._held / place.scope / place.blob / "data")
                yield held

    def _upload(self, place: Place) -> Path:
        return self._uploads / ".".join(check_parts(place.scope, place.owner, place.blob))

    def _read_upload(self, place: Place, path: Path) -> Upload | None:
        try:
            size, received = _PROGRESS.unpack((path / "progress").read_bytes())
            return Upload(place, size, received, (path / "progress").stat().st_mtime)
        except FileNotFoundError:
            return None
        except struct.error:
            return Upload(place, 0, 0, 0.0)  # truncated by a crash: report it as expired

    def _drop(self, path: Path) -> bool:
        gone = self._trash / secrets.token_hex(16)
        try:
            path.rename(gone)
        except FileNotFoundError:
            return False
        shutil.rmtree(gone, ignore_errors=True)  # leftovers are removed at the next startup
        return True


def write_pieces(descriptor: int, pieces: Sequence[bytes], position: int, hasher: "_Hash") -> int:
    """Write `pieces` at `position`, add them to `hasher`, and return the end offset."""
    for piece in pieces:
        view = memoryview(piece)
        while view:
            written = os.pwrite(descriptor, view[:_STEP], position)
            hasher.update(view[:written])
            view, position = view[written:], position + written
    return position


def read_at_hand(descriptor: int, into: memoryview, start: int) -> int:
    """Read from the page cache into `buffer` and return the byte count, or 0 if the read would block.

    This is safe to call on the event loop, and faster than dispatching to a thread.
    """
    if not hasattr(os, "RWF_NOWAIT"):
        return 0
    try:
        return os.preadv(descriptor, [into], start, os.RWF_NOWAIT)
    except OSError:  # not cached or not supported; the blocking fallback reports real errors
        return 0


def hash_data(descriptor: int, size: int) -> "_Hash":
    """Return the SHA-256 state of a file's first `size` bytes."""
    hasher, position = sha256(), 0
    while position < size:
        block = os.pread(descriptor, min(BLOCK, size - position), position)
        if not block:
            raise OSError(f"file is truncated: expected {size} bytes, found {position}")
        hasher.update(block)
        position += len(block)
    return hasher


@contextlib.contextmanager
def descriptor_of(opened: int) -> Iterator[int]:
    """Close a file descriptor on exit."""
    try:
        yield opened
    finally:
        os.close(opened)
