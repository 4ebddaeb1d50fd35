"""Uploads, downloads, lists and deletes the blobs of a room.

A blob's key leaves the client only inside the encrypted manifest. The manifest is created after the last part is
uploaded, with the room's current key, so a member who is removed during a long upload cannot read the blob.
"""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import BinaryIO

from yarl import URL

from unibus.client._blobs.download import fetch
from unibus.client._blobs.manifests import Blob, believe, manifest_epoch, open_manifest, seal_manifest
from unibus.client._blobs.parts import Parts
from unibus.client._blobs.resume import KeptNotes, Notes
from unibus.client._blobs.source import Source, file_source, spooled_source
from unibus.client._blobs.upload import JSON, PART_SECONDS, Progress, Sender, blob_path
from unibus.client._context import ClientContext
from unibus.client._logs.conflicts import until_first
from unibus.client._logs.room_log import RoomLog
from unibus.client._reading.decryptor import Opener
from unibus.client.messages import RejectedFrame
from unibus.crypto.blobs import opened_size
from unibus.crypto.encoding import b64u, unb64u
from unibus.crypto.frames import OtherKey, read_envelope
from unibus.errors import ForbiddenError, InvalidInputError, NotFoundError, UnibusError, VerificationError
from unibus.model.blobs import BlobManifest, check_blob_id, check_blob_name, check_media_type, manifest_purpose
from unibus.model.wire import BlobComplete, BlobsPage, BlobView


def silent(_done: int, _all: int) -> None:
    """Discard progress updates."""


class RoomBlobs:
    """Implements the blob methods of `Room`."""

    def __init__(self, context: ClientContext, room: RoomLog) -> None:
        self._context = context
        self._room = room

    async def put(
        self,
        source: Path | str | BinaryIO,
        name: str,
        *,
        media_type: str | None = None,
        resume: Path | str | None = None,
        progress: Progress = silent,
    ) -> str:
        """Implement `Room.put_blob`."""
        check_blob_name(name)
        if media_type is not None:
            check_media_type(media_type)
        source = Path(source) if isinstance(source, str) else source
        if not isinstance(source, Path) and not isinstance(getattr(source, "read", str)(0), bytes):
            what = type(source).__name__
            raise InvalidInputError(f"source must be a path or a binary stream such as io.BytesIO(data), not {what}")
        notes = KeptNotes(Path(resume), self._room.id, source) if resume and isinstance(source, Path) else Notes()
        async with _opened(source, notes.key) as opened:
            parts = Parts(opened, notes)
            if not await asyncio.to_thread(parts.recall):
                # The file changed since the last attempt. Its key must never encrypt different content.
                notes.forget()
                return await self.put(source, name, media_type=media_type, resume=resume, progress=progress)
            blob = parts.id
            if blob is None or not await self._stored(blob):
                blob = await Sender(self._context.api, self._room.id, notes.name, parts, _as_opened(progress)).send()
                manifest = BlobManifest(name=name, size=opened.size, key=b64u(notes.key), media_type=media_type)
                await self._complete(notes.name, blob, manifest)
            notes.forget()
        return blob

    async def get(self, blob: Blob | str, path: Path, progress: Progress = silent) -> Blob:
        """Implement `Room.get_blob`."""
        found = await self.find(blob)
        await fetch(self._context.api, self._room.id, found, path, _as_opened(progress))
        return found

    async def find(self, blob: Blob | str) -> Blob:
        """Implement `Room.blob`."""
        wanted = _id_of(blob)
        view = await self._context.api.call(BlobView, "GET", blob_path(self._room.id, wanted, "/info"))
        if view.id != wanted:
            raise VerificationError(f"requested blob {wanted}, but the server returned a different one")
        return await self._verified(view)

    async def list(self, on_rejected: Callable[[RejectedFrame], None]) -> list[Blob]:
        """Implement `Room.blobs`."""
        found, after = [], ""
        while True:
            target = URL(f"/v1/rooms/{self._room.id}/blobs") % ({"after": after} if after else {})
            page = await self._context.api.call(BlobsPage, "GET", target)
            came = time.monotonic()
            for view in page.blobs:
                try:
                    found.append(await self._verified(view, came))
                except NotFoundError:
                    if self._room.state.departure(self._context.user):
                        raise
                    continue  # uploaded before this identity joined, and history is not shared
                except VerificationError as error:
                    on_rejected(RejectedFrame(self._room.id, 0, view.uploader, error))
            if page.next is None:
                return sorted(found, key=lambda blob: (blob.name, blob.id))
            if page.next <= after or not page.blobs:
                raise VerificationError("invalid blob listing from the server: pagination does not advance")
            after = page.next

    async def delete(self, blob: Blob | str) -> None:
        """Implement `Room.delete_blob`."""
        await self._context.api.remove(blob_path(self._room.id, _id_of(blob)))

    async def _stored(self, blob: str) -> bool:
        try:
            await self._context.api.call(BlobView, "GET", blob_path(self._room.id, blob, "/info"))
        except NotFoundError:
            return False
        return True

    async def _complete(self, upload: str, blob: str, manifest: BlobManifest) -> None:
        context = self._context

        async def attempt() -> None:
            await self._room.catch_up()
            state = self._room.state
            if not state.may_write(context.user, context.directory):
                raise ForbiddenError("cannot upload a blob: you have read-only access to this room")
            key = await self._room.current_key()
            while state.rotation_due(context.directory):  # checked last, with no await before the key is used
                await self._room.rotate(due=True)
                key = await self._room.current_key()
            sealed = seal_manifest(blob, manifest, context.identity.signing, key, state, context.directory, time.time())
            body = BlobComplete(manifest=b64u(sealed), id=blob).model_dump_json().encode()
            target = blob_path(self._room.id, upload, "/upload")
            try:
                async with context.api.exchange("POST", target, body, JSON, patience=PART_SECONDS):
                    return
            except UnibusError as error:
                # Completion is idempotent, but retrying a rejection would hide its cause: a full disk discards the
                # upload.
                if not context.api.may_go_on(error):
                    raise
                await context.api.call(BlobView, "POST", target, body)

        await until_first(attempt)

    async def _verified(self, view: BlobView, came: float | None = None) -> Blob:
        epoch, opener = manifest_epoch(view), Opener(self._context, self._room.id)
        room = await opener.know_epoch(epoch, came)
        if epoch not in room.epochs:
            frame = unb64u(view.manifest)
            # raises the specific error
            await opener.unseal(frame, read_envelope(frame), manifest_purpose(view.id), came)
        try:
            content = open_manifest(view, await self._context.keyring.key(room, epoch), room)
        except OtherKey as error:
            raise opener.under_other_key(room, read_envelope(unb64u(view.manifest))) from error
        await opener.catch_up(content, came)
        return believe(view, content, self._context.directory, opener.accept)


def _as_opened(progress: Progress) -> Progress:
    """Wrap `progress` so that it receives plaintext sizes instead of ciphertext sizes."""
    return lambda done, size: progress(opened_size(done), opened_size(size))


def _id_of(blob: Blob | str) -> str:
    return check_blob_id(blob.id if isinstance(blob, Blob) else blob)


@contextlib.asynccontextmanager
async def _opened(source: Path | BinaryIO, key: bytes) -> AsyncIterator[Source]:
    made = file_source(source, key) if isinstance(source, Path) else spooled_source(source, key)
    opened = await asyncio.to_thread(made.__enter__)
    try:
        yield opened
    finally:
        await asyncio.to_thread(made.__exit__, None, None, None)
