"""Blobs in files: the `BlobStore` of a single node.

Memory does not depend on the size of a blob: two blocks for each transfer. Everything that waits for the disk runs in
threads, and ends before anything else touches the same upload, even if its caller is gone. Must never give out bytes of
an upload, nor accept more of a part that another one has replaced.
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
"""Idle uploads whose hash is kept in memory; any other is read again when it continues."""
LEAST = 64 * 1024
"""Bytes that are read at once while very many are reading."""

T = TypeVar("T")
Ts = TypeVarTuple("Ts")


def _refusal(error: OSError) -> StorageUnavailableError:
    if is_disk_full(error):
        return StorageUnavailableError("the disk is full: free some space and try again")
    return StorageUnavailableError("the disk refuses to read or write blobs: see the daemon's log and the system's")


async def _to_its_end(step: Awaitable[T]) -> T:
    """Run `step` to its end, even if the caller is cancelled; its result."""
    task = asyncio.ensure_future(step)
    try:
        return await asyncio.shield(task)
    except asyncio.CancelledError:
        await asyncio.wait([task])
        raise


class _Going:
    """An upload that this process works on.

    `came` bytes have arrived in complete parts, and `received` of those are on disk and count. `hasher` has the hash of
    `came`. `turn` counts the parts that began: only the newest may write. Whoever syncs to disk holds `syncing`.
    """

    __slots__ = ("__weakref__", "came", "hasher", "lock", "order", "received", "size", "syncing", "turn")

    def __init__(self, size: int, received: int, hasher: "_Hash | None") -> None:
        self.size = size
        self.came = self.received = received
        self.hasher = hasher
        self.turn = 0
        self.order = PartOrder()
        self.syncing = asyncio.Lock()  # before `lock`, where one has both
        self.lock = asyncio.Lock()

    def check_offset(self, offset: int) -> None:
        """Raise UploadConflictError for a part that does not continue the upload."""
        if offset != self.came:
            raise UploadConflictError(f"the upload goes on at {self.received}", offset=self.received)

    def check_turn(self, turn: int) -> None:
        """Raise UploadConflictError for a part that a newer one has replaced."""
        if self.turn != turn:
            raise UploadConflictError("another request sends this upload now", offset=self.received)


class FileBlobs:
    """Uploads and blobs below one directory. Made by `open`."""

    def __init__(self, layout: BlobLayout) -> None:
        self._layout = layout
        self._going: WeakValueDictionary[Place, _Going] = WeakValueDictionary()  # whoever is busy with one keeps it
        self._resting: OrderedDict[Place, _Going] = OrderedDict()
        self._making = asyncio.Lock()
        self._readers = Readers()
        # Of their own: on a slow or hanging disk they are all taken, and verifying records, for one, needs some, too.
        self._threads = ThreadPoolExecutor(thread_name_prefix="blobs")

    @classmethod
    async def open(cls, path: Path, damage: DamageTracker | None = None) -> "FileBlobs":
        """The blobs below `path`, which is created if needed. Raises StartupError."""
        layout = BlobLayout(path, damage)
        try:
            await _to_its_end(asyncio.to_thread(layout.prepare))
        except OSError as error:
            raise StartupError(f"cannot keep blobs in {path}: {reason_of(error)}; mend it first") from error
        return cls(layout)

    async def begin(self, place: Place, size: int) -> Upload:
        """See `BlobStore.begin`."""
        async with self._making:
            found = await self.upload(place)
            if found is None:
                await self._in_thread(self._layout.begin, place, size)
                self._remember(place, _Going(size, 0, sha256()))
                return Upload(place, size, 0, 0.0)
        if found.size != size:
            raise UploadConflictError(f"this upload was begun with {found.size} bytes: give it up first", offset=0)
        return found

    async def upload(self, place: Place) -> Upload | None:
        """See `BlobStore.upload`."""
        return await self._in_thread(self._layout.upload, place)

    async def receive(
        self, place: Place, offset: int, blocks: AsyncIterator[bytes], through: str | None = None
    ) -> Upload:
        """See `BlobStore.receive`."""
        going = await self._find_going(place)
        async with going.order.after_earlier(offset):
            if offset < going.came:
                async with going.syncing:
                    pass  # it is refused, but is to be told only of what is on disk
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
                    # Nobody knows what is on disk now, and the next sync may not tell: whoever waits for it must not
                    # have its turn before the upload is gone.
                    async with going.lock:
                        going.turn += 1
                        await self._drop(place)
                    raise
                going.received = came

    async def _come(
        self, place: Place, going: _Going, offset: int, blocks: AsyncIterator[bytes], through: str | None
    ) -> int:
        """Receive and check a part; the offset of its end."""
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
                if self._going.get(place) is going:  # and not another that was begun under its name meanwhile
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
                    raise TooLargeError(f"the part goes beyond the upload's {going.size} bytes")
                await writing.take(piece)
        return position

    async def finish(self, place: Place, note: bytes, stored_at: int, blob: str | None = None) -> Held:
        """See `BlobStore.finish`."""
        going = await self._find_going(place)
        async with going.syncing, going.lock:
            if going.received != going.size:
                raise UploadConflictError(f"the upload goes on at {going.received}", offset=going.received)
            going.turn += 1
            with descriptor_of(await self._open(place)) as descriptor:
                hasher = await self._hash(going, descriptor)
            final = place._replace(blob=blob or place.blob)
            if b64u(hasher.digest()) != final.blob:
                await self._drop(place)
                raise DigestMismatchError("what came does not have the hash that is the blob's id: send it again")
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
        """See `BlobStore.abandon`."""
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
        """See `BlobStore.page`."""

        def look() -> list[Held]:
            found = (self._layout.find(scope, name) for name in self._layout.names(scope) if name > after)
            return [*islice(filter(None, found), limit)]  # some may be removed since they were listed

        return await self._in_thread(look)

    async def read(self, scope: str, blob: str, start: int, stop: int) -> AsyncGenerator[bytes, None]:
        """See `BlobStore.read`."""
        try:
            opened = await self._in_thread(self._layout.open_held, scope, blob)
        except StorageUnavailableError as error:
            if isinstance(error.__cause__, FileNotFoundError):
                raise NotFoundError("there is no such blob for you") from error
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
        """See `BlobStore.survey`."""
        return await self._in_thread(lambda: (list(self._layout.uploads()), list(self._layout.held())))

    async def _in_thread(self, work: Callable[[*Ts], T], *args: *Ts) -> T:
        """Run `work` in a thread, and wait for its end: its file descriptor must not be closed before."""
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
