"""Every failure, including unparsable input, gets a problem response that leaks nothing."""

import asyncio
import errno
import json
from collections.abc import Awaitable, Callable

import pytest
from aiohttp import ClientConnectionResetError, web

from tests.integration.server.http.raw_server import RunningServer, raw_request, read_response, serve
from unibus._errors import (
    BY_CODE,
    ListTooLongError,
    ServerTimeoutError,
    SignatureMissingError,
    StorageUnavailableError,
    TooManyConnectionsError,
    http_status,
)
from unibus.crypto.encoding import b64u
from unibus.crypto.sealing import SEALED_BYTES
from unibus.errors import UnibusError, UnknownUserError
from unibus.model.api.problem import from_problem
from unibus.model.api.schemas import AppendRequest
from unibus.server.http.body import parse_model, read_body, send_block
from unibus.server.http.limits import HttpLimits
from unibus.server.http.problems import FAILURE_LOG_LIMIT

SECRET = "SUAM-this-must-not-get-out"
HOST = [("Host", "h")]
LIMITS = HttpLimits()


def raising(error: BaseException) -> Callable[[web.Request], Awaitable[web.StreamResponse]]:
    async def handler(_request: web.Request) -> web.StreamResponse:
        raise error

    return handler


@pytest.mark.parametrize("error_type", BY_CODE.values(), ids=BY_CODE)
async def test_expected_error_is_serialized(error_type: type[UnibusError]) -> None:
    async with serve([web.get("/", raising(error_type("what is wrong", sequence=7)))]) as server:
        response = await server.send(raw_request("GET", "/", HOST))
    assert response is not None
    assert response.status == http_status(error_type)
    assert response.headers["content-type"] == "application/problem+json"
    assert response.headers["cache-control"] == "no-store"
    assert response.body == {
        "type": f"urn:unibus:problem:{error_type.code}",
        "title": error_type.title,
        "status": http_status(error_type),
        "detail": "what is wrong",
        "sequence": 7,
    }
    assert ("www-authenticate" in response.headers) == (http_status(error_type) == 401)
    # Anyone can exceed the connection limit, so that is counted but not logged.
    assert bool(server.log) == (http_status(error_type) >= 500 and error_type is not TooManyConnectionsError)


@pytest.mark.parametrize(
    "error",
    [RuntimeError(SECRET), TimeoutError(SECRET), ConnectionError(SECRET), KeyError(SECRET), OSError(28, SECRET)],
)
async def test_unexpected_error_reveals_only_incident_id(error: Exception) -> None:
    async with serve([web.get("/", raising(error))], incident=lambda: "f00d") as server:
        response = await server.send(raw_request("GET", "/", [*HOST, ("Accept", "text/html")]))
        assert response is not None
        assert (response.status, response.problem, response.body["incident"]) == (500, "internal", "f00d")
        assert SECRET not in str(response)
        assert type(error).__name__ not in str(response)
        [entry] = server.log
        assert (entry["incident"], entry["level"], entry["exc_info"]) == ("f00d", "error", True)
    assert "f00d" in from_problem(500, json.dumps(response.body).encode()).message


