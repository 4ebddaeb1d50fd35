"""The file system `BlobStore` of a single node.

Each transfer buffers two blocks, whatever the blob's size. Disk operations run in threads and complete before anything
else touches the same upload, even if their caller is cancelled. Incomplete uploads are never readable, and a superseded
part can no longer write.
"""

import asyncio
import os
from collections import OrderedDict
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Collection, Mapping
from concurrent.futures import ThreadPoolExecutor
from hashlib import sha256
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar, TypeVarTuple
from weakref import WeakValueDictionary

from unibus.crypto.encoding import b64u
from unibus.errors import (
    DigestMismatchError,
    NotFoundError,
    StartupError,
    StorageUnavailableError,
    TooLargeError,
    UploadConflictError,
    is_disk_full,
    reason_of,
)
from unibus.file_streaming import OneAhead
from unibus.server.store.blobs.interface import GONE, MIXED_UP, Held, Place, Upload
from unibus.server.store.blobs.layout import BLOCK, BlobLayout, descriptor_of, hash_data, read_at_hand, write_pieces
from unibus.server.store.blobs.order import PartOrder
from unibus.server.store.blobs.readers import Readers
from unibus.server.store.damage import DamageTracker

if TYPE_CHECKING:
    from hashlib import _Hash

REMEMBERED = 1024
"""Idle uploads whose hash state stays in memory. Others are rehashed from disk when they resume."""
LEAST = 64 * 1024
"""Read size under heavy concurrency."""

T = TypeVar("T")
Ts = TypeVarTuple("Ts")


def _refusal(error: OSError) -> StorageUnavailableError:
    if is_disk_full(error):
        return StorageUnavailableError("the disk is full: free some space and try again")
    return StorageUnavailableError("disk I/O error in the blob store: check the daemon and system logs")


async def _to_its_end(step: Awaitable[T]) -> T:
    """Await `operation`, deferring the caller's cancellation until it completes."""
    task = asyncio.ensure_future(step)
    try:
        return await asyncio.shield(task)
    except asyncio.CancelledError:
        await asyncio.wait([task])
        raise


class _Going:
    """In-memory state of an upload.

    Attributes:
        written: Bytes of completely received parts.
        received: How many of those bytes are synced to disk.
        hasher: Hash state of the written bytes.
        generation: Incremented for each new part. Only the newest part may write.
    """

    def __init__(self, size: int, received: int, hasher: "_Hash | None") -> None:
        self.size = size
        self.came = self.received = received
        self.hasher = hasher
        self.turn = 0
        self.order = PartOrder()
        self.syncing = asyncio.Lock()  # lock order: sync_lock, then lock
        self.lock = asyncio.Lock()

    def check_offset(self, offset: int) -> None:
        """Reject a part that does not start at the upload's current offset."""
        if offset != self.came:
            raise UploadConflictError(f"resume the upload at offset {self.received}", offset=self.received)

    def check_turn(self, turn: int) -> None:
        """Reject a part that a newer request has superseded."""
        if self.turn != turn:
            raise UploadConflictError("another request has taken over this upload", offset=self.received)


