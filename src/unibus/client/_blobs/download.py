"""Resumable blob downloads, decrypted chunk by chunk.

Data goes to a hidden partial file next to the destination until it is complete and verified. The final hash detects any
change to that file between attempts. An existing destination is never overwritten.
"""

import asyncio
import contextlib
import os
from collections.abc import Sequence
from hashlib import sha256
from io import FileIO
from pathlib import Path
from typing import BinaryIO

import aiohttp

from unibus._errors import BlobInvalidError, describe_os_error
from unibus._util.file_streaming import DoubleBuffer
from unibus._util.partial_files import close_on_windows, open_partial
from unibus._util.platforms import WINDOWS
from unibus._util.tasks import backoff_delays
from unibus.client._blobs.manifests import Blob, key_of
from unibus.client._blobs.upload import STALL_TIMEOUT, blob_path
from unibus.client._http.api import ControlApi
from unibus.client.values import TransferProgress
from unibus.crypto.blobs import (
    CHUNK_BYTES,
    COMMITMENT_BYTES,
    SEALED_CHUNK_BYTES,
    BlobDecryptor,
    BlobEncryptor,
    sealed_size,
)
from unibus.crypto.encoding import b64u
from unibus.errors import InvalidInputError, UnibusError

_DECRYPT_BYTES = 8 * CHUNK_BYTES
_STREAM_TIMEOUT = aiohttp.ClientTimeout(total=None, sock_connect=10.0, sock_read=60.0)


class BlobDownload:
    """Decrypts one blob into a file or stream. `position` counts ciphertext bytes. The synchronous methods block."""

    def __init__(self, blob: Blob, file: BinaryIO) -> None:
        self._blob = blob
        self._file = file
        self._hasher = sha256()
        self.size = sealed_size(blob.size)
        self.position = 0
        self._written = 0
        self._decryptor = BlobDecryptor(key_of(blob))
        self._plaintext = memoryview(bytearray(_DECRYPT_BYTES + CHUNK_BYTES))

    def resume(self) -> None:
        """Resume after the whole chunks of an earlier attempt, encrypting them again to restore the hash."""
        file_size = os.fstat(self._file.fileno()).st_size
        complete_chunks = min(file_size, max(0, self._blob.size - 1)) // CHUNK_BYTES
        self._file.truncate(complete_chunks * CHUNK_BYTES)
        encryptor = BlobEncryptor(key_of(self._blob))
        ciphertext = memoryview(bytearray(COMMITMENT_BYTES + SEALED_CHUNK_BYTES))
        for number in range(complete_chunks):
            plaintext = self._file.read(CHUNK_BYTES)
            size = encryptor.encrypt_chunk(number, plaintext, ciphertext, last=False)
            self._hasher.update(ciphertext[:size])
            self.position += size
        self._written = complete_chunks * CHUNK_BYTES
        self._decryptor = BlobDecryptor(key_of(self._blob), complete_chunks)

    async def add(self, pieces: Sequence[bytes]) -> None:
        """Hash, decrypt and write the next ciphertext.

        Raises:
            BlobInvalidError: The data fails verification.
            InvalidInputError: The file cannot be written.
        """
        self.position += sum(map(len, pieces))
        if self.position > self.size:
            raise BlobInvalidError(f"the node sent more than the blob's {self.size} bytes")
        # Both threads release the GIL, so they run in parallel. Wait for both before raising.
        steps = (asyncio.to_thread(step, pieces) for step in (self._hash, self._decrypt))
        for error in await asyncio.gather(*steps, return_exceptions=True):
            if error is not None:
                raise error

    def _hash(self, pieces: Sequence[bytes]) -> None:
        for piece in pieces:
            self._hasher.update(piece)

    def _decrypt(self, pieces: Sequence[bytes]) -> None:
        for piece in pieces:
            view = memoryview(piece)
            for start in range(0, len(view), _DECRYPT_BYTES):
                size = self._decryptor.update(view[start : start + _DECRYPT_BYTES], self._plaintext)
                self._write(self._plaintext[:size])
        self._start_writeback()

    def _start_writeback(self) -> None:
        """Have the kernel write to disk during the download, instead of all at once in the final fsync."""
        if isinstance(self._file, FileIO) and hasattr(os, "posix_fadvise"):  # not on every client platform
            with contextlib.suppress(OSError):  # only a hint; the fsync reports real errors
                os.posix_fadvise(self._file.fileno(), 0, self._written, os.POSIX_FADV_DONTNEED)

    def finish(self) -> None:
        """Write the last chunk, and verify the blob's hash and size."""
        self._write(self._plaintext[: self._decryptor.finish(self._plaintext)])
        if b64u(self._hasher.digest()) != self._blob.id or self._written != self._blob.size:
            raise BlobInvalidError("the downloaded data decrypts, but its hash does not match the blob id")

    def _write(self, view: memoryview) -> None:
        try:
            while view:
                written = self._file.write(view)
                view = view[written:]
                self._written += written
        except OSError as error:
            raise InvalidInputError(f"cannot write the blob: {describe_os_error(error)}") from error


