"""Uploads and downloads, which pass through private temporary files."""

import asyncio
import mimetypes
import tempfile
from pathlib import Path

from aiohttp import web

from unibus.apps.ui.routes.table import Call, RouteTable
from unibus.apps.ui.views.messages import preview_type
from unibus.errors import InvalidInputError, StorageUnavailableError, describe_os_error

CHUNK_BYTES = 2**20
routes = RouteTable()


@routes.post("/api/rooms/{room}/files")
async def _upload(call: Call) -> str:
    room, name = call.room, call.request.query.get("name", "")
    transfer = call.session.track_transfer(call.request.query.get("transfer", ""))
    try:
        with tempfile.TemporaryFile() as file, transfer as progress:
            async for chunk in call.request.content.iter_chunked(CHUNK_BYTES):
                await asyncio.to_thread(file.write, chunk)
            file.seek(0)
            blob_id = await room.put_blob(file, name, media_type=mimetypes.guess_type(name)[0], progress=progress)
    except OSError as error:
        raise StorageUnavailableError(f"cannot write a temporary file: {describe_os_error(error)}") from error
    return blob_id


@routes.get("/api/rooms/{room}/files/{blob}")
async def _download(call: Call) -> web.StreamResponse:
    room = call.room
    blob = await room.blob(call.path("blob"))
    # The page makes a blob: URL with its own origin from this, so the type must never be one that runs scripts.
    media_type = preview_type(blob.name, blob.size) if "preview" in call.request.query else "application/octet-stream"
    if media_type is None:
        raise InvalidInputError("this file is not the image that its message describes")
    response = web.StreamResponse(headers={"Content-Type": media_type, "Content-Disposition": "attachment"})
    with tempfile.TemporaryDirectory() as directory, call.session.track_transfer(blob.id) as progress:
        path = Path(directory, "download")
        await room.get_blob(blob, path, progress=progress)
        await response.prepare(call.request)
        with await asyncio.to_thread(path.open, "rb") as file:
            while chunk := await asyncio.to_thread(file.read, CHUNK_BYTES):
                await response.write(chunk)
    return response