class FileBlobs:
    """A `BlobStore` in one directory. Create it with `open`."""

    def __init__(self, layout: BlobLayout) -> None:
        self._layout = layout
        self._going: WeakValueDictionary[Place, _Going] = WeakValueDictionary()  # kept alive by active requests
        self._resting: OrderedDict[Place, _Going] = OrderedDict()
        self._making = asyncio.Lock()
        self._readers = Readers()
        # A dedicated pool, so that a stalled disk cannot starve other work such as record verification.
        self._threads = ThreadPoolExecutor(thread_name_prefix="blobs")

    @classmethod
    async def open(cls, path: Path, damage: DamageTracker | None = None) -> "FileBlobs":
        """Open the store at `path`, creating the directory if needed.

        Raises:
            StartupError: The directory is unusable.
        """
        layout = BlobLayout(path, damage)
        try:
            await _to_its_end(asyncio.to_thread(layout.prepare))
        except OSError as error:
            raise StartupError(f"cannot use {path} as the blob directory: {reason_of(error)}") from error
        return cls(layout)

    async def begin(self, place: Place, size: int) -> Upload:
        """See `BlobStore.begin_upload`."""
        async with self._making:
            found = await self.upload(place)
            if found is None:
                await self._in_thread(self._layout.begin, place, size)
                self._remember(place, _Going(size, 0, sha256()))
                return Upload(place, size, 0, 0.0)
        if found.size != size:
            raise UploadConflictError(f"an upload of {found.size} bytes already exists: abort it first", offset=0)
        return found

    async def upload(self, place: Place) -> Upload | None:
        """See `BlobStore.get_upload`."""
        return await self._in_thread(self._layout.upload, place)

    async def receive(
        self, place: Place, offset: int, blocks: AsyncIterator[bytes], through: str | None = None
    ) -> Upload:
        """See `BlobStore.write_part`."""
        going = await self._find_going(place)
        async with going.order.after_earlier(offset):
            if offset < going.came:
                async with going.syncing:
                    pass  # the part will be rejected; wait so that the error reports the synced offset
            position = await self._come(place, going, offset, blocks, through)
        await _to_its_end(self._keep(place, going, position))
        return Upload(place, going.size, position, 0.0)

    async def _keep(self, place: Place, going: _Going, position: int) -> None:
        """Sync at least `position` bytes to disk, while the next part is already arriving."""
        async with going.syncing:
            if self._going.get(place) is not going:
                raise NotFoundError(GONE)
            came = going.came
            if going.received < position:
                try:
                    await self._in_thread(self._layout.received, place, going.size, came)
                except StorageUnavailableError:
                    # After a failed sync the file's contents are unknown, and the next sync may falsely succeed. Delete
                    # the upload before any waiter acquires the lock.
                    async with going.lock:
                        going.turn += 1
                        await self._drop(place)
                    raise
                going.received = came

    async def _come(
        self, place: Place, going: _Going, offset: int, blocks: AsyncIterator[bytes], through: str | None
    ) -> int:
        """Write and verify a part, and return its end offset."""
        with descriptor_of(await self._open(place)) as descriptor:
            async with going.lock:
                if self._going.get(place) is not going:
                    raise NotFoundError(GONE)
                going.check_offset(offset)
                going.turn += 1
                turn = going.turn
                hasher = (await self._hash(going, descriptor)).copy()
            try:
                position = await self._take(going, turn, descriptor, hasher, blocks)
            except StorageUnavailableError:
                if self._going.get(place) is going:  # not a newer upload with the same key
                    await self.abandon(place)
                raise
        async with going.lock:
            going.check_turn(turn)
            if through is not None and b64u(hasher.digest()) != through:
                raise DigestMismatchError(MIXED_UP)
            going.came, going.hasher = position, hasher
        return position

    async def _take(
        self, going: _Going, turn: int, descriptor: int, hasher: "_Hash", blocks: AsyncIterator[bytes]
    ) -> int:
        position = come = going.came

        async def write(pieces: list[bytes]) -> None:
            nonlocal position
            async with going.lock:
                going.check_turn(turn)
                position = await self._in_thread(write_pieces, descriptor, pieces, position, hasher)

        async with OneAhead(write) as writing:
            async for piece in blocks:
                come += len(piece)
                if come > going.size:
                    raise TooLargeError(f"the part exceeds the upload size of {going.size} bytes")
                await writing.take(piece)
        return position

    async def finish(self, place: Place, note: bytes, stored_at: int, blob: str | None = None) -> Held:
        """See `BlobStore.finish_upload`."""
        going = await self._find_going(place)
        async with going.syncing, going.lock:
            if going.received != going.size:
                raise UploadConflictError(f"resume the upload at offset {going.received}", offset=going.received)
            going.turn += 1
            with descriptor_of(await self._open(place)) as descriptor:
                hasher = await self._hash(going, descriptor)
            final = place._replace(blob=blob or place.blob)
            if b64u(hasher.digest()) != final.blob:
                await self._drop(place)
                raise DigestMismatchError("the uploaded data does not hash to the blob ID: upload it again")
            async with self._making:
                return await self._publish(place, Held(final, going.size, note, stored_at))

    async def _publish(self, place: Place, held: Held) -> Held:
        found = await self.find(held.place.scope, held.place.blob)
        if found is None:
            try:
                await self._in_thread(self._layout.publish, place, held)
            except StorageUnavailableError:
                await self._drop(place)
                raise
            self._forget(place)
            return held
        await self._drop(place)
        return found

    async def abandon(self, place: Place) -> bool:
        """See `BlobStore.abort_upload`."""
        going = self._going.get(place)
        if going is None:
            return await self._drop(place)
        async with going.syncing, going.lock:
            going.turn += 1
            return await self._drop(place)

    async def find(self, scope: str, blob: str) -> Held | None:
        """See `BlobStore.find`."""
        return await self._in_thread(self._layout.find, scope, blob)

    async def page(self, scope: str, after: str, limit: int) -> list[Held]:
        """See `BlobStore.list_blobs`."""

        def look() -> list[Held]:
            found = (self._layout.find(scope, name) for name in self._layout.names(scope) if name > after)
            return [*islice(filter(None, found), limit)]  # skip blobs removed since the listing

        return await self._in_thread(look)

    async def read(self, scope: str, blob: str, start: int, stop: int) -> AsyncGenerator[bytes, None]:
        """See `BlobStore.read`."""
        try:
            opened = await self._in_thread(self._layout.open_held, scope, blob)
        except StorageUnavailableError as error:
            if isinstance(error.__cause__, FileNotFoundError):
                raise NotFoundError("blob not found") from error
            raise
        with descriptor_of(opened) as descriptor, self._readers.one(BLOCK, LEAST) as most:
            buffer = memoryview(bytearray(min(most, stop - start)))
            while start < stop:
                wanted = buffer[: stop - start]
                block = bytes(wanted[: read_at_hand(descriptor, wanted, start)])
                if not block:
                    block = await self._in_thread(os.pread, descriptor, len(wanted), start)
                if not block:
                    raise self._layout.damaged(scope, blob, f"its data file is shorter than {stop} bytes")
                yield block
                start += len(block)

    async def snapshot(self, target: Path) -> AsyncGenerator[Held, None]:
        """See `BlobStore.snapshot`."""
        kept = self._layout.keep(target)
        while (held := await self._in_thread(next, kept, None)) is not None:
            yield held

    async def remove(self, scope: str, blob: str) -> Held | None:
        """See `BlobStore.remove`."""
        found = await self.find(scope, blob)
        return found if found is not None and await self._in_thread(self._layout.drop_held, scope, blob) else None

    async def sizes(self) -> Mapping[Place, int]:
        """See `BlobStore.sizes`."""
        uploads, blobs = await self.survey()
        return {upload.place: upload.size for upload in uploads} | {blob.place: blob.size for blob in blobs}

    async def survey(self) -> tuple[Collection[Upload], Collection[Held]]:
        """See `BlobStore.scan`."""
        return await self._in_thread(lambda: (list(self._layout.uploads()), list(self._layout.held())))

    async def _in_thread(self, work: Callable[[*Ts], T], *args: *Ts) -> T:
        """Run `func` in a thread to completion, so that its file descriptor is not closed under it."""
        try:
            return await _to_its_end(asyncio.get_running_loop().run_in_executor(self._threads, work, *args))
        except OSError as error:
            raise _refusal(error) from error

    async def _find_going(self, place: Place) -> _Going:
        going = self._going.get(place)
        if going is None:
            found = await self.upload(place)
            if found is None:
                raise NotFoundError(GONE)
            going = self._going.get(place) or _Going(found.size, found.received, None)
        return self._remember(place, going)

    def _remember(self, place: Place, going: _Going) -> _Going:
        self._going[place] = self._resting[place] = going
        self._resting.move_to_end(place)
        if len(self._resting) > REMEMBERED:
            self._resting.popitem(last=False)
        return going

    def _forget(self, place: Place) -> None:
        self._going.pop(place, None)
        self._resting.pop(place, None)

    async def _open(self, place: Place) -> int:
        try:
            return await self._in_thread(self._layout.open_data, place)
        except StorageUnavailableError as error:
            if isinstance(error.__cause__, FileNotFoundError):
                raise NotFoundError(GONE) from error
            raise

    async def _hash(self, going: _Going, descriptor: int) -> "_Hash":
        if going.hasher is None:
            going.hasher = await self._in_thread(hash_data, descriptor, going.received)
        return going.hasher

    async def _drop(self, place: Place) -> bool:
        self._forget(place)
        return await self._in_thread(self._layout.drop_upload, place)
