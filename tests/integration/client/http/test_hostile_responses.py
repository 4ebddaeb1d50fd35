"""Malformed, slow, endless and redirecting HTTP responses all end in a specific error."""

import asyncio
import contextlib
import socket
import time
from collections.abc import AsyncIterator
from itertools import count

import pytest
from aiohttp import web

from tests.integration.client.fake_control_plane import (
    SHORT_TIMEOUT,
    FakeControlPlane,
    respond_with,
    serve_control_plane,
)
from tests.support.builders import identity
from tests.support.world import World
from unibus import __version__, connect
from unibus._errors import BrokerUnavailableError, StorageUnavailableError, UnreachableError, UnrecognizedError
from unibus.client._http.api import ControlApi
from unibus.client._http.nodes import parse_url
from unibus.client._http.session import MAX_RESPONSE_BYTES
from unibus.errors import (
    ForbiddenError,
    InvalidInputError,
    UnavailableError,
    UnibusError,
    VerificationError,
    WrongUrlError,
)

BOB = identity("bob")
RECORDS = "/v1/directory/records"


@pytest.fixture
async def api(server: FakeControlPlane) -> AsyncIterator[ControlApi]:
    api = ControlApi(server.url, BOB.signing, time.time, SHORT_TIMEOUT)
    api.bus = server.world.bus
    await api.open()
    yield api
    await api.close()


async def expect_error(api: ControlApi) -> UnibusError:
    async with asyncio.timeout(10 * SHORT_TIMEOUT):
        with pytest.raises(UnibusError) as exc_info:
            await api.get_records("directory", 0)
    return exc_info.value


def problem(status: int, code: str, detail: str = "as it is") -> web.Response:
    body = f'{{"type":"urn:unibus:problem:{code}","detail":"{detail}"}}'
    return web.Response(status=status, body=body.encode(), content_type="application/problem+json")


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"<html>hello</html>",
        b"{",
        b"null",
        b"\xff\xfe",
        b'{"records":[]}',
        b'{"records":[],"head":{"sequence":-1,"hash":"' + b"A" * 43 + b'"}}',
        b'{"records":[],"head":{"sequence":0,"hash":"short"}}',
        b'{"records":[],"head":{"sequence":"0","hash":"' + b"A" * 43 + b'"}}',
        b'{"records":[7],"head":{"sequence":0,"hash":"' + b"A" * 43 + b'"}}',
        b"[" * 100_000,
    ],
    ids=lambda body: str(body[:60]),
)
async def test_malformed_response_is_rejected(server: FakeControlPlane, api: ControlApi, body: bytes) -> None:
    server.handlers[RECORDS] = respond_with(200, body)
    error = await expect_error(api)
    assert type(error) is VerificationError
    assert len(server.requests) == 1


@pytest.mark.parametrize("encoding", ["gzip", "deflate"])
async def test_response_is_not_decompressed(server: FakeControlPlane, api: ControlApi, encoding: str) -> None:
    async def handler(_request: web.Request) -> web.Response:
        response = web.Response(body=b"0" * 1_000_000)
        response.enable_compression(web.ContentCoding(encoding))
        return response

    server.handlers[RECORDS] = handler
    assert type(await expect_error(api)) is VerificationError


async def test_cookies_are_ignored(server: FakeControlPlane) -> None:
    cookies = []

    async def handler(request: web.Request) -> web.Response:
        cookies.append(request.headers.get("Cookie"))
        return web.Response(headers={"Set-Cookie": "a=b; Path=/"})

    server.handlers[RECORDS] = handler
    # aiohttp ignores cookies from IP addresses anyway.
    api = ControlApi(server.url.replace("127.0.0.1", "localhost"), BOB.signing, time.time, SHORT_TIMEOUT)
    await api.open()
    try:
        for _ in range(2):
            await expect_error(api)
    finally:
        await api.close()
    assert cookies == [None, None]


