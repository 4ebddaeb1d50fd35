"""Handling of 429 responses and their retry delays."""

import time
from collections.abc import AsyncIterator
from itertools import count

import pytest
from aiohttp import web

from tests.integration.client.hostile import Server
from tests.support.builders import identity
from unibus.client._http.api import ControlApi
from unibus.errors import RateLimitedError

RECORDS = "/v1/directory/records"
DEADLINE = 3.0  # seconds


@pytest.fixture
async def api(server: Server) -> AsyncIterator[ControlApi]:
    api = ControlApi(server.url, identity("bob").signing, time.time, DEADLINE)
    api.bus = server.world.bus
    await api.open()
    yield api
    await api.close()


def told(body: str = "", header: str | None = None) -> web.Response:
    """Build a 429 with `retry_after` in the problem details, or with a proxy's Retry-After header."""
    text = f'{{"type":"urn:unibus:problem:rate-limited","detail":"slowly","retry_after":{body}}}' if body else "slowly!"
    return web.Response(status=429, text=text, headers={"Retry-After": header} if header is not None else {})


@pytest.mark.parametrize("answer", [{"body": "0.5"}, {"header": "1"}], ids=["problem", "header"])
async def test_it_waits_as_long_as_it_is_told_and_asks_again(
    server: Server, api: ControlApi, answer: dict[str, str]
) -> None:
    attempts = count()

    async def once_too_fast(request: web.Request) -> web.StreamResponse:
        return told(**answer) if next(attempts) == 0 else server.records("directory", request)

    server.answers[RECORDS] = once_too_fast
    began = time.monotonic()
    assert (await api.records("directory", 0)).records
    assert next(attempts) == 2
    assert time.monotonic() - began >= 0.5


@pytest.mark.parametrize("answer", [{"body": "3600"}, {"body": "1e308"}, {"header": "999999999"}])
async def test_it_does_not_wait_beyond_its_deadline(server: Server, api: ControlApi, answer: dict[str, str]) -> None:
    async def too_fast(_request: web.Request) -> web.StreamResponse:
        return told(**answer)

    server.answers[RECORDS] = too_fast
    with pytest.raises(RateLimitedError):
        await api.records("directory", 0)
    assert server.seen.count(f"GET {RECORDS}") == 1


@pytest.mark.parametrize(
    "answer",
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
async def test_nonsense_is_no_reason_to_wait_long_or_to_fail(
    server: Server, api: ControlApi, answer: dict[str, str]
) -> None:
    attempts = count()

    async def once_too_fast(request: web.Request) -> web.StreamResponse:
        return told(**answer) if next(attempts) == 0 else server.records("directory", request)

    server.answers[RECORDS] = once_too_fast
    assert (await api.records("directory", 0)).records
    assert next(attempts) == 2
