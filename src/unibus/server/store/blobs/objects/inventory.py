"""Lists the blob bucket and deletes data orphaned by a crash.

A partitioned leader or a freshly started server may omit acknowledged writes. The scan therefore first writes a
barrier, which needs a quorum, and accepts only listings that include it.
"""

from collections.abc import Awaitable, Callable, Collection
from typing import TypeVar

from unibus.server.store.blobs.interface import Held, Upload
from unibus.server.store.blobs.objects.bucket import BlobBucket
from unibus.server.store.blobs.objects.layout import (
    Announced,
    State,
    Subjects,
    nuid_in,
    place_named,
    read_announced,
    read_stored,
)
from unibus.server.store.jetstream import Listing, Message
from unibus.tasks import for_each

T = TypeVar("T")
_AT_ONCE = 16


async def survey(bucket: BlobBucket, subjects: Subjects) -> tuple[Collection[Upload], Collection[Held]]:
    """Implement `BlobStore.scan`."""
    current = await bucket.barrier()
    # Order matters: if an upload finishes during the scan, its chunks are still referenced by a later listing.
    chunks = await bucket.listing(subjects.all("C"), current)
    listed = await bucket.listing(subjects.all("N"), current)
    uploads = await _all(bucket, await bucket.listing(subjects.all("U"), current))
    blobs = await _all(bucket, await bucket.listing(subjects.all("M"), current))
    announced = [(read_announced(message.subject, message.data), message.sequence) for message in uploads]
    kept = {upload.nuid for upload, _ in announced} | {nuid_in(message.data) for message in blobs}
    named = {place_named(message.subject) for message in blobs}
    for subject in chunks.counts:
        if subject.rpartition(".")[2] not in kept:
            await bucket.purge(subject)
    for subject in listed.counts:
        scope, blob = subject.split(".")[-2:]
        if (scope, blob) not in named:
            await bucket.purge(subject, listed.last)
    for upload, sequence in announced:
        if not upload.live:
            await clear(bucket, subjects, upload, sequence)
    return [upload.upload for upload, _ in announced if upload.live], [*filter(None, map(held_in, blobs))]


async def clear(bucket: BlobBucket, subjects: Subjects, ended: Announced, sequence: int) -> None:
    """Delete the remains of a finished or aborted upload whose state message is at `sequence`."""
    if ended.state is State.DROPPED:
        await bucket.purge(subjects.chunks(ended.nuid))
    await bucket.purge(subjects.upload(ended.upload.place), sequence)


async def some_at_once(ask: Callable[[str], Awaitable[T]], about: Collection[str]) -> list[T]:
    """Call `fetch` for each name with bounded concurrency and return the results in order."""
    found: dict[str, T] = {}

    async def note(one: str) -> None:
        found[one] = await ask(one)

    await for_each(note, about, _AT_ONCE)
    return [found[one] for one in about]


async def _all(bucket: BlobBucket, listing: Listing) -> list[Message]:
    return [*filter(None, await some_at_once(bucket.last, listing.counts))]


def held_in(message: Message) -> Held | None:
    """Parse a metadata message, or return None for a deleted or foreign object."""
    named = place_named(message.subject)
    stored = named and read_stored(*named, message.data)
    return stored.held if stored else None