async def test_response_size_is_limited(server: FakeControlPlane, api: ControlApi) -> None:
    sent_bytes = 0

    async def handler(request: web.Request) -> web.StreamResponse:
        nonlocal sent_bytes
        response = web.StreamResponse()
        await response.prepare(request)
        with contextlib.suppress(ConnectionError):
            while True:
                await response.write(b" " * 2**20)
                sent_bytes += 2**20
        return response

    server.handlers[RECORDS] = handler
    api = ControlApi(server.url, BOB.signing, time.time, 10.0)
    await api.open()
    try:
        error = await expect_error(api)
    finally:
        await api.close()
    assert type(error) is VerificationError
    assert "bytes" in error.message
    assert sent_bytes < 2 * MAX_RESPONSE_BYTES


@pytest.mark.parametrize("status", [200, 409])
async def test_json_item_count_is_limited(server: FakeControlPlane, api: ControlApi, status: int) -> None:
    server.handlers[RECORDS] = respond_with(status, b'{"records":[' + b"0," * 1_000_000 + b"0]}")
    error = await expect_error(api)
    assert type(error) is VerificationError
    assert "JSON items" in error.message


async def test_chunked_response_is_read_completely(server: FakeControlPlane, api: ControlApi) -> None:
    async def handler(request: web.Request) -> web.StreamResponse:
        body = server.records("directory", request).body
        assert isinstance(body, bytes)
        response = web.StreamResponse()
        await response.prepare(request)
        for start in range(0, len(body), 997):
            await response.write(body[start : start + 997])
            await asyncio.sleep(0)
        return response

    server.handlers[RECORDS] = handler
    assert len((await api.get_records("directory", 0)).records) == len(server.world.logs["directory"])


async def test_stalled_response_times_out(server: FakeControlPlane, api: ControlApi) -> None:
    async def handler(request: web.Request) -> web.StreamResponse:
        response = web.StreamResponse()
        await response.prepare(request)
        await response.write(b'{"records":')
        await asyncio.sleep(60)
        return response

    server.handlers[RECORDS] = handler
    assert type(await expect_error(api)) is UnreachableError


@pytest.mark.parametrize("status", [301, 302, 307, 308])
async def test_redirect_is_not_followed(server: FakeControlPlane, api: ControlApi, status: int) -> None:
    async with serve_control_plane(World(seed="elsewhere")) as redirect_target:
        server.handlers[RECORDS] = respond_with(status, Location=redirect_target.url + RECORDS)
        error = await expect_error(api)
        assert type(error) is WrongUrlError
        assert str(status) in error.message
        assert redirect_target.requests == []


async def test_internal_error_is_not_retried(server: FakeControlPlane, api: ControlApi) -> None:
    server.handlers[RECORDS] = respond_with(500, b"Traceback (most recent call last)")
    error = await expect_error(api)
    assert type(error) is UnibusError
    assert "500" in error.message
    assert len(server.requests) == 1


async def test_rejection_keeps_type_and_message(server: FakeControlPlane, api: ControlApi) -> None:
    async def handler(_request: web.Request) -> web.Response:
        return problem(403, "forbidden", "only an admin may do this")

    server.handlers[RECORDS] = handler
    error = await expect_error(api)
    assert (type(error), error.message) == (ForbiddenError, "only an admin may do this")
    assert len(server.requests) == 1


@pytest.mark.parametrize("code", ["log-forked", "key-store", "startup-failed"])
async def test_server_cannot_raise_client_side_errors(server: FakeControlPlane, api: ControlApi, code: str) -> None:
    async def handler(_request: web.Request) -> web.Response:
        return problem(500, code)

    server.handlers[RECORDS] = handler
    assert type(await expect_error(api)) is UnrecognizedError


