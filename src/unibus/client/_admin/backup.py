"""Downloads and signs backups, and requests storage verification.

The signature attests that an admin received exactly these bytes, so whoever stores the file can neither modify nor
truncate it (to drop a revocation, for example). `unibus restore` verifies the contents.
"""

import asyncio
import hashlib
import os
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import BinaryIO

import aiohttp
from aiohttp.http import HttpProcessingError
from yarl import URL

from unibus.client._context import ClientContext
from unibus.errors import InvalidInputError, StorageUnavailableError, VerificationError, describe_os_error
from unibus.files import rename_durably
from unibus.model.api.damage import Damage, ProgressHandler, VerifyEvent
from unibus.model.backup import SIGNATURE, TAR_TRAILER, member_header, padding, sign_backup

READ_SIZE = 2**20
_REQUEST_TIMEOUT = aiohttp.ClientTimeout(total=None, sock_connect=10.0, sock_read=3600.0)
"""The daemon writes a snapshot to disk before it sends the first byte, which can take a long time."""


async def verify_node(context: ClientContext, progress: ProgressHandler) -> list[Damage]:
    """Implement `Client.verify_storage`."""
    findings = []
    async with context.api.stream("POST", URL("/v1/verify"), timeout=_REQUEST_TIMEOUT) as response:
        try:
            async for line in response.content:
                event = VerifyEvent.model_validate_json(line)
                if event.stage is not None:
                    progress(event.stage, event.done, event.total)
                if event.damage is not None:
                    findings.append(event.damage)
                if event.error is not None:
                    raise StorageUnavailableError(f"verification did not complete: {event.error}")
                if event.complete:
                    return findings
        except (ValueError, HttpProcessingError) as error:
            raise VerificationError("the server sent an invalid verification response") from error
    raise StorageUnavailableError("verification did not complete: the response ended early; try again")


async def fetch_backup(
    context: ClientContext,
    path: Path,
    progress: Callable[[int, int], object],
    *,
    allow_message_loss: bool = False,
    check: Callable[[Path], Awaitable[None]] | None = None,
) -> int:
    """Implement `Client.backup`."""
    url = URL("/v1/backup").with_query({"allow_message_loss": 1} if allow_message_loss else None)
    partial = path.with_name(f".{path.name[:50]}.part")  # file names have 255 bytes, a character up to 4
    descriptor = _create_partial(path, partial)
    try:
        with os.fdopen(descriptor, "wb") as file:
            await _receive(context, url, file, path, progress)
            size = file.tell()
        if check is not None:
            await check(partial)
        await asyncio.to_thread(rename_durably, partial, path)
    except OSError as error:
        raise _write_error(path, error) from error
    finally:
        partial.unlink(missing_ok=True)
    return size


def _create_partial(path: Path, partial: Path) -> int:
    if os.path.lexists(path):
        raise InvalidInputError(f"{path} already exists; choose another path")
    try:
        return os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    except FileExistsError as error:
        raise InvalidInputError(f"{partial} already exists; remove it unless another backup is running") from error
    except OSError as error:
        raise _write_error(path, error) from error


def _write_error(path: Path, error: OSError) -> InvalidInputError:
    return InvalidInputError(f"cannot write {path}: {describe_os_error(error)}")


async def _receive(
    context: ClientContext, url: URL, file: BinaryIO, path: Path, progress: Callable[[int, int], object]
) -> None:
    hasher = hashlib.sha256()
    tail, received_bytes = b"", 0
    async with context.api.stream("GET", url, timeout=_REQUEST_TIMEOUT) as response:
        size = response.content_length or 0
        async for block in response.content.iter_chunked(READ_SIZE):
            # Hold back the end-of-archive marker, because the signature goes before it.
            data, tail = (tail + block)[: -len(TAR_TRAILER)], (tail + block)[-len(TAR_TRAILER) :]
            try:
                await asyncio.to_thread(file.write, data)
            except OSError as error:  # otherwise it would be reported as a connection error
                raise _write_error(path, error) from error
            await asyncio.to_thread(hasher.update, data)
            received_bytes += len(block)
            progress(received_bytes, size)
    if tail != TAR_TRAILER or received_bytes != size:
        raise VerificationError("the server's response is not a complete backup")
    signature = sign_backup(context.identity.signing, context.bus_id, int(time.time()), hasher.digest())
    for block in (member_header(SIGNATURE, len(signature)), signature, padding(len(signature)), TAR_TRAILER):
        file.write(block)
