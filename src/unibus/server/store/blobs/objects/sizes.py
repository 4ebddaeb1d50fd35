"""An incrementally updated cache of upload and blob sizes.

Subjects are listed on every call, so deletions are noticed. Cached sizes may be stale: never use them to decide what to
delete.
"""

import asyncio
from collections.abc import Mapping

from unibus.server.store.blobs.interface import BlobKey
from unibus.server.store.blobs.objects.bucket import BlobBucket
from unibus.server.store.blobs.objects.inventory import fetch_all, parse_blob_info
from unibus.server.store.blobs.objects.layout import BlobSubjects, parse_upload_state
from unibus.server.store.jetstream import StreamMessage

_Size = tuple[BlobKey, int] | None
"""None for a finished upload or a foreign object."""


class SizeCache:
    """Caches the sizes in one bucket."""

    def __init__(self, bucket: BlobBucket, subjects: BlobSubjects) -> None:
        self._bucket = bucket
        self._subjects = subjects
        self._cache: dict[str, tuple[dict[str, _Size], int]] = {}  # kind -> (sizes by subject, last sequence read)
        self._lock = asyncio.Lock()

    async def refresh(self) -> Mapping[BlobKey, int]:
        """Refresh the cache and return the size of every upload and blob."""
        async with self._lock:
            barrier = await self._bucket.last_sequence()
            # Uploads first, so that an upload that finishes meanwhile appears in at least one listing.
            uploads = await self._refresh_kind("U", barrier)
            return uploads | await self._refresh_kind("M", barrier)

    async def _refresh_kind(self, kind: str, barrier: int) -> dict[BlobKey, int]:
        subjects = self._subjects.all(kind)
        cache, sequence = self._cache.get(kind, ({}, 0))
        while cache and (message := await self._bucket.next(subjects, sequence + 1)) is not None:
            cache[message.subject] = _parse_size(kind, message)
            sequence = message.sequence
        listing = await self._bucket.list_subjects(subjects, barrier)
        if not cache or listing.last < sequence:  # first read, or the bucket was replaced
            cache = {}
            sequence = barrier
        sizes = {name: cache[name] for name in listing.counts if name in cache}
        for latest in await fetch_all(self._bucket.last, listing.counts.keys() - sizes.keys()):
            if latest is not None:
                sizes[latest.subject] = _parse_size(kind, latest)
        self._cache[kind] = sizes, sequence
        return dict(filter(None, sizes.values()))


def _parse_size(kind: str, message: StreamMessage) -> _Size:
    if kind == "U":
        state = parse_upload_state(message.subject, message.data)
        return (state.upload.key, state.upload.size) if state.live else None
    info = parse_blob_info(message)
    return (info.key, info.size) if info else None
