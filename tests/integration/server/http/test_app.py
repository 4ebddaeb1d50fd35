"""Routing and the Expect header."""

import asyncio

import pytest
from aiohttp import web

from tests.integration.server.http.raw_server import raw_request, read_response, serve
from unibus.errors import RateLimitedError, UnibusError

HOST = [("Host", "h")]


def echo_route(name: str) -> web.RouteDef:
    """Create a route that responds with its name and path variables."""

    async def echo(request: web.Request) -> web.Response:
        resource = request.match_info.route.resource
        assert resource is not None
        return web.json_response({"name": name, "at": resource.canonical, "given": dict(request.match_info)})

    method, _, path = name.partition(" ")
    return web.RouteDef(method, path, echo, {"allow_head": True} if method == "GET" else {})


ROUTES = [echo_route(name) for name in ("GET /a/b", "POST /a/b", "GET /a/{x}", "POST /a", "GET /a/{x}/b")]


@pytest.mark.parametrize(
    ("request_line", "name", "match_info"),
    [
        ("GET /a/b", "GET /a/b", {}),
        ("GET /a/b?x=1", "GET /a/b", {}),
        ("POST /a/b", "POST /a/b", {}),
        ("GET /a/%62", "GET /a/b", {}),
        ("GET http://elsewhere/a/b", "GET /a/b", {}),
        ("GET /a/c", "GET /a/{x}", {"x": "c"}),
        ("GET /a/b/b", "GET /a/{x}/b", {"x": "b"}),
        ("GET /a/b%2Fb", "GET /a/{x}", {"x": "b/b"}),
        ("POST /a", "POST /a", {}),
    ],
)
async def test_routing(request_line: str, name: str, match_info: dict[str, str]) -> None:
    method, _, target = request_line.partition(" ")
    async with serve(ROUTES) as server, asyncio.timeout(10):
        responses = [await server.send(raw_request(method, target, HOST)) for _ in range(2)]
    expected = {"name": name, "at": name.partition(" ")[2], "given": match_info}
    assert [response and (response.status, response.body) for response in responses] == [(200, expected)] * 2


@pytest.mark.parametrize(
    ("request_line", "status", "allowed"),
    [
        ("PUT /a/b", 405, "GET,HEAD,POST"),
        ("GET /a", 405, "POST"),
        ("GET /a/b/", 404, None),
        ("GET /A/b", 404, None),
        ("GET //a/b", 404, None),
        ("GET /", 404, None),
        ("get /a/b", 400, None),
    ],
)
async def test_unroutable_request_is_rejected(request_line: str, status: int, allowed: str | None) -> None:
    method, _, target = request_line.partition(" ")
    async with serve(ROUTES) as server, asyncio.timeout(10):
        response = await server.send(raw_request(method, target, HOST))
    assert response is not None
    assert (response.status, response.headers.get("allow")) == (status, allowed)


class OneRequestLimiter:
    """Allows one request and records the status of all."""

    def __init__(self) -> None:
        self.statuses: list[int] = []

    def on_start(self, _request: web.Request) -> None:
        if self.statuses:
            raise RateLimitedError("once is enough", retry_after=1.0)

    def on_finish(self, _request: web.Request, status: int, _error: UnibusError | None, _seconds: float) -> None:
        self.statuses.append(status)


@pytest.mark.parametrize(("expectation", "status"), [("a miracle", 417), ("100-continue", 200)])
async def test_expect_requests_are_rate_limited(expectation: str, status: int) -> None:
    limiter = OneRequestLimiter()
    request = raw_request("GET", "/a/b", [*HOST, ("Expect", expectation)])
    async with serve(ROUTES, observers=[limiter]) as server, asyncio.timeout(10):
        reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
        writer.write(request)
        if status == 200:
            assert await reader.readuntil(b"\r\n\r\n") == b"HTTP/1.1 100 Continue\r\n\r\n"
        first = await read_response(reader)
        writer.close()
        second = await server.send(request)  # rejected without a 100 Continue
    assert first is not None
    assert second is not None
    assert [first.status, second.status] == limiter.statuses == [status, 429]
