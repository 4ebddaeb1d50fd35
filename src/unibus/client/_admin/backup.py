"""Downloads and signs backups, and requests storage verification.

The signature attests that its signer received exactly these bytes, so whoever stores the file can neither modify nor
truncate it (to drop a revocation, for example). `unibus restore` verifies the contents.
"""

import asyncio
import hashlib
import os
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import BinaryIO

from yarl import URL

from unibus._util.partial_files import close_on_windows, create_atomically, write_error
from unibus.client._context import ClientContext
from unibus.client._http.progress import STREAM_TIMEOUT, read_progress, read_result
from unibus.errors import VerificationError
from unibus.model.api.damage import DamageReport, ProgressHandler
from unibus.model.backup import SIGNATURE, TAR_TRAILER, member_header, padding, sign_backup

READ_SIZE = 2**20


async def verify_node(context: ClientContext, progress: ProgressHandler) -> DamageReport:
    """Implement `Admin.verify_storage`."""
    async with context.api.stream("POST", URL("/v1/verify"), timeout=STREAM_TIMEOUT) as response:
        return await read_result(response, DamageReport, progress)


async def fetch_backup(
    context: ClientContext,
    path: Path,
    progress: ProgressHandler,
    *,
    allow_message_loss: bool = False,
    check: Callable[[Path], Awaitable[None]] | None = None,
) -> int:
    """Implement `Admin.backup`."""
    url = URL("/v1/backup").with_query({"allow_message_loss": 1} if allow_message_loss else None)
    async with create_atomically(path) as (file, partial):
        with os.fdopen(file.fileno(), "wb", closefd=False) as buffered:
            await _receive(context, url, buffered, path, progress)
            size = buffered.tell()
        close_on_windows(file)
        if check is not None:
            await check(partial)
    return size


async def _receive(context: ClientContext, url: URL, file: BinaryIO, path: Path, progress: ProgressHandler) -> None:
    hasher = hashlib.sha256()
    tail, received_bytes = b"", 0
    async with context.api.stream("GET", url, timeout=STREAM_TIMEOUT) as response:
        size = await read_progress(response, progress)
        async for block in response.content.iter_chunked(READ_SIZE):
            # Hold back the end-of-archive marker, because the signature goes before it.
            data, tail = (tail + block)[: -len(TAR_TRAILER)], (tail + block)[-len(TAR_TRAILER) :]
            try:
                await asyncio.to_thread(file.write, data)
            except OSError as error:  # otherwise it would be reported as a connection error
                raise write_error(path, error) from error
            await asyncio.to_thread(hasher.update, data)
            received_bytes += len(block)
            progress("downloading", received_bytes, size)
    if tail != TAR_TRAILER or received_bytes != size:
        raise VerificationError("the server's response is not a complete backup; try again")
    signature = sign_backup(context.identity.signing, context.bus_id, int(time.time()), hasher.digest())
    for block in (member_header(SIGNATURE, len(signature)), signature, padding(len(signature)), TAR_TRAILER):
        file.write(block)
