"""The blob store interface: immutable blobs identified by their SHA-256, and resumable uploads.

The store knows nothing about rooms, users or encryption. A blob has a scope, an owner and opaque metadata. An upload is
visible only to its owner, and atomically becomes a blob once all its bytes are on disk and match the expected hash.
"""

import re
from collections.abc import AsyncGenerator, AsyncIterator, Collection, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple, Protocol

from unibus.errors import InvalidInputError

GONE = "upload not found: start it again"
MIXED_UP = "the part does not match its signed digest: send it again"
_PART = re.compile(r"[A-Za-z0-9_-]{1,64}")


def is_part(text: str) -> bool:
    """Return whether `text` is safe to use in file names and NATS subjects."""
    return _PART.fullmatch(text) is not None


def check_parts(*parts: str) -> tuple[str, ...]:
    """Validate and return key components. Every file name and subject must be built from the result.

    Raises:
        InvalidInputError: A component is empty, too long or contains unsafe characters.
    """
    if not all(map(is_part, parts)):
        raise InvalidInputError("a blob's scope, ID and owner must each be 1 to 64 letters, digits, - or _")
    return parts


class Place(NamedTuple):
    """Identifies an upload or blob by scope, blob ID (base64url SHA-256) and owner.

    An upload whose hash is not yet known uses a random ID of the same form.
    """

    scope: str
    blob: str
    owner: str


@dataclass(frozen=True, slots=True)
class Upload:
    """An upload with `received` of its `size` bytes durably stored. `updated_at` is in Unix seconds."""

    place: Place
    size: int
    received: int
    touched: float


@dataclass(frozen=True, slots=True)
class Held:
    """A complete blob. `metadata` is supplied by its owner, and `stored_at` is in Unix seconds."""

    place: Place
    size: int
    note: bytes
    stored_at: int


class BlobStore(Protocol):
    """Stores uploads and blobs. Every method raises `StorageUnavailableError` if storage fails.

    An upload that fills the disk is deleted immediately to free the space.
    """

    async def begin(self, place: Place, size: int) -> Upload:
        """Start an upload of `size` bytes, or return the existing one.

        Raises:
            UploadConflictError: The upload exists with a different size.
        """

    async def upload(self, place: Place) -> Upload | None:
        """Return the upload, or None if it does not exist."""

    async def receive(
        self, place: Place, offset: int, blocks: AsyncIterator[bytes], through: str | None = None
    ) -> Upload:
        """Atomically add the next part to an upload.

        A part waits for concurrent parts at lower offsets, and supersedes one in progress at the same offset.

        Args:
            key: The upload.
            offset: Where the part starts.
            blocks: The data. If the iterator raises, the whole part is discarded.
            prefix_digest: Expected base64url SHA-256 of the upload up to the end of this part.

        Returns:
            The upload, including this part.

        Raises:
            NotFoundError: The upload does not exist.
            UploadConflictError: The offset is wrong or the part was superseded. Carries the `offset` to resume at.
            DigestMismatchError: The data does not match `prefix_digest`.
            TooLargeError: The part exceeds the upload's size.
        """

    async def finish(self, place: Place, note: bytes, stored_at: int, blob: str | None = None) -> Held:
        """Durably turn a complete upload into a blob.

        Args:
            key: The upload.
            metadata: Opaque bytes to store with the blob.
            stored_at: Creation time in Unix seconds.
            blob: The blob ID, if it differs from the one in `key`.

        Returns:
            The blob. If it already exists, it is returned unchanged and the upload is deleted.

        Raises:
            NotFoundError: The upload does not exist.
            UploadConflictError: The upload is incomplete.
            DigestMismatchError: The data does not hash to the blob ID. The upload is deleted.
        """

    async def abandon(self, place: Place) -> bool:
        """Delete an upload and return whether it existed."""

    async def find(self, scope: str, blob: str) -> Held | None:
        """Return the blob, or None if it does not exist."""

    async def page(self, scope: str, after: str, limit: int) -> list[Held]:
        """Return up to `limit` blobs in `scope` with IDs greater than `after`, sorted by ID."""

    def read(self, scope: str, blob: str, start: int, stop: int) -> AsyncGenerator[bytes, None]:
        """Yield the byte range `[start, stop)` of a blob in blocks.

        Raises:
            NotFoundError: The blob does not exist. Removing it during the read may also cause this.
        """

    def snapshot(self, target: Path) -> AsyncGenerator[Held, None]:
        """Save each blob as `target/<scope>.<blob>`, where later changes to the store do not affect it.

        Args:
            target: Directory to create. The file engine uses hard links, so it must be on the same file system.

        Yields:
            Each saved blob. Blobs removed concurrently may be omitted.
        """

    async def remove(self, scope: str, blob: str) -> Held | None:
        """Remove a blob and return it, or None if it did not exist."""

    async def sizes(self) -> Mapping[Place, int]:
        """Return the full size of every upload and blob. Cheap enough to poll, but may be slightly stale."""

    async def survey(self) -> tuple[Collection[Upload], Collection[Held]]:
        """Return all uploads and blobs, and delete any data orphaned by a crash."""
