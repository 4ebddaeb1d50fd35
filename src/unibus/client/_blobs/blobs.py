"""The blobs of a room: put, get, list, delete.

A blob's key is generated here, and leaves the client only inside the encrypted manifest. That is made after the last
part was sent, under the room's current key, so that somebody who was removed during a long upload cannot read it.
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
    """A `Progress` that nobody follows."""


class RoomBlobs:
    """What `Room`'s methods about blobs do."""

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
        """Store a file, or all that a stream gives; see `Room.put_blob`."""
        check_blob_name(name)
        if media_type is not None:
            check_media_type(media_type)
        source = Path(source) if isinstance(source, str) else source
        if not isinstance(source, Path) and not isinstance(getattr(source, "read", str)(0), bytes):
            what = type(source).__name__
            raise InvalidInputError(
                f"a blob is made from a path, or a stream of bytes such as io.BytesIO(data), not {what}"
            )
        notes = KeptNotes(Path(resume), self._room.id, source) if resume and isinstance(source, Path) else Notes()
        async with _opened(source, notes.key) as opened:
            parts = Parts(opened, notes)
            if not await asyncio.to_thread(parts.recall):
                # The file has changed since: its key has sealed what was there before, and must seal nothing else.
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
        """Fetch a blob into a new file; see `Room.get_blob`."""
        found = await self.find(blob)
        await fetch(self._context.api, self._room.id, found, path, _as_opened(progress))
        return found

    async def find(self, blob: Blob | str) -> Blob:
        """One blob's verified facts. Raises NotFoundError, Untrusted errors."""
        wanted = _id_of(blob)
        view = await self._context.api.call(BlobView, "GET", blob_path(self._room.id, wanted, "/info"))
        if view.id != wanted:
            raise VerificationError("the server shows another blob than it was asked for")
        return await self._verified(view)

    async def list(self, on_rejected: Callable[[RejectedFrame], None]) -> list[Blob]:
        """All blobs whose manifests hold and can be opened, by name; of the others `on_rejected` is told."""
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
                    continue  # from before this identity joined, in a room whose history is not shared
                except VerificationError as error:
                    on_rejected(RejectedFrame(self._room.id, 0, view.uploader, error))
            if page.next is None:
                return sorted(found, key=lambda blob: (blob.name, blob.id))
            if page.next <= after or not page.blobs:
                raise VerificationError("the server's list of blobs goes round in circles, or on with nothing in it")
            after = page.next

    async def delete(self, blob: Blob | str) -> None:
        """Delete a blob; see `Room.delete_blob`."""
        await self._context.api.remove(blob_path(self._room.id, _id_of(blob)))

    async def _stored(self, blob: str) -> bool:
        """Whether an upload that an earlier process noted to its end has become a blob."""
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
                raise ForbiddenError("you may fetch blobs from this room, not store any")
            key = await self._room.current_key()
            while state.rotation_due(context.directory):  # asked last: nothing changes between this and the key's use
                await self._room.rotate(due=True)
                key = await self._room.current_key()
            sealed = seal_manifest(blob, manifest, context.identity.signing, key, state, context.directory, time.time())
            body = BlobComplete(manifest=b64u(sealed), id=blob).model_dump_json().encode()
            target = blob_path(self._room.id, upload, "/upload")
            try:
                async with context.api.exchange("POST", target, body, JSON, patience=PART_SECONDS):
                    return
            except UnibusError as error:
                # Repeated it is answered as the first time. A refusal is not: a full disk has taken the upload along.
                if not context.api.may_go_on(error):
                    raise
                await context.api.call(BlobView, "POST", target, body)

        await until_first(attempt)

    async def _verified(self, view: BlobView, came: float | None = None) -> Blob:
        """What `view` shows, which came at `came`, see `client._reading.decryptor`."""
        epoch, opener = manifest_epoch(view), Opener(self._context, self._room.id)
        room = await opener.know_epoch(epoch, came)
        if epoch not in room.epochs:
            frame = unb64u(view.manifest)
            await opener.unseal(frame, read_envelope(frame), manifest_purpose(view.id), came)  # says what that means
        try:
            content = open_manifest(view, await self._context.keyring.key(room, epoch), room)
        except OtherKey as error:
            raise opener.under_other_key(room, read_envelope(unb64u(view.manifest))) from error
        await opener.catch_up(content, came)
        return believe(view, content, self._context.directory, opener.accept)


def _as_opened(progress: Progress) -> Progress:
    """`progress`, told of sealed bytes, in the bytes of the file itself: those are what people know."""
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
