"""Handling of 429 responses and their retry delays."""

import time
from collections.abc import AsyncIterator
from itertools import count

import pytest
from aiohttp import web

from tests.integration.client.fake_control_plane import FakeControlPlane
from tests.support.builders import identity
from unibus.client._http.api import ControlApi
from unibus.errors import RateLimitedError

RECORDS = "/v1/directory/records"
TIMEOUT = 3.0  # seconds


@pytest.fixture
async def api(server: FakeControlPlane) -> AsyncIterator[ControlApi]:
    api = ControlApi(server.url, identity("bob").signing, time.time, TIMEOUT)
    api.bus = server.world.bus
    await api.open()
    yield api
    await api.close()


def rate_limited(body: str = "", header: str | None = None) -> web.Response:
    """Build a 429 with `retry_after` in the problem details, or with a proxy's Retry-After header."""
    text = f'{{"type":"urn:unibus:problem:rate-limited","detail":"slowly","retry_after":{body}}}' if body else "slowly!"
    return web.Response(status=429, text=text, headers={"Retry-After": header} if header is not None else {})


@pytest.mark.parametrize("retry_after", [{"body": "0.5"}, {"header": "1"}], ids=["problem", "header"])
async def test_retry_after_is_honored(server: FakeControlPlane, api: ControlApi, retry_after: dict[str, str]) -> None:
    attempts = count()

    async def limit_once(request: web.Request) -> web.StreamResponse:
        return rate_limited(**retry_after) if next(attempts) == 0 else server.records("directory", request)

    server.handlers[RECORDS] = limit_once
    started_at = time.monotonic()
    assert (await api.get_records("directory", 0)).records
    assert next(attempts) == 2
    assert time.monotonic() - started_at >= 0.5


@pytest.mark.parametrize("retry_after", [{"body": "3600"}, {"body": "1e308"}, {"header": "999999999"}])
async def test_retry_after_beyond_timeout_fails(
    server: FakeControlPlane, api: ControlApi, retry_after: dict[str, str]
) -> None:
    async def always_limit(_request: web.Request) -> web.StreamResponse:
        return rate_limited(**retry_after)

    server.handlers[RECORDS] = always_limit
    with pytest.raises(RateLimitedError):
        await api.get_records("directory", 0)
    assert server.requests.count(f"GET {RECORDS}") == 1


@pytest.mark.parametrize(
    "retry_after",
    [
        {"body": "-5"},
        {"body": '"soon"'},
        {"body": "null"},
        {"body": "[1]"},
        {"header": "-1"},
        {"header": "Fri, 31 Dec 1999 23:59:59 GMT"},
        {"header": ""},
        {"header": "1e9"},
    ],
)
async def test_invalid_retry_after_is_ignored(
    server: FakeControlPlane, api: ControlApi, retry_after: dict[str, str]
) -> None:
    attempts = count()

    async def limit_once(request: web.Request) -> web.StreamResponse:
        return rate_limited(**retry_after) if next(attempts) == 0 else server.records("directory", request)

    server.handlers[RECORDS] = limit_once
    assert (await api.get_records("directory", 0)).records
    assert next(attempts) == 2
