"""The sizes of all uploads and blobs in a bucket, kept up to date by reading only what is new.

The names are listed each time, so what was deleted no longer counts. Must never be used to decide what to delete: a
size that was read before may just have changed.
"""

import asyncio
from collections.abc import Mapping

from unibus.server.store.blobs.interface import Place
from unibus.server.store.blobs.objects.bucket import BlobBucket
from unibus.server.store.blobs.objects.inventory import held_in, some_at_once
from unibus.server.store.blobs.objects.layout import Subjects, read_announced
from unibus.server.store.jetstream import Message

_Size = tuple[Place, int] | None
"""None for what is no upload any more, or somebody else's."""


class Sizes:
    """What is known of `bucket`. Raises StorageUnavailableError where it is asked."""

    def __init__(self, bucket: BlobBucket, subjects: Subjects) -> None:
        self._bucket = bucket
        self._subjects = subjects
        self._known: dict[str, tuple[dict[str, _Size], int]] = {}  # by kind: sizes by subject, and up to which sequence
        self._turn = asyncio.Lock()

    async def all(self) -> Mapping[Place, int]:
        """The size of each upload and of each blob."""
        async with self._turn:
            current = await self._bucket.barrier()
            # In this order: an upload that becomes a blob meanwhile is found as one of the two.
            uploads = await self._of("U", current)
            return uploads | await self._of("M", current)

    async def _of(self, kind: str, current: int) -> dict[Place, int]:
        subjects = self._subjects.all(kind)
        known, upto = self._known.get(kind, ({}, 0))
        while known and (message := await self._bucket.next(subjects, upto + 1)) is not None:
            known[message.subject], upto = _read(kind, message), message.sequence
        listing = await self._bucket.listing(subjects, current)
        if not known or listing.last < upto:  # nothing was read before, or it was of another bucket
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
