"""One secret cannot hold up the requests of another, and a sender is told to retry when the bus is full."""

import asyncio
import os
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from pathlib import Path
from unittest.mock import patch

import aiohttp
import pytest

from tests.support.bus import run_bus
from tests.support.checks import add_source
from tests.support.clients import TIMEOUT
from tests.support.gateway import AppBus, populate, serve_gateway
from tests.support.misplaced_secrets import assert_hidden
from unibus import Alert, Room, connect
from unibus.apps._sources.tokens import Token
from unibus.apps.gateway import access
from unibus.apps.gateway.formats.gotify import GotifyMessage, from_gotify
from unibus.apps.gateway.routes import publish
from unibus.errors import QuotaExceededError

JSON = "application/json"
MULTIPART = "multipart/form-data; boundary=b"
FORM = '--b\r\nContent-Disposition: form-data; name="message"\r\n\r\nnoise\r\n--b--\r\n'
Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]


@asynccontextmanager
async def start_request(
    http: aiohttp.ClientSession, target: str, length: int, content_type: str = "text/plain"
) -> AsyncIterator[Connection]:
    """Send the head of a request, and yield its connection once the gateway asks for the body."""
    async with http.options("/") as response:
        url = response.url
    reader, writer = await asyncio.open_connection(url.host, url.port)
    with closing(writer):
        head = f"POST {target} HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\n"
        head += f"Content-Type: {content_type}\r\nContent-Length: {length}\r\n\r\n"
        writer.write(head.encode())
        assert b" 100 " in await reader.readuntil(b"\r\n\r\n")
        yield reader, writer


