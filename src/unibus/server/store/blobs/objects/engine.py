"""The `BlobStore` of a cluster, backed by JetStream's object store.

Any node can resume an upload. Every write is conditional on the sequence of the upload's state message (see `layout`),
which fences off a superseded sender. Memory use is independent of blob size. A blob becomes visible only once it is
complete and verified.
"""

import asyncio
import contextlib
import secrets
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Mapping
from contextlib import aclosing
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING
from weakref import WeakValueDictionary

from nats.aio.client import Client

from unibus.crypto.encoding import b64u
from unibus.errors import DigestMismatchError, NotFoundError, StorageUnavailableError, UploadConflictError
from unibus.file_streaming import OneAhead
from unibus.server.store.blobs.copies import copy_all
from unibus.server.store.blobs.interface import GONE, MIXED_UP, Held, Place, Upload, check_parts
from unibus.server.store.blobs.objects.bucket import BlobBucket, Full, Moved
from unibus.server.store.blobs.objects.hashes import Hashes
from unibus.server.store.blobs.objects.inventory import clear, some_at_once, survey
from unibus.server.store.blobs.objects.layout import (
    BATCH,
    CHUNK,
    Announced,
    State,
    Stored,
    Subjects,
    Write,
    chunks_of,
    cut_at_batches,
    marked,
    read_announced,
    read_stored,
    whole_chunks,
)
from unibus.server.store.blobs.objects.reader import read_chunks
from unibus.server.store.blobs.objects.sizes import Sizes
from unibus.server.store.blobs.order import PartOrder
from unibus.server.store.blobs.readers import Readers

if TYPE_CHECKING:
    from hashlib import _Hash

BUCKET = "unibus-blobs"
_OVERTAKEN = "another request has taken over this upload"


