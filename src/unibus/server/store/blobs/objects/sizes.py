"""An incrementally updated cache of upload and blob sizes.

Subjects are listed on every call, so deletions are noticed. Cached sizes may be stale: never use them to decide what to
delete.
"""

import asyncio
from collections.abc import Mapping

from unibus.server.store.blobs.interface import Place
from unibus.server.store.blobs.objects.bucket import BlobBucket
from unibus.server.store.blobs.objects.inventory import held_in, some_at_once
from unibus.server.store.blobs.objects.layout import Subjects, read_announced
from unibus.server.store.jetstream import Message

_Size = tuple[Place, int] | None
"""None for a finished upload or a foreign object."""


class Sizes:
    """Caches the sizes in one bucket."""

    def __init__(self, bucket: BlobBucket, subjects: Subjects) -> None:
        self._bucket = bucket
        self._subjects = subjects
        self._known: dict[str, tuple[dict[str, _Size], int]] = {}  # kind -> (sizes by subject, last sequence read)
        self._turn = asyncio.Lock()

    async def all(self) -> Mapping[Place, int]:
        """Refresh the cache and return the size of every upload and blob."""
        async with self._turn:
            current = await self._bucket.barrier()
            # Uploads first, so that one that finishes meanwhile appears in at least one listing.
            uploads = await self._of("U", current)
            return uploads | await self._of("M", current)

    async def _of(self, kind: str, current: int) -> dict[Place, int]:
        subjects = self._subjects.all(kind)
        known, upto = self._known.get(kind, ({}, 0))
        while known and (message := await self._bucket.next(subjects, upto + 1)) is not None:
            known[message.subject], upto = _read(kind, message), message.sequence
        listing = await self._bucket.listing(subjects, current)
        if not known or listing.last < upto:  # first read, or the bucket was replaced
            known, upto = {}, current
        found = {name: known[name] for name in listing.counts if name in known}
        for new in await some_at_once(self._bucket.last, listing.counts.keys() - found.keys()):
            if new is not None:
                found[new.subject] = _read(kind, new)
        self._known[kind] = found, upto
        return dict(filter(None, found.values()))


def _read(kind: str, message: Message) -> _Size:
    if kind == "U":
        announced = read_announced(message.subject, message.data)
        return (announced.upload.place, announced.upload.size) if announced.live else None
    held = held_in(message)
    return (held.place, held.size) if held else None
