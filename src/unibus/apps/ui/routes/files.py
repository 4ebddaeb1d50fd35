"""Uploads and downloads, which pass through memory, or through an unnamed temporary file if they are large."""

import asyncio
import mimetypes
from contextlib import AbstractAsyncContextManager, AbstractContextManager, nullcontext
from typing import BinaryIO

from aiohttp import web

from unibus._errors import StorageUnavailableError, describe_os_error
from unibus._machine.disk_reserve import open_buffer
from unibus.apps._rendering.images import preview_type
from unibus.apps.ui.routes.table import SPOOL, Audience, Call, RouteTable
from unibus.errors import InvalidInputError

CHUNK_BYTES = 2**18
IDLE_TIMEOUT = 60.0  # seconds for which a browser may send or take nothing
MAX_MEMORY_BYTES = 64 * 2**20  # above the size of any preview, so that reading a room writes nothing to disk
routes = RouteTable()


def _open_buffer(call: Call, size: int) -> AbstractContextManager[BinaryIO]:
    if call.session.hosted:
        return call.request[SPOOL].open(size)
    return open_buffer(MAX_MEMORY_BYTES)


def _reserve(call: Call, file: BinaryIO, size: int) -> None:
    if call.session.hosted:
        call.request[SPOOL].reserve(file, size)


def _take_turn(call: Call) -> AbstractAsyncContextManager[None]:
    return call.request[SPOOL].turns if call.session.hosted else nullcontext()


async def _read_chunk(call: Call) -> bytes:
    async with asyncio.timeout(IDLE_TIMEOUT):
        return await call.request.content.read(CHUNK_BYTES)


@routes.post("/api/rooms/{room}/files", Audience.PAIRED)
async def _upload(call: Call) -> str:
    room = call.room
    name = call.request.query.get("name", "")
    transfer = call.session.track_transfer(call.request.query.get("transfer", ""))
    size = call.request.content_length or 0
    try:
        with _open_buffer(call, size) as file, transfer as progress:
            while chunk := await _read_chunk(call):
                if call.session.hosted and file.tell() + len(chunk) > size:
                    raise web.HTTPLengthRequired(text="an upload must declare its length, and not be compressed")
                _reserve(call, file, len(chunk))
                await asyncio.to_thread(file.write, chunk)
            file.seek(0)
            async with _take_turn(call):
                blob = await room.put_blob(file, name, media_type=mimetypes.guess_type(name)[0], progress=progress)
    except TimeoutError as error:
        raise web.HTTPRequestTimeout(text="the upload has stalled: check the connection") from error
    except OSError as error:
        raise StorageUnavailableError(f"cannot write a temporary file: {describe_os_error(error)}") from error
    call.feed.sender.last_upload = blob  # the page sends its message next
    return blob.id


@routes.get("/api/rooms/{room}/files/{blob}", Audience.PAIRED)
async def _download(call: Call) -> web.StreamResponse:
    room = call.room
    blob = await room.blob(call.path("blob"))
    # The page makes a blob: URL with its own origin from this, so the type must never be one that runs scripts.
    media_type = preview_type(blob.name, blob.size) if "preview" in call.request.query else "application/octet-stream"
    if media_type is None:
        raise InvalidInputError("this file is not the image that its message describes")
    response = web.StreamResponse(headers={"Content-Type": media_type, "Content-Disposition": "attachment"})
    with _open_buffer(call, blob.size) as file, call.session.track_transfer(blob.id) as progress:
        async with _take_turn(call):
            _reserve(call, file, blob.size)
            await room.get_blob(blob, file, progress=progress)
        file.seek(0)
        await response.prepare(call.request)
        while chunk := await asyncio.to_thread(file.read, CHUNK_BYTES):
            async with asyncio.timeout(IDLE_TIMEOUT):
                await response.write(chunk)
    return response