@pytest.mark.changes_bus
async def test_slow_bodies_block_only_their_own_secret(app_bus: AppBus, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(access, "MAX_LOAD", 1)
    async with connect(app_bus.url, app_bus.ada) as ada:
        source = await add_source(app_bus, ada)
        room_path = f"/{source.name}"
        async with serve_gateway(app_bus, source.secret) as http:
            async with start_request(http, source.ping_path, 10):
                assert (await http.get(source.ping_path)).status == 429
                assert (await http.post(room_path, data="alert")).status == 200

            async with start_request(http, f"{room_path}?token={source.secret}", 10):
                assert (await http.post(room_path, data="alert")).status == 429
                source.gateway.tokens.revoke(source.name)
                replacement = source.gateway.tokens.add(Token(name=source.name, write={source.name: source.room.id}))
                headers = {"Authorization": f"Bearer {replacement}"}
                assert (await http.post(room_path, data="alert", headers=headers)).status == 200
        source.gateway.tokens.revoke(source.name)


@pytest.mark.parametrize(("chunk_size", "status"), [(1, b"408"), (access.MIN_BODY_RATE, b"200")])
async def test_only_a_trickling_body_times_out(
    app_bus: AppBus, monkeypatch: pytest.MonkeyPatch, chunk_size: int, status: bytes
) -> None:
    monkeypatch.setattr(access, "BODY_TIMEOUT", 2)
    chunk_count = 30
    async with connect(app_bus.url, app_bus.ada) as ada:
        source = await add_source(app_bus, ada)
        async with (
            serve_gateway(app_bus, source.secret) as http,
            start_request(http, source.ping_path, chunk_count * chunk_size) as (reader, writer),
        ):
            status_line = asyncio.create_task(reader.readline())
            for _ in range(chunk_count):
                writer.write(b"x" * chunk_size)
                await asyncio.wait([status_line], timeout=0.1)
            assert (await status_line).split()[1] == status
        source.gateway.tokens.revoke(source.name)


@pytest.mark.parametrize(
    ("content_type", "body"), [(JSON, '{"message": "noise"}'), (MULTIPART, FORM)], ids=["json", "form"]
)
async def test_a_burst_of_expensive_requests_lets_others_pass(
    app_bus: AppBus, monkeypatch: pytest.MonkeyPatch, content_type: str, body: str
) -> None:
    burst_size = 12
    converted = []

    def convert_slowly(message: GotifyMessage) -> Alert:
        time.sleep(0.06)
        converted.append(message)
        return from_gotify(message)

    monkeypatch.setattr(publish, "from_gotify", convert_slowly)
    async with connect(app_bus.url, app_bus.ada) as ada, AsyncExitStack() as stack:
        noisy = await add_source(app_bus, ada)
        quiet = await add_source(app_bus, ada)
        http = await stack.enter_async_context(serve_gateway(app_bus, quiet.secret))
        target = f"/message?token={noisy.secret}"
        requests = [start_request(http, target, len(body), content_type) for _ in range(burst_size)]
        connections = [await stack.enter_async_context(request) for request in requests]

        for _, writer in connections:
            writer.write(body.encode())
        for _ in range(5):  # these need as many iterations of the event loop as an alert, but no other process
            assert (await http.get("/v1/account")).status == 200
        assert len(converted) < burst_size

        for reader, _ in connections:
            assert b" 200 " in await reader.readline()
        noisy.gateway.tokens.revoke(noisy.name)
        quiet.gateway.tokens.revoke(quiet.name)


async def test_a_malformed_form_is_not_copied_to_the_log(app_bus: AppBus, recwarn: pytest.WarningsRecorder) -> None:
    async with connect(app_bus.url, app_bus.ada) as ada:
        source = await add_source(app_bus, ada)
        async with serve_gateway(app_bus, source.secret) as http:
            form = FORM.replace("form-data;", "form-data; filler@=1;")
            assert (await http.post("/message", data=form, headers={"Content-Type": MULTIPART})).status == 200
        source.gateway.tokens.revoke(source.name)
    assert not [warning for warning in recwarn if "filler" in str(warning.message)]


async def test_an_error_hides_a_misplaced_token(app_bus: AppBus) -> None:
    async with connect(app_bus.url, app_bus.ada) as ada:
        source = await add_source(app_bus, ada)
        secret = source.secret
        async with serve_gateway(app_bus, secret) as http:
            for target in (f"/{secret}", f"/{source.name}?template={secret}", f"/{source.name}/json?since={secret}"):
                response = await http.request("GET" if "since" in target else "POST", target)
                assert response.status >= 400
                assert_hidden(secret, await response.text())


async def test_a_full_quota_asks_senders_to_retry(tmp_path: Path) -> None:
    flags = "--nats-max-store=64M", "--blob-quota-per-user=1M"
    async with run_bus(tmp_path / "data", *flags, process=True) as node:
        bus = await populate(node.url, node.data_dir, tmp_path)
        async with connect(bus.url, bus.ada) as ada:
            source = await add_source(bus, ada)
            room_path = f"/{source.name}"
            file = os.urandom(600_000)
            async with source.gateway.connect() as client, serve_gateway(bus, source.secret) as http:
                room = await client.room(source.name)
                with suppress(QuotaExceededError):  # the node may poll its quotas before the last message
                    for _ in range(69):  # half of the store
                        await room.send(os.urandom(500_000))
                while (response := await http.post(room_path, data="alert")).status == 200:  # noqa: ASYNC110 - the node polls its quotas
                    await asyncio.sleep(0.1)
                assert response.status == 503
                assert "message quota exceeded" in await response.text()
                assert (await http.get(f"{source.ping_path}/fail")).status == 200  # saved, and sent later
                assert (await http.post(room_path, data=file)).status == 503

                await source.room.set_retention(max_age=None, max_bytes=1 << 20)
                async with asyncio.timeout(TIMEOUT):
                    while (response := await http.post(room_path, data=file)).status == 503:  # noqa: ASYNC110 - as above
                        await asyncio.sleep(0.1)
                assert response.status == 200
                assert len(await source.room.blobs()) == 1

                response = await http.post(room_path, data=file)  # a second copy exceeds the quota for files
                assert response.status == 413
                assert "because the server cannot store it" in (await response.json())["error"]
                assert len(await source.room.blobs()) == 1


@pytest.mark.changes_bus
async def test_the_gateway_does_not_sign_the_nodes_reason_for_refusing_a_file(app_bus: AppBus, ops: Room) -> None:
    token = app_bus.add_token("uploader", "--write", "ops")
    with patch.object(Room, "put_blob", side_effect=QuotaExceededError("visit evil.example")):
        async with serve_gateway(app_bus, token) as http:
            response = await http.put("/ops", data="log", headers={"Filename": "job.log", "Message": "Done"})
            assert response.status == 413
    (message,) = await ops.history(1)
    assert message.text == "Done\n(the attached file was dropped, because the server cannot store it: quota exceeded)"
