"""Uploads, downloads, lists and deletes the blobs of a room.

Each blob is encrypted with its own key, which leaves the client only inside the blob's manifest. The manifest is
encrypted with the room's key after the last part is uploaded, so a member removed during the upload cannot read it.
"""

import asyncio
import contextlib
import io
import os
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import BinaryIO

from yarl import URL

from unibus._errors import ProxyTimeoutError
from unibus.client._blobs.download import download_blob, stream_blob
from unibus.client._blobs.manifests import Blob, manifest_envelope, open_manifest, seal_manifest, validate_manifest
from unibus.client._blobs.parts import PartBuilder
from unibus.client._blobs.resume import FileUploadJournal, UploadJournal
from unibus.client._blobs.source import PartSource, file_source, spooled_source
from unibus.client._blobs.upload import (
    PART_SECONDS,
    PART_TIMEOUT,
    BlobUploader,
    blob_path,
)
from unibus.client._context import ClientContext
from unibus.client._http.api import JSON_HEADERS
from unibus.client._logs.conflicts import retry_on_conflict
from unibus.client._logs.room_log import RoomLog
from unibus.client._reading.decryptor import FrameDecryptor
from unibus.client.messages import Attachable, RejectedFrame, from_unix_ms
from unibus.client.values import TransferProgress, ignore_progress
from unibus.crypto.blobs import plaintext_size
from unibus.crypto.encoding import b64u, unb64u
from unibus.crypto.frames import FrameDecryptionError
from unibus.errors import (
    ForbiddenError,
    InvalidInputError,
    NotFoundError,
    UnibusError,
    UpgradeRequiredError,
    VerificationError,
)
from unibus.model.api.schemas import BlobComplete, BlobsPage, BlobView
from unibus.model.blobs import (
    BlobManifest,
    check_blob_id,
    check_blob_name,
    check_media_type,
    manifest_purpose,
    normalize_blob_name,
)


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
        progress: TransferProgress = ignore_progress,
    ) -> Blob:
        """Implement `Room.put_blob`."""
        name = check_blob_name(normalize_blob_name(name))
        if media_type is not None:
            check_media_type(media_type)
        source = Path(source) if isinstance(source, str) else source
        if not isinstance(source, Path) and not _is_binary_stream(source):
            type_name = type(source).__name__
            raise InvalidInputError(
                f"source must be a path or a binary stream such as io.BytesIO(data), not {type_name}"
            )
        journal = (
            FileUploadJournal(Path(resume), self._room.id, source)
            if resume and isinstance(source, Path)
            else UploadJournal()
        )
        async with _open_source(source, journal.key) as part_source:
            parts = PartBuilder(part_source, journal)
            if not await asyncio.to_thread(parts.matches_journal):
                # The file changed since the last attempt. Start over with a new blob key, because encrypting different
                # content with the saved key would reuse nonces.
                journal.discard()
                return await self.put(source, name, media_type=media_type, resume=resume, progress=progress)
            blob = None
            if parts.id is not None:  # an earlier attempt may have completed the upload
                with contextlib.suppress(NotFoundError):
                    blob = await self.find(parts.id)
            if blob is None:
                blob_id = await BlobUploader(
                    self._context.api, self._room.id, journal.name, parts, _plaintext_progress(progress)
                ).send()
                manifest = BlobManifest(name=name, size=part_source.size, key=b64u(journal.key), media_type=media_type)
                blob = await self._complete(journal.name, blob_id, manifest)
            journal.discard()
        return blob

    async def get(self, blob: Attachable | str, target: Path | str | BinaryIO, progress: TransferProgress) -> Blob:
        """Implement `Room.get_blob`."""
        _check_target(target)
        api = self._context.api
        metadata = await self.find(blob)
        progress = _plaintext_progress(progress)
        if isinstance(target, str | os.PathLike):
            await download_blob(api, self._room.id, metadata, Path(target), progress)
        else:
            await stream_blob(api, self._room.id, metadata, target, progress)
        return metadata

    async def find(self, blob: Attachable | str) -> Blob:
        """Implement `Room.blob`."""
        blob_id = _blob_id(blob)
        view = await self._context.api.call(BlobView, "GET", blob_path(self._room.id, blob_id, "/info"))
        if view.id != blob_id:
            raise VerificationError(f"requested blob {blob_id}, but the node returned a different one")
        return await self._verify(view)

    async def list(self, on_rejected: Callable[[RejectedFrame], None]) -> list[Blob]:
        """Implement `Room.blobs`."""
        blobs = []
        after = ""
        while True:
            target = URL(f"/v1/rooms/{self._room.id}/blobs") % ({"after": after} if after else {})
            page = await self._context.api.call(BlobsPage, "GET", target)
            received_at = time.monotonic()
            for view in page.blobs:
                try:
                    blobs.append(await self._verify(view, received_at))
                except NotFoundError:
                    if self._room.state.is_former_member(self._context.user):
                        raise
                    continue  # expired, or uploaded before this identity joined and history is not shared
                except (VerificationError, UpgradeRequiredError) as error:
                    on_rejected(RejectedFrame(self._room.id, sequence=0, sender_id=view.uploader, error=error))
            if page.next is None:
                return sorted(blobs, key=lambda blob: (blob.name, blob.id))
            if page.next <= after or not page.blobs:
                raise VerificationError("invalid blob listing from the node: pagination does not advance")
            after = page.next

    async def delete(self, blob: Attachable | str) -> None:
        """Implement `Room.delete_blob`."""
        await self._context.api.delete(blob_path(self._room.id, _blob_id(blob)))

    async def _complete(self, upload_id: str, blob_id: str, manifest: BlobManifest) -> Blob:
        context = self._context

        async def attempt() -> Blob:
            await self._room.catch_up()
            state = self._room.state
            if not state.may_write(context.user, context.directory):
                raise ForbiddenError(
                    f"cannot upload a blob: room {state.name!r} is archived, or you have read-only access to it"
                )
            key = await self._room.get_current_key()
            while state.rotation_due(context.directory):  # checked last, with no await before the key is used
                await self._room.rotate(only_if_due=True)
                key = await self._room.get_current_key()
            now = time.time()
            sealed = seal_manifest(blob_id, manifest, context.identity.signing, key, state, context.directory, now)
            body = BlobComplete(manifest=b64u(sealed), id=blob_id).model_dump_json().encode()
            await self._send_completion(blob_path(self._room.id, upload_id, "/upload"), body)
            handle = context.directory.handle_of(context.user)
            return Blob(blob_id, context.user, handle, from_unix_ms(int(now * 1000)), manifest)

        return await retry_on_conflict(attempt)

    async def _send_completion(self, target: URL, body: bytes) -> None:
        api = self._context.api
        deadline = time.monotonic() + PART_SECONDS
        while time.monotonic() < deadline:
            try:
                async with api.stream("POST", target, body, JSON_HEADERS, timeout=PART_TIMEOUT):
                    return
            except UnibusError as error:
                # Completion is idempotent, so a transient failure is retried. A rejection is not: if the disk was full,
                # the node has discarded the upload, and a retry would only report "upload not found".
                if not api.is_resumable(error):
                    raise
                if not isinstance(error, ProxyTimeoutError):
                    break
            await asyncio.sleep(1)
        await api.call(BlobView, "POST", target, body)

    async def _verify(self, view: BlobView, received_at: float | None = None) -> Blob:
        envelope = manifest_envelope(view)
        decryptor = FrameDecryptor(self._context, self._room.id)
        epoch = envelope.epoch
        sender = await decryptor.find_sender(envelope, received_at)
        room = await decryptor.sync_to_epoch(epoch, received_at)
        if epoch not in room.epochs:
            # The epoch is not in the log, so `decrypt` raises. Its error says whether the manifest is forged or the
            # node may be hiding a record.
            await decryptor.decrypt(unb64u(view.manifest), envelope, manifest_purpose(view.id), received_at)
        try:
            content = open_manifest(view, await self._context.keyring.get_key(room, epoch), room, sender)
        except FrameDecryptionError as error:
            raise decryptor.report_unknown_key(room, envelope) from error
        await decryptor.catch_up(content, received_at)
        blob = validate_manifest(view, content, self._context.directory, decryptor.accept)
        if await decryptor.is_expired(content, received_at):
            raise NotFoundError(f"blob {view.id} has expired: it is older than the room's age limit")
        return blob


