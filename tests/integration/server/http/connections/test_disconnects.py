"""Aborted and rejected blob transfers are not logged as server failures."""

import asyncio
import os
import re
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.integration.server.http.raw_server import raw_request, read_response
from tests.support.builders import identity
from tests.support.bus import run_bus
from tests.support.daemon import Daemon
from unibus.crypto import httpsig
from unibus.crypto.encoding import b64u

SIZE = 16 * 2**20
Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]


@dataclass
class BlobHarness:
    """A daemon with a blob of `SIZE` bytes at the path `target`."""

    daemon: Daemon
    bus: str
    target: str

    async def start_request(
        self, method: str, target: str, body: bytes = b"", sent_bytes: int | None = None
    ) -> Connection:
        """Send a request as ada, with only the first `sent_bytes` of its body."""
        host = f"127.0.0.1:{self.daemon.http_port}"
        key, now, nonce = identity("ada").signing, int(time.time()), b64u(os.urandom(16))
        signed = httpsig.sign(key, method, f"http://{host}{target}", body, bus=self.bus, created=now, nonce=nonce)
        length = [("Content-Length", str(len(body)))] if body else []
        reader, writer = await asyncio.open_connection("127.0.0.1", self.daemon.http_port)
        writer.write(raw_request(method, target, [("Host", host), *signed.items(), *length], body[:sent_bytes]))
        await writer.drain()
        return reader, writer

    async def begin_upload(self, size: int) -> str:
        """Start an upload and return its path."""
        upload = f"{self.target[:-43]}{b64u(bytes(32))}/upload"
        reader, writer = await self.start_request("PUT", upload, b'{"size": %d}' % size)
        response = await read_response(reader)
        writer.close()
        assert response is not None
        assert response.status == 200
        return upload

    async def statuses(self, route: str) -> set[str]:
        """Return the statuses that `/metrics` has counted for `route`."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self.daemon.http_port)
        writer.write(raw_request("GET", "/metrics", [("Host", "h"), ("Connection", "close")]))
        text = (await reader.read()).decode()
        writer.close()
        pattern = rf'^unibus_http_requests_total\{{route="{re.escape(route)}",status="(\d+)"\}}'
        return set(re.findall(pattern, text, re.MULTILINE))


@pytest.fixture
async def harness(tmp_path: Path) -> AsyncIterator[BlobHarness]:
    data_dir, source = tmp_path / "data", tmp_path / "source"
    source.write_bytes(bytes(SIZE))
    async with run_bus(data_dir, users=["ada"], process=True) as endpoint:
        async with endpoint.connect_as("ada") as ada:
            room = await ada.create_room("ops")
            blob = await room.put_blob(source, "source")
            yield BlobHarness(endpoint.daemon, ada.id, f"/v1/rooms/{room.id}/blobs/{blob.id}")
        await endpoint.stop()


async def test_aborted_download_counts_as_499(harness: BlobHarness) -> None:
    reader, writer = await harness.start_request("GET", harness.target)
    await reader.readexactly(1000)
    writer.transport.abort()
    async with asyncio.timeout(20):
        while not (statuses := await harness.statuses("/v1/rooms/{room}/blobs/{blob}")):  # noqa: ASYNC110 - no event to wait for
            await asyncio.sleep(0.05)
    assert statuses == {"499"}
    assert [entry for entry in harness.daemon.log if entry["level"] != "info"] == []


async def test_aborted_upload_counts_as_400(harness: BlobHarness) -> None:
    upload = await harness.begin_upload(2**22)
    _, writer = await harness.start_request(
        "PATCH", f"{upload}?offset=0&prefix_digest={b64u(bytes(32))}", bytes(2**21), 2**20
    )
    writer.transport.abort()
    async with asyncio.timeout(20):
        while not (statuses := await harness.statuses("/v1/rooms/{room}/blobs/{blob}/upload") - {"200", "201"}):  # noqa: ASYNC110 - no event to wait for
            await asyncio.sleep(0.05)
    assert statuses == {"400"}
    assert [entry for entry in harness.daemon.log if entry["level"] != "info"] == []


async def test_connection_survives_an_oversized_part(harness: BlobHarness) -> None:
    upload = await harness.begin_upload(1000)
    part = bytes(2**20)
    reader, writer = await harness.start_request("PATCH", f"{upload}?offset=0", part, 2**19)
    rejected = await read_response(reader)
    assert rejected is not None
    assert rejected.problem == "too-large"
    await asyncio.sleep(0.2)  # the response can arrive before the body is complete
    writer.write(part[2**19 :] + raw_request("GET", "/livez", [("Host", "h")]))
    after = await read_response(reader)
    writer.close()
    assert after is not None
    assert after.status == 200
    assert [entry for entry in harness.daemon.log if entry["level"] != "info"] == []
