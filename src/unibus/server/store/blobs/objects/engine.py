"""Blobs in JetStream's object store: the `BlobStore` of a cluster.

Any node can continue an upload that another one began. Each step is one message, which is stored only if what this node
has read is still the newest (see `objects_layout`), so a sender that was replaced cannot do harm. Memory does not
depend on the size of a blob. Must never show a blob of which a byte is missing or unchecked.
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
_OVERTAKEN = "another request sends this upload now"


class ObjectBlobs:
    """The uploads and blobs of all nodes in `bucket`, which is created when it is first used.

    It is created with this number of `replicas`, or with as many as the stream `beside` has by then. While `full` says
    so, nothing is received. `client` gives the node's current connection, or raises StorageUnavailableError. `clock` gives
    Unix seconds.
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
        """See `BlobStore.begin`."""
        while True:
            found, sequence = await self._announced(place)
            if found is not None and found.live:
                if found.upload.size != size:
                    raise UploadConflictError(
                        f"this upload was begun with {found.upload.size} bytes: give it up first", offset=0
                    )
                return found.upload
            if found is not None and found.state is State.DROPPED:
                await self._bucket.purge(self._subjects.chunks(found.nuid))
            begun = Announced(Upload(place, size, 0, self._clock()), secrets.token_hex(11))
            with contextlib.suppress(Moved):
                await self._announce(begun, sequence)
                return begun.upload

    async def upload(self, place: Place) -> Upload | None:
        """See `BlobStore.upload`."""
        found, _ = await self._announced(place)
        return found.upload if found is not None and found.live else None

    async def receive(
        self, place: Place, offset: int, blocks: AsyncIterator[bytes], through: str | None = None
    ) -> Upload:
        """See `BlobStore.receive`."""
        order = self._orders.setdefault(place, PartOrder())
        async with order.after_earlier(offset):
            return await self._receive(place, offset, blocks, through)

    async def _receive(self, place: Place, offset: int, blocks: AsyncIterator[bytes], through: str | None) -> Upload:
        if through is not None:
            await self._hash((await self._live(place))[0])  # before the turn: it may take long, if all is read back
        going, turn = await self._take_turn(place, offset)
        upto, hasher = self._hashes.of(going)
        if through is not None and upto != offset:
            raise UploadConflictError(_OVERTAKEN, offset=going.upload.received)
        try:
            going = await self._take(going, turn, blocks, hasher if upto == offset else None)
            if through is not None and b64u(hasher.digest()) != through:
                raise DigestMismatchError(MIXED_UP)
            # Only this makes all of it count.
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
        """Send a part in batches, hashing each while it is on its way. Raises Moved, TooLargeError.

        If the sender pauses, less than a chunk stays in memory. It is not sent yet: otherwise a sender that sends
        single bytes would make all disks sync each of them.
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
        """Announce a new part, which ends any other one, and delete the incomplete part of that sender."""
        while True:
            found, sequence = await self._live(place)
            if offset != found.upload.received:
                raise UploadConflictError(
                    f"the upload goes on at {found.upload.received}", offset=found.upload.received
                )
            with contextlib.suppress(Moved):
                turn = await self._announce(replace(found, state=State.TAKING), sequence)
                break
        if found.state is State.TAKING:
            chunks, left = self._subjects.chunks(found.nuid), found.last
            # What came after the turn is not ours to judge: somebody else may have the next turn.
            while (message := await self._bucket.next(chunks, left + 1)) is not None and message.sequence < turn:
                await self._bucket.delete(message.sequence)
                left = message.sequence
        return found, turn

    async def _send(self, going: Announced, turn: int, batch: bytes) -> Announced:
        if self._full():  # the upload may go on once there is room
            raise StorageUnavailableError("the cluster has no more room for blobs: free some space and try again")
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
        """See `BlobStore.finish`."""
        final = place._replace(blob=blob or place.blob)
        while True:
            going, sequence = await self._live(place)
            upload = going.upload
            if upload.received != upload.size:
                raise UploadConflictError(f"the upload goes on at {upload.received}", offset=upload.received)
            if await self._digest(going, sequence) != final.blob:
                await self.abandon(place)
                raise DigestMismatchError("what came does not have the hash that is the blob's id: send it again")
            found, replaces = await self._stored(final.scope, final.blob)
            if found is not None:
                await self.abandon(place)
                return found.held
            stored = Stored(Held(final, upload.size, note, stored_at), going.nuid, going.chunks, going.marks)
            with contextlib.suppress(Moved):
                await self._publish(stored, going, sequence, replaces)
                return stored.held

    async def _publish(self, stored: Stored, going: Announced, sequence: int, replaces: int) -> None:
        """Turn the upload into a blob, in one step. Raises Moved."""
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
        with contextlib.suppress(StorageUnavailableError):  # it is no upload any more, and the survey clears it away
            await self._bucket.purge(upload, last)

    async def _digest(self, going: Announced, sequence: int) -> str | None:
        """The id that the stored bytes give a blob; None if there are other chunks than those that count."""
        subject = self._subjects.chunks(going.nuid)
        listing = await self._bucket.listing(subject, sequence)
        if listing.counts.get(subject, 0) != going.chunks:
            return None
        return b64u((await self._hash(going)).digest())

    async def _hash(self, going: Announced) -> "_Hash":
        """The hash of all bytes that count. What this process has not hashed itself is read back."""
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
                self._hashes.keep(going, upto, hasher)  # who gave up waiting and asks again finds what was done
        return hasher

    async def abandon(self, place: Place) -> bool:
        """See `BlobStore.abandon`."""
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
        """See `BlobStore.page`."""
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
            raise NotFoundError("there is no such blob for you")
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
        """See `BlobStore.survey`."""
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
        """Write for an upload whose last message is `sequence`; without room for that, drop it. Raises Moved."""
        try:
            return await self._bucket.write(*writes)
        except Full as error:
            await self._drop_full(going, sequence)
            raise StorageUnavailableError("the cluster's disks are full: free some space and try again") from error

    async def _drop_full(self, going: Announced, sequence: int) -> bool:
        """Drop an upload without writing anything; False if it has moved on from `sequence` since."""
        if not await self._bucket.purge(self._subjects.upload(going.upload.place), sequence):
            return False
        self._hashes.forget(going.upload.place)
        await self._bucket.purge(self._subjects.chunks(going.nuid))
        return True