class ObjectBlobs:
    """A `BlobStore` shared by all nodes. The bucket is created on first use.

    Args:
        client: Returns the current connection or raises `StorageUnavailableError`.
        replicas: Replica count for a new bucket.
        clock: Returns Unix seconds.
        bucket: The bucket's name.
        replicas_from: A stream whose replica count overrides `replicas`.
        is_full: Parts are rejected while this returns True.
    """

    def __init__(
        self,
        client: Callable[[], Client],
        *,
        replicas: int,
        clock: Callable[[], float],
        bucket: str = BUCKET,
        beside: str | None = None,
        full: Callable[[], bool] = lambda: False,
    ) -> None:
        self._full = full
        self._subjects = Subjects(bucket)
        self._bucket = BlobBucket(client, self._subjects, replicas, beside)
        self._clock = clock
        self._hashes = Hashes()
        self._sizes = Sizes(self._bucket, self._subjects)
        self._readers = Readers()
        self._orders: WeakValueDictionary[Place, PartOrder] = WeakValueDictionary()

    async def begin(self, place: Place, size: int) -> Upload:
        """See `BlobStore.begin_upload`."""
        while True:
            found, sequence = await self._announced(place)
            if found is not None and found.live:
                if found.upload.size != size:
                    raise UploadConflictError(
                        f"an upload of {found.upload.size} bytes already exists: abort it first", offset=0
                    )
                return found.upload
            if found is not None and found.state is State.DROPPED:
                await self._bucket.purge(self._subjects.chunks(found.nuid))
            begun = Announced(Upload(place, size, 0, self._clock()), secrets.token_hex(11))
            with contextlib.suppress(Moved):
                await self._announce(begun, sequence)
                return begun.upload

    async def upload(self, place: Place) -> Upload | None:
        """See `BlobStore.get_upload`."""
        found, _ = await self._announced(place)
        return found.upload if found is not None and found.live else None

    async def receive(
        self, place: Place, offset: int, blocks: AsyncIterator[bytes], through: str | None = None
    ) -> Upload:
        """See `BlobStore.write_part`."""
        order = self._orders.setdefault(place, PartOrder())
        async with order.after_earlier(offset):
            return await self._receive(place, offset, blocks, through)

    async def _receive(self, place: Place, offset: int, blocks: AsyncIterator[bytes], through: str | None) -> Upload:
        if through is not None:
            await self._hash((await self._live(place))[0])  # before acquiring: rehashing can be slow
        going, turn = await self._take_turn(place, offset)
        upto, hasher = self._hashes.of(going)
        if through is not None and upto != offset:
            raise UploadConflictError(_OVERTAKEN, offset=going.upload.received)
        try:
            going = await self._take(going, turn, blocks, hasher if upto == offset else None)
            if through is not None and b64u(hasher.digest()) != through:
                raise DigestMismatchError(MIXED_UP)
            # This write commits the part.
            now = replace(going, state=State.OPEN, upload=replace(going.upload, touched=self._clock()))
            await self._announce(now, turn)
        except Moved as error:
            raise UploadConflictError(_OVERTAKEN, offset=offset) from error
        if upto == offset:
            self._hashes.keep(now, now.upload.received, hasher)
        return now.upload

    async def _take(
        self, going: Announced, turn: int, blocks: AsyncIterator[bytes], hasher: "_Hash | None"
    ) -> Announced:
        """Store a part in batches, hashing each batch while it is in flight.

        A partial chunk stays buffered if the sender pauses. Otherwise, a sender could force a sync on every replica for
        each byte.
        """
        rest, ended = b"", False

        async def send(pieces: list[bytes]) -> None:
            nonlocal going, rest
            batch, rest = whole_chunks(rest, pieces, ended=ended)
            if batch:
                sending = asyncio.create_task(self._send(going, turn, batch))
                if hasher is not None:
                    await asyncio.to_thread(hasher.update, batch)
                going = await sending

        cut = cut_at_batches(blocks, going.upload.size - going.upload.received)
        async with OneAhead(send) as writing, aclosing(cut):
            async for piece in cut:
                await writing.take(piece)
            ended = True
        return going

    async def _take_turn(self, place: Place, offset: int) -> tuple[Announced, int]:
        """Fence off any other sender, delete its uncommitted chunks, and return the state and fence sequence."""
        while True:
            found, sequence = await self._live(place)
            if offset != found.upload.received:
                raise UploadConflictError(
                    f"resume the upload at offset {found.upload.received}", offset=found.upload.received
                )
            with contextlib.suppress(Moved):
                turn = await self._announce(replace(found, state=State.TAKING), sequence)
                break
        if found.state is State.TAKING:
            chunks, left = self._subjects.chunks(found.nuid), found.last
            # Chunks after the fence may belong to a newer sender.
            while (message := await self._bucket.next(chunks, left + 1)) is not None and message.sequence < turn:
                await self._bucket.delete(message.sequence)
                left = message.sequence
        return found, turn

    async def _send(self, going: Announced, turn: int, batch: bytes) -> Announced:
        if self._full():  # the upload can resume once space is freed
            raise StorageUnavailableError("the cluster has no disk space for blobs: free some space and try again")
        upload = going.upload
        subject, guard = self._subjects.chunks(going.nuid), self._subjects.upload(upload.place)
        writes = chunks_of(batch, upload.received, subject, guard, turn)
        last = await self._write(going, turn, *writes)
        return replace(
            going,
            upload=replace(upload, received=upload.received + len(batch)),
            chunks=going.chunks + len(writes),
            last=last,
            marks=marked(going.marks, upload.received, last - len(writes) + 1, upload.size),
        )

    async def finish(self, place: Place, note: bytes, stored_at: int, blob: str | None = None) -> Held:
        """See `BlobStore.finish_upload`."""
        final = place._replace(blob=blob or place.blob)
        while True:
            going, sequence = await self._live(place)
            upload = going.upload
            if upload.received != upload.size:
                raise UploadConflictError(f"resume the upload at offset {upload.received}", offset=upload.received)
            if await self._digest(going, sequence) != final.blob:
                await self.abandon(place)
                raise DigestMismatchError("the uploaded data does not hash to the blob ID: upload it again")
            found, replaces = await self._stored(final.scope, final.blob)
            if found is not None:
                await self.abandon(place)
                return found.held
            stored = Stored(Held(final, upload.size, note, stored_at), going.nuid, going.chunks, going.marks)
            with contextlib.suppress(Moved):
                await self._publish(stored, going, sequence, replaces)
                return stored.held

    async def _publish(self, stored: Stored, going: Announced, sequence: int, replaces: int) -> None:
        """Atomically turn the upload into a blob."""
        final, names = stored.held.place, self._subjects
        upload, listed = names.upload(going.upload.place), names.listed(final.scope, final.blob)
        meta = names.meta(final.scope, final.blob)
        done = replace(going, state=State.DONE).encode()
        last = await self._write(
            going,
            sequence,
            Write(upload, done, sequence, only=True),
            Write(listed, b"", only=True),
            Write(meta, stored.encode(names.bucket), replaces, only=True),
        )
        self._hashes.forget(going.upload.place)
        with contextlib.suppress(StorageUnavailableError):  # already committed; `scan` cleans up later
            await self._bucket.purge(upload, last)

    async def _digest(self, going: Announced, sequence: int) -> str | None:
        """Compute the blob ID from the stored data, or return None if chunks are missing or extra."""
        subject = self._subjects.chunks(going.nuid)
        listing = await self._bucket.listing(subject, sequence)
        if listing.counts.get(subject, 0) != going.chunks:
            return None
        return b64u((await self._hash(going)).digest())

    async def _hash(self, going: Announced) -> "_Hash":
        """Hash all committed bytes, reading back those not covered by the cache."""
        place, subject = going.upload.place, self._subjects.chunks(going.nuid)

        async def still_there() -> bool:
            found, _ = await self._announced(place)
            return found is not None and found.nuid == going.nuid

        upto, hasher = self._hashes.of(going)
        pieces = read_chunks(self._bucket, subject, going.marks, upto, going.upload.received, still_there)
        async with aclosing(pieces):
            async for piece in pieces:
                await asyncio.to_thread(hasher.update, piece)
                upto += len(piece)
                self._hashes.keep(going, upto, hasher)  # lets a retry resume after a timeout
        return hasher

    async def abandon(self, place: Place) -> bool:
        """See `BlobStore.abort_upload`."""
        while True:
            found, sequence = await self._announced(place)
            if found is None:
                return False
            if not found.live:
                await clear(self._bucket, self._subjects, found, sequence)
                return False
            try:
                dropped = Write(self._subjects.upload(place), replace(found, state=State.DROPPED).encode(), sequence)
                at = await self._bucket.write(replace(dropped, only=True))
            except Moved:
                continue
            except Full:
                if await self._drop_full(found, sequence):
                    return True
                continue
            self._hashes.forget(place)
            await clear(self._bucket, self._subjects, replace(found, state=State.DROPPED), at)
            return True

    async def find(self, scope: str, blob: str) -> Held | None:
        """See `BlobStore.find`."""
        found, _ = await self._stored(scope, blob)
        return None if found is None else found.held

    async def page(self, scope: str, after: str, limit: int) -> list[Held]:
        """See `BlobStore.list_blobs`."""
        listing = await self._bucket.listing(self._subjects.scope(scope), 0)
        names = sorted(name for subject in listing.counts if (name := subject.rpartition(".")[2]) > after)
        page: list[Held] = []

        async def find(name: str) -> Held | None:
            return await self.find(scope, name)

        while names and len(page) < limit:
            wanted = names[: limit - len(page)]
            del names[: len(wanted)]
            page += [*filter(None, await some_at_once(find, wanted))]
        return page

    async def read(self, scope: str, blob: str, start: int, stop: int) -> AsyncGenerator[bytes, None]:
        """See `BlobStore.read`."""
        stored, _ = await self._stored(scope, blob)
        if stored is None:
            raise NotFoundError("blob not found")
        wanted = stored.nuid

        async def still_there() -> bool:
            found, _ = await self._stored(scope, blob)
            return found is not None and found.nuid == wanted

        stop = min(stop, stored.held.size)
        subject = self._subjects.chunks(stored.nuid)
        with self._readers.one(BATCH, CHUNK) as most:
            pieces = read_chunks(self._bucket, subject, stored.marks, start, stop, still_there, most)
            async with aclosing(pieces):
                async for piece in pieces:
                    yield piece

    async def snapshot(self, target: Path) -> AsyncGenerator[Held, None]:
        """See `BlobStore.snapshot`."""
        async with aclosing(copy_all(self, target)) as copies:
            async for held in copies:
                yield held

    async def remove(self, scope: str, blob: str) -> Held | None:
        """See `BlobStore.remove`."""
        found, sequence = await self._stored(scope, blob)
        if found is None or not await self._bucket.purge(self._subjects.meta(scope, blob), sequence):
            return None
        await self._bucket.purge(self._subjects.listed(scope, blob), sequence)
        await self._bucket.purge(self._subjects.chunks(found.nuid))
        return found.held

    async def sizes(self) -> Mapping[Place, int]:
        """See `BlobStore.sizes`."""
        return await self._sizes.all()

    async def survey(self) -> tuple[Collection[Upload], Collection[Held]]:
        """See `BlobStore.scan`."""
        return await survey(self._bucket, self._subjects)

    async def _announced(self, place: Place) -> tuple[Announced | None, int]:
        message = await self._bucket.last(self._subjects.upload(place))
        return (None, 0) if message is None else (read_announced(message.subject, message.data), message.sequence)

    async def _live(self, place: Place) -> tuple[Announced, int]:
        found, sequence = await self._announced(place)
        if found is None or not found.live:
            raise NotFoundError(GONE)
        return found, sequence

    async def _stored(self, scope: str, blob: str) -> tuple[Stored | None, int]:
        check_parts(scope, blob)
        message = await self._bucket.last(self._subjects.meta(scope, blob))
        return (None, 0) if message is None else (read_stored(scope, blob, message.data), message.sequence)

    async def _announce(self, now: Announced, expected: int) -> int:
        subject = self._subjects.upload(now.upload.place)
        return await self._write(now, expected, Write(subject, now.encode(), expected, only=True))

    async def _write(self, going: Announced, sequence: int, *writes: Write) -> int:
        """Write for the upload whose state is at `sequence`, purging the upload if storage is full."""
        try:
            return await self._bucket.write(*writes)
        except Full as error:
            await self._drop_full(going, sequence)
            raise StorageUnavailableError("the cluster's disks are full: free some space and try again") from error

    async def _drop_full(self, going: Announced, sequence: int) -> bool:
        """Delete an upload without writing. Return False if its state has changed since `sequence`."""
        if not await self._bucket.purge(self._subjects.upload(going.upload.place), sequence):
            return False
        self._hashes.forget(going.upload.place)
        await self._bucket.purge(self._subjects.chunks(going.nuid))
        return True