@pytest.mark.parametrize("status", [400, 404, 409, 429, 500, 503, 504])
async def test_unknown_code_is_handled_by_its_status(server: FakeControlPlane, api: ControlApi, status: int) -> None:
    async def handler(request: web.Request) -> web.Response:
        sent.add(request.headers["Unibus-Client"])
        return problem(status, "from-the-future", "the room is frozen")

    sent: set[str] = set()
    server.handlers[RECORDS] = handler
    error = await expect_error(api)
    assert (error.message, isinstance(error, UnavailableError)) == ("the room is frozen", status in {429, 503, 504})
    assert not isinstance(error, WrongUrlError)
    assert sent == {f'version="{__version__}", level=1'}


async def test_unavailable_node_is_retried(server: FakeControlPlane, api: ControlApi) -> None:
    attempts = count(1)

    async def handler(request: web.Request) -> web.Response:
        return problem(503, "broker-unavailable") if next(attempts) < 3 else server.records("directory", request)

    server.handlers[RECORDS] = handler
    assert (await api.get_records("directory", 0)).head.sequence == len(server.world.logs["directory"])
    assert len(server.requests) == 3


@pytest.mark.parametrize(
    ("code", "error_type"),
    [("storage-unavailable", StorageUnavailableError), ("broker-unavailable", BrokerUnavailableError)],
)
async def test_last_error_is_raised_at_timeout(
    server: FakeControlPlane, api: ControlApi, code: str, error_type: type[UnibusError]
) -> None:
    async def handler(_request: web.Request) -> web.Response:
        return problem(503, code)

    server.handlers[RECORDS] = handler
    assert type(await expect_error(api)) is error_type
    assert 2 <= len(server.requests) < 20


async def test_each_attempt_has_new_signature(server: FakeControlPlane, api: ControlApi) -> None:
    signatures: list[str] = []

    async def handler(request: web.Request) -> web.Response:
        signatures.append(request.headers["Signature-Input"])
        return problem(503, "broker-unavailable")

    server.handlers[RECORDS] = handler
    await expect_error(api)
    assert len(signatures) == len(set(signatures)) >= 2


async def test_closed_port_is_unreachable() -> None:
    with socket.socket() as closed_port:
        closed_port.bind(("127.0.0.1", 0))  # bound and not listening: connections are refused
        url = f"http://127.0.0.1:{closed_port.getsockname()[1]}"
        with pytest.raises(UnreachableError, match="cannot reach"):
            async with asyncio.timeout(10), connect(url, BOB, timeout=0.3):
                pytest.fail("connected to a closed port")


async def test_closed_client_sends_nothing(server: FakeControlPlane) -> None:
    async with connect(server.url, BOB) as client:
        pass
    request_count = len(server.requests)
    with pytest.raises(UnreachableError, match="closed"):
        await client.users()
    assert len(server.requests) == request_count


async def test_cyclic_room_listing_is_rejected(server: FakeControlPlane) -> None:
    room = next(iter(server.world.rooms))
    server.handlers["/v1/rooms"] = respond_with(200, f'{{"rooms":["{room}"],"next":"{room}"}}'.encode())
    async with asyncio.timeout(5), connect(server.url, BOB) as client:
        with pytest.raises(VerificationError, match="repeated or out of order"):
            await client.rooms()


@pytest.mark.parametrize("room", ["", "../directory", "a" * 25, "A" * 26, "a" * 26 + "?"])
async def test_invalid_room_id_is_not_requested(server: FakeControlPlane, room: str) -> None:
    server.rooms = [room]
    async with connect(server.url, BOB) as client:
        request_count = len(server.requests)
        with pytest.raises(InvalidInputError, match="room id"):
            await client.rooms()
    assert server.requests[request_count:] == ["GET /v1/rooms"]


@pytest.mark.parametrize(
    "url", ["", "localhost:8470", "ftp://a", "http://", "http://u:p@a", "http://a/?x=1", "http://a/#x", "http://[::1"]
)
def test_invalid_url_is_rejected(url: str) -> None:
    with pytest.raises(InvalidInputError):
        parse_url(url)
