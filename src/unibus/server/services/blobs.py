"""Blobs of rooms: who may store, fetch and delete them, and how much. Never sees a key or a plaintext.

Whoever may write in a room may store blobs there, and all its members may fetch them. The uploader and the room's
owners may delete a blob. Rights are checked again for each part of an upload and for each block of a download.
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

GRACE = 24 * 3600.0  # seconds that an upload may rest, and that a blob of an unknown room is kept

log = structlog.stdlib.get_logger("unibus.blobs")


class Blobs:
    """The blobs of all rooms. `clock` gives Unix seconds. Call `recount` once before anything else.

    `shared` says that other nodes store blobs, too.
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
        """What all blobs and uploads count towards the quota."""
        return self._ledger.total

    async def recount(self) -> None:
        """Count what is stored: at the start, and regularly if other nodes store too. Raises StorageUnavailableError."""
        self._ledger.counting()
        known = self._ledger.places()
        there = await self._store.sizes()
        for place in known - there.keys():
            self._ledger.release(place)
        for place, size in there.items():
            self._ledger.note(place, size)

    async def begin(self, actor: str, room: str, blob: str, size: int) -> Upload | Held:
        """Begin an upload of `size` encrypted bytes, or find it again; the blob, if it exists already.

        Raises UnknownUserError, NotFoundError, Forbidden, InvalidInputError, TooLargeError, QuotaExceededError, UploadConflictError.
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
            if held is not None:  # it came by another name and another node meanwhile: see `_finish`
                await self._store.abandon(place)
                await self._count(place)
                return held
            self._ledger.note(place, upload.size)  # `recount` may have missed it
            return upload

    async def _reserve_again(self, place: Place, size: int) -> None:
        """See that an upload which has begun is still allowed with all that other nodes have taken in.

        Of two nodes that do this at a time at least one sees what began on the other.
        """
        await self.recount()
        self._ledger.release(place)
        try:
            self._ledger.reserve(place, size)
        except QuotaExceededError:
            await self._store.abandon(place)
            raise

    async def upload(self, actor: str, room: str, blob: str) -> Upload | Held:
        """How far the actor's upload is; the blob, if it exists already. Raises NotFoundError if there is neither."""
        place = await self._writable(actor, room, blob)
        found = await self._store.find(room, blob) or await self._store.upload(place)
        if found is None:
            raise NotFoundError("there is no such upload of yours: begin it")
        return found

    async def receive(
        self, actor: str, room: str, blob: str, offset: int, blocks: AsyncIterator[bytes], through: str | None = None
    ) -> Upload:
        """Store the part of an upload that begins at `offset`. Raises as `BlobStore.receive`."""
        place = await self._writable(actor, room, blob)

        async def while_writable() -> AsyncIterator[bytes]:
            async for block in blocks:
                yield block
            await self._writable(actor, room, blob)  # it may have waited for its turn, and come for minutes

        try:
            return await self._store.receive(place, offset, while_writable(), through)
        except UnibusError:
            await self._recount(place)
            raise

    async def complete(self, actor: str, room: str, upload: str, manifest: bytes, blob: str | None = None) -> Held:
        """Turn a complete upload into the blob with this id, by default its name, with its encrypted manifest.

        If that blob exists already, it is returned as it is. Raises InvalidInputError for a manifest that the actor did not
        sign for this blob, HeadConflictError if it was encrypted for another epoch than the room's current one,
        UploadConflictError, DigestMismatchError.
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
        if held.place == final:  # a repeat is noted too: the entry of the first time may have found the disk full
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
                # An upload by the blob's own id would count as the blob from now on, however large it is.
                await self._store.abandon(final)
        return held

    async def abandon(self, actor: str, room: str, blob: str) -> None:
        """Give up an upload. Raises NotFoundError."""
        place = await self._writable(actor, room, blob)
        if not await self._drop_upload(place):
            raise NotFoundError("there is no such upload of yours")

    async def find(self, actor: str, room: str, blob: str) -> Held:
        """A blob's facts, for members of the room. Raises UnknownUserError, NotFoundError, InvalidInputError."""
        await self._gate.room(actor, room)
        held = await self._store.find(room, check_blob_id(blob))
        if held is None:
            raise NotFoundError("there is no such blob for you")
        return held

    async def page(self, actor: str, room: str, after: str, limit: int) -> Sequence[Held]:
        """Up to `limit` blobs of a room with ids above `after`."""
        await self._gate.room(actor, room)
        return await self._store.page(room, after, limit)

    async def read(self, actor: str, held: Held, start: int, stop: int) -> AsyncGenerator[bytes, None]:
        """The bytes from `start` up to `stop`, for as long as the actor is a member of the room."""
        async with aclosing(self._store.read(held.place.scope, held.place.blob, start, stop)) as blocks:
            async for block in blocks:
                await self._gate.room(actor, held.place.scope)
                yield block

    async def delete(self, actor: str, room: str, blob: str) -> Held:
        """Delete a blob, for its uploader and the room's owners; what was deleted. Raises NotFoundError, Forbidden."""
        state = await self._gate.room(actor, room)
        held = await self.find(actor, room, blob)
        if actor != held.place.owner and state.role(actor, self._books.directory) != "owner":
            raise ForbiddenError("only who stored a blob, and an owner of the room, deletes it")
        if await self._drop_blob(held.place):
            await self._audit.done("blob.delete", actor=actor, target=blob, room=room, size=held.size)
        return held

    async def sweep(self) -> int:
        """Delete abandoned uploads, and blobs of rooms without a log; how many. Raises StorageUnavailableError."""
        self._books.check_current()  # rooms that are not read yet would pass for rooms that do not exist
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
            log.info("swept blobs that nothing refers to", dropped=dropped)
        return dropped

    async def drop(self, rooms: Collection[str]) -> Counter[str]:
        """Delete all blobs and uploads of `rooms` that have no members left; how many bytes of each room.

        Raises StorageUnavailableError.
        """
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
            raise ForbiddenError("you may fetch blobs from this room, not store any")
        return Place(room, check_blob_id(blob), actor)

    @asynccontextmanager
    async def _counting(self, *places: Place) -> AsyncIterator[None]:
        """Locks `places`, so that what is stored there and what is counted for it stay the same."""
        async with AsyncExitStack() as stack:
            for place in sorted(set(places)):  # in one order, so that no two wait for each other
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
        # Looked at in this order, an upload that becomes a blob meanwhile is seen as one of the two.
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
        raise TooLargeError(f"a manifest has at most {MAX_MANIFEST} bytes", limit=MAX_MANIFEST)
    try:
        envelope = read_envelope(manifest)
        if envelope.epoch != room.epoch.number:
            raise HeadConflictError(
                "the manifest is sealed under another epoch than the room's: fetch what is new and seal it again",
                sequence=room.head.sequence,
                hash=room.head.hash,
            )
        verify_frame(manifest, envelope, room.epoch_ref(envelope.epoch), manifest_purpose(blob))
    except FrameInvalidError as error:
        raise InvalidInputError(
            "the manifest is not one for this blob: sign it for the room and the blob's id"
        ) from error
    if envelope.sender != actor:
        raise ForbiddenError("a manifest is brought by who signed it")