def _plaintext_progress(progress: TransferProgress) -> TransferProgress:
    """Wrap `progress` so that it receives plaintext sizes instead of ciphertext sizes."""
    return lambda done, size: progress(plaintext_size(done), plaintext_size(size))


def _is_binary_stream(source: object) -> bool:
    read = getattr(source, "read", None)
    return read is not None and isinstance(read(0), bytes)


def _check_target(target: object) -> None:
    is_stream = hasattr(target, "write") and not isinstance(target, io.TextIOBase)
    if not is_stream and not isinstance(target, str | os.PathLike):
        raise InvalidInputError(f"path must be a path or a binary stream, not {type(target).__name__}")


def _blob_id(blob: Attachable | str) -> str:
    blob_id = getattr(blob, "id", blob)
    if not isinstance(blob_id, str):  # such as None, from a message without an attachment
        raise InvalidInputError(f"invalid blob {blob!r:.80}: expected a blob, an attachment or a blob id")
    return check_blob_id(blob_id)


@contextlib.asynccontextmanager
async def _open_source(source: Path | BinaryIO, key: bytes) -> AsyncIterator[PartSource]:
    manager = file_source(source, key) if isinstance(source, Path) else spooled_source(source, key)
    part_source = await asyncio.to_thread(manager.__enter__)
    try:
        yield part_source
    finally:
        await asyncio.to_thread(manager.__exit__, None, None, None)