async def download_blob(api: ControlApi, room: str, blob: Blob, path: Path, progress: TransferProgress) -> None:
    """Download `blob` to a new file at `path`. See `Room.get_blob` for the errors."""
    # The name is truncated because a file name has at most 255 bytes, and a character takes up to 4 bytes.
    partial = path.with_name(f".{path.name[:50]}.{blob.id[:16]}.part")
    with open_partial(path, partial) as file:
        download = BlobDownload(blob, file)
        try:
            await asyncio.to_thread(download.resume)
            await _receive(api, room, blob, download, progress)
            await asyncio.to_thread(download.finish)
            await asyncio.to_thread(os.fsync, file.fileno())
        except BlobInvalidError:
            close_on_windows(file)
            partial.unlink()
            raise
        close_on_windows(file)
        _rename_exclusive(partial, path)


async def stream_blob(api: ControlApi, room: str, blob: Blob, stream: BinaryIO, progress: TransferProgress) -> None:
    """Download `blob` into `stream`, whose content is verified only when this returns."""
    download = BlobDownload(blob, stream)
    await _receive(api, room, blob, download, progress)
    await asyncio.to_thread(download.finish)


def _rename_exclusive(partial: Path, path: Path) -> None:
    # Except on Windows, a plain rename would overwrite a file that was created in the meantime.
    try:
        if WINDOWS:
            partial.rename(path)
            return
        try:
            os.link(partial, path)
        except OSError:  # no hard links, as on FAT
            path.touch(exist_ok=False)
            partial.replace(path)
        else:
            partial.unlink()
    except OSError as error:
        raise InvalidInputError(f"cannot write {path}: {describe_os_error(error)}") from error


async def _receive(api: ControlApi, room: str, blob: Blob, download: BlobDownload, progress: TransferProgress) -> None:
    loop = asyncio.get_running_loop()
    progressed_at = loop.time()
    last_position = download.position
    backoff = backoff_delays()
    progress(download.position, download.size)
    while download.position < download.size:
        api.check_open()
        try:
            await _stream(api, room, blob, download, progress)
        except UnibusError as error:
            if not api.is_resumable(error):
                raise
            if download.position > last_position:
                progressed_at = loop.time()
                last_position = download.position
                backoff = backoff_delays()
            if loop.time() - progressed_at > STALL_TIMEOUT:
                raise
            await asyncio.sleep(next(backoff))


async def _stream(api: ControlApi, room: str, blob: Blob, download: BlobDownload, progress: TransferProgress) -> None:
    start = download.position

    async def add(pieces: list[bytes]) -> None:
        await download.add(pieces)
        progress(download.position, download.size)

    headers = {"Range": f"bytes={start}-"}
    target = blob_path(room, blob.id)
    async with api.stream("GET", target, headers=headers, timeout=_STREAM_TIMEOUT) as response:
        content_range = response.headers.get("Content-Range", "").partition("/")[0]
        if response.status != 206 or content_range != f"bytes {start}-{download.size - 1}":
            raise BlobInvalidError("the node returned a different byte range of the blob than requested")
        async with DoubleBuffer(add) as writer:
            async for data, _ in response.content.iter_chunks():  # avoids a copy
                await writer.write(data)
    if download.position < download.size:
        raise BlobInvalidError(f"the blob is truncated: received {download.position} of {download.size} bytes")
