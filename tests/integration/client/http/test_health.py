"""Fetching `/healthz`."""

import asyncio

import pytest
from aiohttp import web

from tests.integration.client.fake_control_plane import FakeControlPlane
from unibus.client._http.health import fetch_health
from unibus.errors import VerificationError
from unibus.model.api.health import Health


async def test_chunked_response_is_read_completely(server: FakeControlPlane) -> None:
    async def handler(request: web.Request) -> web.StreamResponse:
        response = web.StreamResponse()
        await response.prepare(request)
        for chunk in (b'{"status": "ok", ', b'"node": "n1"}'):
            await response.write(chunk)
            await asyncio.sleep(0.05)
        return response

    server.handlers["/healthz"] = handler
    assert await fetch_health(server.url, 5) == Health(status="ok", node="n1")


async def test_redirect_target_is_sanitized(server: FakeControlPlane) -> None:
    async def handler(_request: web.Request) -> web.Response:
        return web.Response(status=302, headers={"Location": "https://evil/\u202e\x9b2J" + "x" * 5000})

    server.handlers["/healthz"] = handler
    with pytest.raises(VerificationError, match=r"HTTP 302, redirecting to https://evil/  2Jx{1,200}; redirects are"):
        await fetch_health(server.url, 5)


@pytest.mark.parametrize(
    "body", [b"", b"<html>", b"[]", b"{}", b'{"status": "degraded", "reasons": 1}', b"[" * 100_000]
)
async def test_invalid_response_is_rejected(server: FakeControlPlane, body: bytes) -> None:
    async def handler(_request: web.Request) -> web.Response:
        return web.Response(body=body)

    server.handlers["/healthz"] = handler
    with pytest.raises(VerificationError, match="is it a unibus node"):
        await fetch_health(server.url, 5)
