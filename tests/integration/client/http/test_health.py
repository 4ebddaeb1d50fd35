"""Fetching `/healthz`."""

import asyncio

import pytest
from aiohttp import web

from tests.integration.client.hostile import Server
from unibus.client._http.health import fetch_health
from unibus.errors import VerificationError
from unibus.model.health import Health


async def test_an_answer_that_comes_in_pieces_is_read_to_its_end(server: Server) -> None:
    async def in_pieces(request: web.Request) -> web.StreamResponse:
        response = web.StreamResponse()
        await response.prepare(request)
        for piece in (b'{"status": "ok", ', b'"reasons": []}'):
            await response.write(piece)
            await asyncio.sleep(0.05)
        return response

    server.answers["/healthz"] = in_pieces
    assert await fetch_health(server.url, 5) == Health(status="ok")


@pytest.mark.parametrize(
    "body", [b"", b"<html>", b"[]", b"{}", b'{"status": "degraded", "reasons": 1}', b"[" * 100_000]
)
async def test_what_is_no_node_is_told_from_one(server: Server, body: bytes) -> None:
    async def other(_request: web.Request) -> web.Response:
        return web.Response(body=body)

    server.answers["/healthz"] = other
    with pytest.raises(VerificationError, match="is it a unibus node"):
        await fetch_health(server.url, 5)
