"""The interface of a blob store: immutable blobs, named by their SHA-256, and resumable uploads.

It knows nothing of rooms, users or keys: a blob lies in a `scope`, has an `owner`, and carries a `note` that only its
readers understand. Only the owner sees an upload. It becomes a blob in one step, once all bytes are on disk and have
the expected hash.
"""

import re
from collections.abc import AsyncGenerator, AsyncIterator, Collection, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple, Protocol

from unibus.errors import InvalidInputError

GONE = "there is no such upload of yours: begin it again"
MIXED_UP = "what came is not the part that was signed: send it again"
"""Error messages that all engines share."""
_PART = re.compile(r"[A-Za-z0-9_-]{1,64}")


def is_part(text: str) -> bool:
    """Whether `text` is safe in file names and NATS subjects, and so may be part of a place."""
    return _PART.fullmatch(text) is not None


def check_parts(*parts: str) -> tuple[str, ...]:
    """`parts`, if each may be part of a place. Every name is built from checked parts only. Raises InvalidInputError."""
    if not all(map(is_part, parts)):
        raise InvalidInputError("a blob's place is made of letters, digits, - and _ only")
    return parts


class Place(NamedTuple):
    """Where an upload or blob is: its scope, the blob's id (base64url of its SHA-256), and its owner.

    An upload whose hash is not known yet has a random name of the same form instead of the id.
    """

    scope: str
    blob: str
    owner: str


@dataclass(frozen=True, slots=True)
class Upload:
    """An upload: `received` of its `size` bytes are safely stored. `touched` is when it last grew, in Unix seconds."""

    place: Place
    size: int
    received: int
    touched: float


@dataclass(frozen=True, slots=True)
class Held:
    """A complete blob. `note` is what its owner stored with it; `stored_at` is in Unix seconds."""

    place: Place
    size: int
    note: bytes
    stored_at: int


class BlobStore(Protocol):
    """Uploads and blobs. All methods raise StorageUnavailableError when the disk fails.

    An upload that fails because the disk is full is deleted at once, so that it does not keep the disk full.
    """

    async def begin(self, place: Place, size: int) -> Upload:
        """Begin an upload of `size` bytes or find it again. Raises UploadConflictError if it was begun with another size."""

    async def upload(self, place: Place) -> Upload | None:
        """The upload, or None."""

    async def receive(
        self, place: Place, offset: int, blocks: AsyncIterator[bytes], through: str | None = None
    ) -> Upload:
        """Store the next part of an upload. It counts once `blocks` ends without an error; else none of it does.

        `through` is the SHA-256 (base64url) that the upload must have up to the end of this part; else the part does
        not count, and DigestMismatchError is raised. Of two parts with the same `offset`, the later one replaces the earlier
        one. A part that begins later waits for those before it. Raises NotFoundError without an upload, UploadConflictError (with
        the right `offset`) for a part that does not continue the upload, TooLargeError beyond its size.
        """

    async def finish(self, place: Place, note: bytes, stored_at: int, blob: str | None = None) -> Held:
        """Turn a complete upload into a blob, durably. Its id is `blob`, or else the one in `place`.

        If that blob exists already, it is returned, and the upload is deleted. Raises NotFoundError without an upload,
        UploadConflictError when bytes are missing, DigestMismatchError when the bytes do not have that hash; then the upload is
        deleted.
        """

    async def abandon(self, place: Place) -> bool:
        """Delete an upload; whether there was one."""

    async def find(self, scope: str, blob: str) -> Held | None:
        """The blob, or None."""

    async def page(self, scope: str, after: str, limit: int) -> list[Held]:
        """Up to `limit` blobs of a scope whose ids sort after `after`, sorted."""

    def read(self, scope: str, blob: str, start: int, stop: int) -> AsyncGenerator[bytes, None]:
        """The blob's bytes from `start` up to, but not including, `stop`, in blocks. Raises NotFoundError.

        If the blob is removed meanwhile, a reader gets the rest all the same, or NotFoundError.
        """

    def snapshot(self, target: Path) -> AsyncGenerator[Held, None]:
        """Keep each blob as the file `target/<scope>.<blob>`, whatever happens to it later, and yield it.

        `target` is a new directory. An engine with files uses hard links, so `target` must be on the same file system;
        the other one copies the bytes. A blob that is removed meanwhile may be missing.
        """

    async def remove(self, scope: str, blob: str) -> Held | None:
        """Remove a blob; what was removed, or None."""

    async def sizes(self) -> Mapping[Place, int]:
        """The size of each upload, in full, and of each blob. Cheap enough to ask often; may be a moment late."""

    async def survey(self) -> tuple[Collection[Upload], Collection[Held]]:
        """All uploads and blobs. Also deletes what a crash left behind."""