@pytest.mark.parametrize(
    ("data", "status", "problem"),
    [
        (raw_request("GET", "/nothing", HOST), 404, "not-found"),
        (raw_request("DELETE", "/", HOST), 405, "blank"),
        (raw_request("GET", "/", [*HOST, ("Expect", "miracles")]), 417, "blank"),
        (raw_request("GET", "/", [*HOST, ("Expect", "miracles")]).replace(b"m", b"\xf2"), 417, "blank"),
        (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03 hello over TLS\r\n\r\n", 400, "blank"),
        (b"GET / HTTP/9.9\r\n\r\n", 400, "blank"),
        (b"SECRET / HTTP/1.1\r\nHost: h\r\n\r\n", 400, "blank"),
        (raw_request("GET", "/", [*HOST, ("Bad Header", "x")]), 400, "blank"),
        (raw_request("GET", "/", [*HOST, ("X", "a\x00b")]), 400, "blank"),
        (raw_request("GET", "/", [*HOST, ("X", "x" * (LIMITS.max_header_bytes + 1))]), 431, "headers-too-large"),
        (raw_request("GET", "/", [*HOST, ("X" * (LIMITS.max_header_bytes + 1), "x")]), 431, "headers-too-large"),
        (raw_request("GET", "/", [*HOST, *[("X", "x")] * LIMITS.max_headers]), 431, "headers-too-large"),
        (raw_request("GET", "/" + "x" * LIMITS.max_target_bytes, HOST), 414, "uri-too-long"),
        (raw_request("POST", "/body", [*HOST, ("Content-Length", "5")], b"hello"), 200, None),
        (raw_request("POST", "/body", [*HOST, ("Content-Length", "6")], b"hello!"), 413, "too-large"),
        (raw_request("POST", "/body", [*HOST, ("Content-Length", "5")], b"hell"), 408, "request-timeout"),
        (raw_request("POST", "/body", [*HOST, ("Transfer-Encoding", "chunked")], b"x\r\n"), 400, "blank"),
        (raw_request("POST", "/body", [*HOST, ("Content-Encoding", "zstd")]), 400, "invalid-input"),
    ],
)  # fmt: skip
async def test_protocol_errors_are_problems(data: bytes, status: int, problem: str | None) -> None:
    async with serve([web.get("/", raising(SignatureMissingError())), web.post("/body", read_small_body)]) as server:
        response = await server.send(data)
        assert response is not None
        assert (response.status, response.problem) == (status, problem)
        assert response.status == 200 or response.headers["content-type"] == "application/problem+json"
        assert [entry for entry in server.log if "exc_info" in entry] == []
        await assert_still_serving(server)


async def read_small_body(request: web.Request) -> web.StreamResponse:
    return web.json_response({"size": len(await read_body(request, 5, seconds=1))})


async def assert_still_serving(server: RunningServer) -> None:
    response = await server.send(raw_request("GET", "/", HOST))
    assert response is not None
    assert response.problem == "signature-missing"


async def test_405_lists_allowed_methods() -> None:
    async with serve([web.get("/", raising(SignatureMissingError()))]) as server:
        response = await server.send(raw_request("PUT", "/", HOST))
    assert response is not None
    assert response.headers["allow"] == "GET,HEAD"
    assert response.body["detail"] == "allowed methods: GET,HEAD; this node may be older than the client"


async def test_redirect_passes_through() -> None:
    async with serve([web.get("/", raising(web.HTTPFound("/elsewhere")))]) as server:
        response = await server.send(raw_request("GET", "/", HOST))
    assert response is not None
    assert (response.status, response.headers["location"]) == (302, "/elsewhere")


async def test_failed_stream_is_aborted() -> None:
    async def handler(request: web.Request) -> web.StreamResponse:
        response = web.StreamResponse(headers={"Content-Length": "10"})
        await response.prepare(request)
        await response.write(b"hello")
        raise RuntimeError(SECRET)

    async with serve([web.get("/", handler)]) as server:
        reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
        writer.write(raw_request("GET", "/", HOST))
        received = await reader.read()
        writer.close()
    assert received.endswith(b"\r\n\r\nhello")
    assert [entry["event"] for entry in server.log] == ["unhandled error"]


@pytest.mark.parametrize(
    ("error", "status", "events"),
    [
        (UnknownUserError("no longer"), 403, []),
        (ClientConnectionResetError("gone"), 499, []),
        (StorageUnavailableError("a disk is broken"), 503, ["request failed"]),
        (OSError(errno.ETIMEDOUT, "a disk takes too long"), 500, ["unhandled error"]),
        (OSError(errno.ECONNRESET, "a disk elsewhere is gone"), 500, ["unhandled error"]),
    ],
    ids=["revoked", "client left", "store failure", "disk timeout", "network disk reset"],
)
async def test_aborted_stream_logs_only_server_errors(error: Exception, status: int, events: list[str]) -> None:
    async def handler(request: web.Request) -> web.StreamResponse:
        response = web.StreamResponse(headers={"Content-Length": "10"})
        await response.prepare(request)
        await response.write(b"hello")
        raise error

    calls: list[object] = []
    async with (
        serve([web.get("/", handler)], observers=[RecordingObserver("it", calls)]) as server,
        asyncio.timeout(10),
    ):
        reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
        writer.write(raw_request("GET", "/", HOST))
        assert (await reader.read()).endswith(b"\r\n\r\nhello")
        writer.close()
    assert [entry["event"] for entry in server.log] == events
    assert calls[1:] == [("it", status, error if isinstance(error, UnibusError) else None)]


@pytest.mark.parametrize("started", [False, True], ids=["before it", "in the middle"])
async def test_client_disconnect_is_not_logged(*, started: bool) -> None:
    entered, finished = asyncio.Event(), asyncio.Event()

    async def endless(request: web.Request) -> web.StreamResponse:
        response = web.StreamResponse()
        try:
            if started:
                await response.prepare(request)
            entered.set()
            while not started and request.transport is not None:  # noqa: ASYNC110 - no event to wait for
                await asyncio.sleep(0)
            await response.prepare(request)
            while True:
                await send_block(response, b"a" * 2**16)
        finally:
            finished.set()

    calls: list[object] = []
    async with (
        serve([web.get("/", endless)], observers=[RecordingObserver("it", calls)]) as server,
        asyncio.timeout(10),
    ):
        _, writer = await asyncio.open_connection("127.0.0.1", server.port)
        writer.write(raw_request("GET", "/", HOST))
        await entered.wait()
        writer.transport.abort()
        await finished.wait()
    assert server.log == []
    assert calls == ["it", ("it", 499, None)]


@pytest.mark.parametrize("error", [StorageUnavailableError(), KeyError(SECRET)], ids=["an outage", "a bug"])
async def test_failure_log_is_throttled_per_type(error: Exception) -> None:
    now = [100.0]
    routes = [web.get("/", raising(error)), web.get("/late", raising(ServerTimeoutError()))]
    async with serve(routes, clock=lambda: now[0]) as server, asyncio.timeout(10):
        reader, writer = await asyncio.open_connection("127.0.0.1", server.port)

        async def get(path: str) -> None:
            writer.write(raw_request("GET", path, HOST))
            assert await read_response(reader) is not None

        for _ in range(FAILURE_LOG_LIMIT + 40):
            await get("/")
        await get("/late")
        now[0] += 3600
        await get("/")
        writer.close()
    logged = [(entry["path"], entry["suppressed"]) for entry in server.log]
    assert logged == [("/", 0)] * FAILURE_LOG_LIMIT + [("/late", 0), ("/", 40)]


async def test_cancellation_is_not_logged() -> None:
    async with serve([web.get("/", raising(asyncio.CancelledError()))]) as server:
        assert await server.send(raw_request("GET", "/", HOST)) is None
        assert server.log == []


@pytest.mark.parametrize("sent", [b"", b"GET / HT", b"GET / HTTP/1.1\r\nHost: h\r\nX-Slow: "])
async def test_incomplete_headers_time_out(sent: bytes) -> None:
    async with serve([web.get("/", raising(SignatureMissingError()))], limits=HttpLimits(idle_timeout=0.5)) as server:
        assert await server.send(sent) is None
        await assert_still_serving(server)


SEALED = b64u(bytes(SEALED_BYTES))


@pytest.mark.parametrize(("keys", "expected"), [(500, None), (501, ListTooLongError)])
def test_sealed_key_count_is_limited(keys: int, expected: type[UnibusError] | None) -> None:
    letters = "ABCDEFGHIJ"
    sealed = {"U" + "".join(letters[int(digit)] for digit in f"{number:055}"): SEALED for number in range(keys)}
    body = json.dumps({"record": "a.b.c", "sealed": sealed}).encode()
    if expected is None:
        assert len(parse_model(AppendRequest, body).sealed) == keys
    else:
        with pytest.raises(expected, match="sealed"):
            parse_model(AppendRequest, body)


@pytest.mark.parametrize("prefix", ['{"record":"a.b.c",', '{"record":"a.b.c","sealed":{', '{"record":['])
def test_too_many_items_are_rejected_before_validation(prefix: str) -> None:
    body = prefix + ",".join(f'"{number:x}":0' for number in range(500_000))
    with pytest.raises(ListTooLongError, match="too many JSON items"):
        parse_model(AppendRequest, body.encode())


class RecordingObserver:
    """Records its calls, and rejects every request if given a `rejection`."""

    def __init__(self, name: str, calls: list[object], rejection: UnibusError | None = None) -> None:
        self._name, self._calls, self._rejection = name, calls, rejection

    def on_start(self, _request: web.Request) -> None:
        self._calls.append(self._name)
        if self._rejection is not None:
            raise self._rejection

    def on_finish(self, _request: web.Request, status: int, error: UnibusError | None, seconds: float) -> None:
        assert seconds >= 0
        self._calls.append((self._name, status, error))


REJECTION = SignatureMissingError("no")


@pytest.mark.parametrize(
    ("path", "error", "status", "expected"),
    [("/", REJECTION, 401, REJECTION), ("/", KeyError(SECRET), 500, None), ("/nowhere", REJECTION, 404, None)],
    ids=["rejected", "unhandled error", "no route"],
)
async def test_observers_see_every_outcome(
    path: str, error: Exception, status: int, expected: UnibusError | None
) -> None:
    calls: list[object] = []
    observers = [RecordingObserver("outer", calls), RecordingObserver("inner", calls)]
    async with serve([web.get("/", raising(error))], observers=observers) as server:
        response = await server.send(raw_request("GET", path, HOST))
    assert response is not None
    assert response.status == status
    assert calls == ["outer", "inner", ("inner", status, expected), ("outer", status, expected)]


async def test_observer_rejection_skips_the_handler() -> None:
    calls: list[object] = []
    observers = [RecordingObserver("outer", calls), RecordingObserver("inner", calls, REJECTION)]
    async with serve([web.get("/", raising(AssertionError("a handler saw it")))], observers=observers) as server:
        response = await server.send(raw_request("GET", "/", HOST))
    assert response is not None
    assert response.status == 401
    assert calls == ["outer", "inner", ("inner", 401, REJECTION), ("outer", 401, REJECTION)]
