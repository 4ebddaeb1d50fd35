"""A server cannot make an upload run forever."""

import asyncio
import io

import pytest
from aiohttp import web

from tests.integration.client.fake_control_plane import FakeControlPlane
from tests.support.builders import identity
from unibus import connect
from unibus._errors import PROBLEM_PREFIX
from unibus.client._blobs.source import PART_SIZE
from unibus.client._blobs.upload import MAX_DATA_LOSSES
from unibus.errors import VerificationError

DATA = bytes(PART_SIZE + 1)  # two parts


async def test_repeated_data_loss_fails_upload(server: FakeControlPlane, room_id: str) -> None:
    async def handler(request: web.Request) -> web.Response:
        if request.method == "PUT":
            return web.json_response({"offset": 0, "size": len(DATA), "stored": False})
        async for _ in request.content.iter_any():
            pass
        if request.query["offset"] == "0":
            return web.Response(status=204)
        return web.json_response({"type": PROBLEM_PREFIX + "upload-conflict"}, status=409)

    server.upload_handler = handler
    async with asyncio.timeout(20), connect(server.url, identity("bob")) as client:
        room = await client.room(room_id)
        with pytest.raises(VerificationError, match="repeatedly lost"):
            await room.put_blob(io.BytesIO(DATA), "x")
    starts = [line for line in server.requests if line.startswith("PUT ")]
    assert len(starts) == MAX_DATA_LOSSES + 2


async def test_invalid_resume_offset_fails_upload(server: FakeControlPlane, room_id: str) -> None:
    async def handler(request: web.Request) -> web.Response:
        if request.method == "PUT":
            return web.json_response({"offset": 7, "size": len(DATA), "stored": False})
        return web.Response(status=204)

    server.upload_handler = handler
    async with asyncio.timeout(20), connect(server.url, identity("bob")) as client:
        room = await client.room(room_id)
        with pytest.raises(VerificationError, match="more data than was sent"):
            await room.put_blob(io.BytesIO(DATA), "x")
