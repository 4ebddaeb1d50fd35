"""Access control and quotas for encrypted blobs.

A room's writers may upload, all its members may download, and the uploader or an owner may delete. Permissions are
rechecked for every upload part and download block.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Sequence
from contextlib import AsyncExitStack, aclosing, asynccontextmanager
from weakref import WeakValueDictionary

import structlog

from unibus.crypto.frames import read_envelope, verify_frame
from unibus.errors import (
    ForbiddenError,
    FrameInvalidError,
    HeadConflictError,
    InvalidInputError,
    NotFoundError,
    QuotaExceededError,
    TooLargeError,
    UnibusError,
)
from unibus.model.blobs import MAX_MANIFEST, check_blob_id, manifest_purpose
from unibus.model.room import Room
from unibus.server.services.audit import Audit
from unibus.server.services.authorizer import Authorizer
from unibus.server.services.blob_quota import BlobLimits, Ledger
from unibus.server.services.state_cache import StateCache
from unibus.server.store.blobs.interface import BlobStore, Held, Place, Upload

GRACE = 24 * 3600.0  # seconds to keep idle uploads and the blobs of unknown rooms

log = structlog.stdlib.get_logger("unibus.blobs")


class Blobs:
    """Stores and serves the blobs of all rooms. Call `recount` before any other method.

    `clock` returns Unix seconds, and `shared` means that other nodes write to the same store. Methods that take an
    `actor` can raise the errors of `Authorizer.require_member`; uploads also `ForbiddenError` without write access.
    """

    def __init__(
        self,
        books: StateCache,
        gate: Authorizer,
        store: BlobStore,
        audit: Audit,
        clock: Callable[[], float],
        limits: BlobLimits | None = None,
        *,
        shared: bool = False,
    ) -> None:
        self._books = books
        self._gate = gate
        self._store = store
        self._audit = audit
        self._clock = clock
        self._ledger = Ledger(limits or BlobLimits())
        self._shared = shared
        self._locks: WeakValueDictionary[Place, asyncio.Lock] = WeakValueDictionary()

    @property
    def stored_bytes(self) -> int:
        """The quota usage of all blobs and uploads."""
        return self._ledger.total

    async def recount(self) -> None:
        """Reload quota usage from the store. Call this at startup, and periodically if the store is shared."""
        self._ledger.counting()
        known = self._ledger.places()
        there = await self._store.sizes()
        for place in known - there.keys():
            self._ledger.release(place)
        for place, size in there.items():
            self._ledger.note(place, size)

    async def begin(self, actor: str, room: str, blob: str, size: int) -> Upload | Held:
        """Start or resume an upload of `size` encrypted bytes.

        Returns:
            The upload, or the blob if it already exists.

        Raises:
            TooLargeError: The blob exceeds the size limit.
            QuotaExceededError: A quota would be exceeded.
            UploadConflictError: The upload was started with a different size.
        """
        place = await self._writable(actor, room, blob)
        async with self._counting(place):
            held = await self._store.find(room, blob)
            if held is not None:
                return held
            new = self._ledger.reserve(place, size)
            try:
                upload = await self._store.begin(place, size)
                if new and self._shared and self._ledger.unsure(place):
                    await self._reserve_again(place, size)
            except UnibusError:
                await self._count(place)
                raise
            held = await self._store.find(room, blob)
            if held is not None:  # another node just completed it under another upload ID; see `_finish`
                await self._store.abandon(place)
                await self._count(place)
                return held
            self._ledger.note(place, upload.size)  # `recount` may have missed it
            return upload

    async def _reserve_again(self, place: Place, size: int) -> None:
        """Recheck a started upload against cluster-wide usage.

        If two nodes do this concurrently, at least one sees the other's upload.
        """
        await self.recount()
        self._ledger.release(place)
        try:
            self._ledger.reserve(place, size)
        except QuotaExceededError:
            await self._store.abandon(place)
            raise

    async def upload(self, actor: str, room: str, blob: str) -> Upload | Held:
        """Return the actor's upload, or the blob if it already exists.

        Raises:
            NotFoundError: Neither exists.
        """
        place = await self._writable(actor, room, blob)
        found = await self._store.find(room, blob) or await self._store.upload(place)
        if found is None:
            raise NotFoundError("no such upload: start it first")
        return found

    async def receive(
        self, actor: str, room: str, blob: str, offset: int, blocks: AsyncIterator[bytes], through: str | None = None
    ) -> Upload:
        """Store the upload part that starts at `offset`. See `BlobStore.receive` for arguments and errors."""
        place = await self._writable(actor, room, blob)

        async def while_writable() -> AsyncIterator[bytes]:
            async for block in blocks:
                yield block
            await self._writable(actor, room, blob)  # queueing and receiving the part can take minutes

        try:
            return await self._store.receive(place, offset, while_writable(), through)
        except UnibusError:
            await self._recount(place)
            raise

    async def complete(self, actor: str, room: str, upload: str, manifest: bytes, blob: str | None = None) -> Held:
        """Turn a fully received upload into a blob.

        Args:
            actor: The uploader.
            room: The room ID.
            upload: The upload ID.
            manifest: The encrypted manifest.
            blob: The blob ID, if it differs from the upload ID.

        Returns:
            The blob. One that already exists is returned unchanged.

        Raises:
            InvalidInputError: The manifest was not signed for this blob.
            HeadConflictError: The manifest does not use the room's current epoch.
            UploadConflictError: The upload is incomplete.
            DigestMismatchError: The data does not match the blob ID.
        """
        place = await self._writable(actor, room, upload)
        final = place if blob is None else Place(room, check_blob_id(blob), actor)
        async with self._counting(place, final):
            held = await self._store.find(room, final.blob)
            if held is not None:
                await self._store.abandon(place)
                await self._count(place)
            else:
                _check_manifest(await self._gate.room(actor, room), actor, final.blob, manifest)
                held = await self._finish(place, final, manifest)
        if held.place == final:  # audit retries too: the first entry may have failed on a full disk
            await self._audit.done("blob.store", actor=actor, target=final.blob, room=room, size=held.size)
        return held

    async def _finish(self, place: Place, final: Place, manifest: bytes) -> Held:
        try:
            held = await self._store.finish(place, manifest, int(self._clock()), final.blob)
        except UnibusError:
            await self._count(place)
            await self._count(final)
            raise
        self._ledger.release(place)
        if held.place == final:
            self._ledger.note(final, held.size)
            if place != final:
                # An upload under the blob's own ID would now share its ledger entry and escape the quota.
                await self._store.abandon(final)
        return held

    async def abandon(self, actor: str, room: str, blob: str) -> None:
        """Abort an upload.

        Raises:
            NotFoundError: The actor has no such upload.
        """
        place = await self._writable(actor, room, blob)
        if not await self._drop_upload(place):
            raise NotFoundError("no such upload")

    async def find(self, actor: str, room: str, blob: str) -> Held:
        """Return a blob's metadata.

        Raises:
            NotFoundError: The blob does not exist.
        """
        await self._gate.room(actor, room)
        held = await self._store.find(room, check_blob_id(blob))
        if held is None:
            raise NotFoundError("no such blob in this room")
        return held

    async def page(self, actor: str, room: str, after: str, limit: int) -> Sequence[Held]:
        """Return up to `limit` of a room's blobs whose IDs sort after `after`."""
        await self._gate.room(actor, room)
        return await self._store.page(room, after, limit)

    async def read(self, actor: str, held: Held, start: int, stop: int) -> AsyncGenerator[bytes, None]:
        """Stream the bytes from `start` up to `stop`, failing as soon as the actor stops being a member."""
        async with aclosing(self._store.read(held.place.scope, held.place.blob, start, stop)) as blocks:
            async for block in blocks:
                await self._gate.room(actor, held.place.scope)
                yield block

    async def delete(self, actor: str, room: str, blob: str) -> Held:
        """Delete a blob and return its metadata.

        Raises:
            NotFoundError: The blob does not exist.
            ForbiddenError: The actor is neither the uploader nor a room owner.
        """
        state = await self._gate.room(actor, room)
        held = await self.find(actor, room, blob)
        if actor != held.place.owner and state.role(actor, self._books.directory) != "owner":
            raise ForbiddenError("only the uploader or a room owner can delete a blob")
        if await self._drop_blob(held.place):
            await self._audit.done("blob.delete", actor=actor, target=blob, room=room, size=held.size)
        return held

    async def sweep(self) -> int:
        """Delete idle uploads and the blobs of unknown rooms, and return their number."""
        self._books.check_current()  # on a stale node, existing rooms would look unknown
        before, dropped = self._clock() - GRACE, 0
        uploads, held = await self._store.survey()
        for upload in uploads:
            if upload.touched < before and await self._drop_upload(upload.place):
                dropped += 1
        for scope in {found.place.scope for found in held}:
            if await self._books.has(scope):
                continue
            for found in held:
                if found.place.scope == scope and found.stored_at < before and await self._drop_blob(found.place):
                    dropped += 1
        if dropped:
            log.info("deleted orphaned blobs and uploads", dropped=dropped)
        return dropped

    async def drop(self, rooms: Collection[str]) -> Counter[str]:
        """Delete all blobs and uploads of abandoned `rooms`, and return the bytes freed per room."""
        freed: Counter[str] = Counter()
        uploads, held = await self._store.survey()
        for upload in uploads:
            if upload.place.scope in rooms and await self._drop_upload(upload.place):
                freed[upload.place.scope] += upload.size
        for found in held:
            if found.place.scope in rooms and await self._drop_blob(found.place):
                freed[found.place.scope] += found.size
        return freed

    async def _writable(self, actor: str, room: str, blob: str) -> Place:
        state = await self._gate.room(actor, room)
        if not state.may_write(actor, self._books.directory):
            raise ForbiddenError("cannot upload blobs: this room is read-only for you")
        return Place(room, check_blob_id(blob), actor)

    @asynccontextmanager
    async def _counting(self, *places: Place) -> AsyncIterator[None]:
        """Lock `keys`, to keep the store and the ledger consistent."""
        async with AsyncExitStack() as stack:
            for place in sorted(set(places)):  # a fixed order prevents deadlock
                await stack.enter_async_context(self._locks.setdefault(place, asyncio.Lock()))
            yield

    async def _drop_upload(self, place: Place) -> bool:
        async with self._counting(place):
            dropped = await self._store.abandon(place)
            await self._count(place)
        return dropped

    async def _drop_blob(self, place: Place) -> bool:
        async with self._counting(place):
            dropped = await self._store.remove(place.scope, place.blob)
            if dropped is not None:
                self._ledger.release(place)
        return dropped is not None

    async def _recount(self, place: Place) -> None:
        async with self._counting(place):
            await self._count(place)

    async def _count(self, place: Place) -> None:
        # In this order, an upload that completes concurrently is seen by at least one lookup.
        upload = await self._store.upload(place)
        held = await self._store.find(place.scope, place.blob)
        if held is not None and held.place == place:
            self._ledger.note(place, held.size)
        elif upload is not None:
            self._ledger.note(place, upload.size)
        else:
            self._ledger.release(place)


def _check_manifest(room: Room, actor: str, blob: str, manifest: bytes) -> None:
    if len(manifest) > MAX_MANIFEST:
        raise TooLargeError(f"a manifest may be at most {MAX_MANIFEST} bytes", limit=MAX_MANIFEST)
    try:
        envelope = read_envelope(manifest)
        if envelope.epoch != room.epoch.number:
            raise HeadConflictError(
                "the manifest does not use the room's current epoch: fetch the new records and encrypt it again",
                sequence=room.head.sequence,
                hash=room.head.hash,
            )
        verify_frame(manifest, envelope, room.epoch_ref(envelope.epoch), manifest_purpose(blob))
    except FrameInvalidError as error:
        raise InvalidInputError("invalid manifest: it must be signed for this room and blob id") from error
    if envelope.sender != actor:
        raise ForbiddenError("the manifest and the request must have the same signer")
