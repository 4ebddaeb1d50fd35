"""Lists everything in the bucket of blobs, and deletes what a crash left there.

A leader that was just cut off, or a server that has just started, may list less than was acknowledged. So a message is
written first, which only a leader with a majority can do: a listing that includes it is up to date.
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
    """All uploads and blobs; see `BlobStore.survey`. Raises StorageUnavailableError."""
    current = await bucket.barrier()
    # In this order: chunks of an upload that became a blob meanwhile belong to one of the two that are found later.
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
    """Delete what is left of an upload that has ended, and whose last message has this `sequence`."""
    if ended.state is State.DROPPED:
        await bucket.purge(subjects.chunks(ended.nuid))
    await bucket.purge(subjects.upload(ended.upload.place), sequence)


async def some_at_once(ask: Callable[[str], Awaitable[T]], about: Collection[str]) -> list[T]:
    """The results of `ask` for each item, in order. Only a few calls run at the same time."""
    found: dict[str, T] = {}

    async def note(one: str) -> None:
        found[one] = await ask(one)

    await for_each(note, about, _AT_ONCE)
    return [found[one] for one in about]


async def _all(bucket: BlobBucket, listing: Listing) -> list[Message]:
    return [*filter(None, await some_at_once(bucket.last, listing.counts))]


def held_in(message: Message) -> Held | None:
    """The blob that `message` tells of, None if that is no blob's."""
    named = place_named(message.subject)
    stored = named and read_stored(*named, message.data)
    return stored.held if stored else None
