"""A server cannot make an upload run forever."""

import asyncio
import io

import pytest
from aiohttp import web

from tests.integration.client.hostile import Server
from tests.support.builders import identity
from unibus import connect
from unibus.client._blobs.source import PART
from unibus.client._blobs.upload import LOSSES
from unibus.errors import PROBLEM_PREFIX, VerificationError

DATA = bytes(PART + 1)  # two parts


async def test_a_server_that_loses_what_it_took_gets_it_a_few_times(server: Server, plans: str) -> None:
    async def take(request: web.Request) -> web.Response:
        if request.method == "PUT":
            return web.json_response({"offset": 0, "size": len(DATA), "stored": False})
        async for _ in request.content.iter_any():
            pass
        if request.query["offset"] == "0":
            return web.Response(status=204)
        return web.json_response({"type": PROBLEM_PREFIX + "upload-conflict"}, status=409)

    server.upload = take
    async with asyncio.timeout(20), connect(server.url, identity("bob")) as bus:
        room = await bus.room(plans)
        with pytest.raises(VerificationError, match="repeatedly lost"):
            await room.put_blob(io.BytesIO(DATA), "x")
    begun = [seen for seen in server.seen if seen.startswith("PUT ")]
    assert len(begun) == LOSSES + 2


async def test_a_server_that_has_more_than_was_sent_is_not_followed(server: Server, plans: str) -> None:
    async def take(request: web.Request) -> web.Response:
        if request.method == "PUT":
            return web.json_response({"offset": 7, "size": len(DATA), "stored": False})
        return web.Response(status=204)

    server.upload = take
    async with asyncio.timeout(20), connect(server.url, identity("bob")) as bus:
        room = await bus.room(plans)
        with pytest.raises(VerificationError, match="more data than was sent"):
            await room.put_blob(io.BytesIO(DATA), "x")
