"""Where uploads and blobs are on disk, and the steps from one to the other, each of which is atomic.

    uploads/<scope>.<owner>.<id>/   data, progress (size and received, 8 bytes each, big endian)
    held/<scope>/<id>/              data, meta (JSON)
    trash/<random>/                 what is being made or removed; emptied at the start

Creating, publishing and removing are each one rename of a directory. File names are built from checked parts only. All
functions block: call them in a thread.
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
"""Bytes that are still in the processor's cache when they are hashed right after they were copied."""
_PROGRESS = struct.Struct(">QQ")
_OLD = os.O_CLOEXEC | os.O_NOFOLLOW


class BlobLayout:
    """The directories below `path`. Methods raise OSError as the system does."""

    def __init__(self, path: Path, damage: DamageTracker | None = None) -> None:
        self._damage = damage or DamageTracker()
        self._root = path
        self._held, self._uploads, self._trash = (path / name for name in ("held", "uploads", "trash"))

    def prepare(self) -> None:
        """Make the directories, for their owner only, and empty the trash."""
        for directory in (self._held, self._uploads, self._trash):
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._root.chmod(0o700)
        sync(self._root)
        for left in self._trash.iterdir():
            shutil.rmtree(left)
        for left in self._uploads.iterdir():
            if not (left / "progress").exists():  # a crash in `publish`: neither an upload any more nor a blob yet
                shutil.rmtree(left)

    def begin(self, place: Place, size: int) -> None:
        """Make an empty upload."""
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
        """The upload as it is on disk, or None."""
        return self._read_upload(place, self._upload(place))

    def open_data(self, place: Place) -> int:
        """A descriptor of the upload's bytes, to read and write."""
        return os.open(self._upload(place) / "data", os.O_RDWR | _OLD)

    def received(self, place: Place, size: int, received: int) -> None:
        """Record how many bytes count, and sync them now, so that publishing is quick even for a large blob."""
        for name in ("data", "progress"):
            with descriptor_of(os.open(self._upload(place) / name, os.O_WRONLY | _OLD)) as descriptor:
                if name == "progress":
                    os.pwrite(descriptor, _PROGRESS.pack(size, received), 0)
                os.fdatasync(descriptor)

    def publish(self, place: Place, held: Held) -> None:
        """Turn the upload at `place` into the blob `held`: bytes, note and name, each on disk before the next."""
        upload = self._upload(place)
        (upload / "meta").unlink(missing_ok=True)
        facts = {"note": b64u(held.note), "owner": held.place.owner, "size": held.size, "stored_at": held.stored_at}
        write_new(upload / "meta", dump_json(facts))
        os.truncate(upload / "data", held.size)  # a part that was cut may have left more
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
        """The blob's facts, or None."""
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
        """A descriptor of a blob's bytes, to read."""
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
        """The ids of a scope's blobs, sorted."""
        check_parts(scope)
        try:
            return sorted(path.name for path in (self._held / scope).iterdir() if is_part(path.name))
        except FileNotFoundError:
            return []

    def drop_upload(self, place: Place) -> bool:
        """Remove an upload; whether there was one."""
        return self._drop(self._upload(place))

    def drop_held(self, scope: str, blob: str) -> bool:
        """Remove a blob, durably; whether there was one."""
        check_parts(scope, blob)
        dropped = self._drop(self._held / scope / blob)
        if dropped:
            sync(self._held / scope)
        return dropped

    def uploads(self) -> Iterator[Upload]:
        """All uploads."""
        for path in self._uploads.iterdir():
            match path.name.split("."):
                case [scope, owner, blob]:
                    found = self._read_upload(Place(scope, blob, owner), path)
                    if found is not None:
                        yield found

    def held(self) -> Iterator[Held]:
        """All blobs. Those with damaged metadata are reported and skipped."""
        for scope in self._held.iterdir():
            for blob in self.names(scope.name):
                with contextlib.suppress(StorageUnavailableError):
                    if (found := self.find(scope.name, blob)) is not None:
                        yield found

    def keep(self, target: Path) -> Iterator[Held]:
        """All blobs, each with a hard link to its bytes in the new directory `target`."""
        target.mkdir(mode=0o700)
        for held in self.held():
            place = held.place
            with contextlib.suppress(
                FileNotFoundError, StorageUnavailableError
            ):  # deleted meanwhile, or reported as damaged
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
            return Upload(place, 0, 0, 0.0)  # cut off by a lost write: stale at once

    def _drop(self, path: Path) -> bool:
        gone = self._trash / secrets.token_hex(16)
        try:
            path.rename(gone)
        except FileNotFoundError:
            return False
        shutil.rmtree(gone, ignore_errors=True)  # what stays is cleared at the next start
        return True


def write_pieces(descriptor: int, pieces: Sequence[bytes], position: int, hasher: "_Hash") -> int:
    """Write all of `pieces` at `position`, and add them to the hash; the position after them."""
    for piece in pieces:
        view = memoryview(piece)
        while view:
            written = os.pwrite(descriptor, view[:_STEP], position)
            hasher.update(view[:written])
            view, position = view[written:], position + written
    return position


def read_at_hand(descriptor: int, into: memoryview, start: int) -> int:
    """Fill `into` from `start` on, with what is in the system's cache; how many bytes, 0 if it would have to wait.

    It never waits for the disk, and so needs no thread: handing a block to a thread takes longer than to read it.
    """
    if not hasattr(os, "RWF_NOWAIT"):
        return 0
    try:
        return os.preadv(descriptor, [into], start, os.RWF_NOWAIT)
    except OSError:  # not at hand, or a file system that cannot tell: of any other the one who waits is told again
        return 0


def hash_data(descriptor: int, size: int) -> "_Hash":
    """A SHA-256 object fed with the first `size` bytes. Raises OSError when there are fewer."""
    hasher, position = sha256(), 0
    while position < size:
        block = os.pread(descriptor, min(BLOCK, size - position), position)
        if not block:
            raise OSError("a file is shorter than it was")
        hasher.update(block)
        position += len(block)
    return hasher


@contextlib.contextmanager
def descriptor_of(opened: int) -> Iterator[int]:
    """Closes the file descriptor `opened` in the end."""
    try:
        yield opened
    finally:
        os.close(opened)
