"""Progress streams between the real server and client: late errors, disconnects and invalid responses."""

import asyncio
from collections.abc import Callable

import aiohttp
import pytest
from aiohttp import web

from tests.integration.server.http.raw_server import RunningServer, serve
from unibus._errors import UnreachableError, UnrecognizedError, UploadConflictError
from unibus.client._admin.backup import read_result
from unibus.errors import UnibusError, VerificationError
from unibus.model.api.damage import DamageReport
from unibus.server.http.progress import ProgressStream


async def fetch(server: RunningServer, on_progress: Callable[[], object] = lambda: None) -> DamageReport:
    async with aiohttp.ClientSession() as session, session.get(f"http://{server.host}/") as response:
        return await read_result(response, DamageReport, lambda *_: on_progress())


@pytest.mark.parametrize(
    ("error", "expected", "extra"),
    [
        (UploadConflictError("late", offset=3), UploadConflictError, {"offset": 3}),
        (RuntimeError("secret"), UnibusError, {"incident": "f00d"}),
    ],
)
async def test_error_after_progress(error: Exception, expected: type[UnibusError], extra: dict[str, object]) -> None:
    seen = asyncio.Event()

    async def work() -> DamageReport:
        await seen.wait()
        raise error

    async def handler(request: web.Request) -> web.StreamResponse:
        stream = ProgressStream(request)
        stream.update("working", 0, None)
        return await stream.finish(await stream.run(work()))

    async with serve([web.get("/", handler)], incident=lambda: "f00d") as server:
        with pytest.raises(UnibusError) as caught:
            await fetch(server, seen.set)
    assert (type(caught.value), caught.value.extra) == (expected, extra)
    assert "secret" not in caught.value.message


async def test_disconnect_cancels_the_work() -> None:
    finished, ended = asyncio.Event(), asyncio.Event()

    async def work() -> None:
        await asyncio.sleep(60)
        finished.set()

    async def handler(request: web.Request) -> web.StreamResponse:
        stream = ProgressStream(request)
        assert request.transport is not None
        request.transport.abort()
        try:
            await stream.run(work())
        finally:
            ended.set()
        return stream.response

    async with serve([web.get("/", handler)]) as server:
        assert await server.send(b"GET / HTTP/1.1\r\nHost: h\r\n\r\n") is None
        await ended.wait()
    assert not finished.is_set()


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        (b'{}\n{"stage":"copying"}\n', UnreachableError),
        (b'{"result_bytes":99}\n{"damage":[]}', UnreachableError),
        (b"<html>", VerificationError),
        (b" " * 2**22, VerificationError),
        (b'{"result_bytes":-1}\n', VerificationError),
        (b'{"result_bytes":99999999999}\n', VerificationError),
        (b'{"result_bytes":2}\n{}', VerificationError),
        (b'{"error":{"type":"urn:unibus:problem:verification-failed"}}\n', UnrecognizedError),
        (b'{"error":{"limit":NaN}}\n', UnibusError),
    ],
    ids=range(9),
)
async def test_invalid_stream(body: bytes, expected: type[UnibusError]) -> None:
    async def handler(_request: web.Request) -> web.StreamResponse:
        return web.Response(body=body)

    async with serve([web.get("/", handler)]) as server:
        with pytest.raises(UnibusError) as caught:
            await fetch(server)
    assert type(caught.value) is expected
