"""ETags, conditional requests and gzip."""

import asyncio
import gzip
import json
import time
from collections.abc import AsyncIterator
from itertools import count
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from aiohttp import web

from tests.integration.server.http.raw_server import raw_request, serve
from tests.support.builders import identity
from tests.support.clients import BusEndpoint
from tests.support.node_options import node_options
from unibus.client.client import Client
from unibus.crypto import httpsig
from unibus.crypto.encoding import b64u
from unibus.model.api.schemas import RecordsPage
from unibus.server.daemon.node import Node, open_node
from unibus.server.http.caching import accepts_gzip, conditional, etag_matches

LARGE, SMALL = b'{"text": "' + b"hello " * 1000 + b'"}', b'{"text": "hello"}'
_nonces = count(int(time.time() * 1000))


@pytest.mark.parametrize(
    ("header", "expected"),
    [
        ("gzip", True),
        ("GZIP", True),
        ("br, gzip;q=0.5", True),
        ("*", True),
        ("gzip;q=1.000", True),
        ("", False),
        ("identity", False),
        ("gzip;q=0", False),
        ("gzip; q=0.000", False),
        ("x-gzipped, br", False),
        ("br;q=1", False),
    ],
)
def test_accepts_gzip(header: str, expected: bool) -> None:
    assert accepts_gzip(header) is expected


@pytest.mark.parametrize(
    ("header", "matches"),
    [
        ('"abc"', True),
        ('W/"abc"', True),
        ('"abc-gzip"', True),
        ('"x", "abc"', True),
        ("*", True),
        ("", False),
        ("abc", False),
        ('"ab"', False),
        ('"abcd"', False),
    ],
)
def test_etag_matches(header: str, matches: bool) -> None:
    assert etag_matches(header, '"abc"', '"abc-gzip"') is matches


async def fetch(body: bytes, **headers: str) -> tuple[int, dict[str, str], bytes]:
    """Serve `body` and return the status, headers and body of a GET."""

    async def handler(_request: web.Request) -> web.Response:
        return web.Response(body=body, content_type="application/json")

    async with serve([web.get("/", conditional(handler))]) as server:
        reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
        writer.write(raw_request("GET", "/", [("Host", "h"), ("Connection", "close"), *headers.items()]))
        head, _, rest = (await reader.read()).partition(b"\r\n\r\n")
        writer.close()
    first, *lines = head.decode().split("\r\n")
    headers_sent = {name.lower(): value for name, _, value in (line.partition(": ") for line in lines)}
    return int(first.split()[1]), headers_sent, rest


async def test_large_response_is_compressed() -> None:
    plain, compressed = await fetch(LARGE), await fetch(LARGE, **{"Accept-Encoding": "gzip"})
    assert plain[2] == LARGE
    assert "content-encoding" not in plain[1]
    assert compressed[1]["content-encoding"] == "gzip"
    assert gzip.decompress(compressed[2]) == LARGE
    assert len(compressed[2]) < len(LARGE) / 10
    assert plain[1]["etag"] != compressed[1]["etag"]
    assert plain[1]["vary"] == compressed[1]["vary"] == "Accept-Encoding"


async def test_small_response_is_not_compressed() -> None:
    assert (await fetch(SMALL, **{"Accept-Encoding": "gzip"}))[2] == SMALL


@pytest.mark.parametrize("coding", ["identity", "gzip"])
async def test_matching_etag_returns_304(coding: str) -> None:
    accept_header = {"Accept-Encoding": coding}
    tag = (await fetch(LARGE, **accept_header))[1]["etag"]
    status, headers, body = await fetch(LARGE, **accept_header, **{"If-None-Match": tag})
    assert (status, headers["etag"], body) == (304, tag, b"")
    assert (await fetch(SMALL, **accept_header, **{"If-None-Match": tag}))[0] == 200


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[Node]:
    async with open_node(node_options(tmp_path / "data")) as node:
        yield node


async def signed_get(
    node: Node, path: str, tag: str = "", by: str = "ada", bus: str | None = None
) -> tuple[int, str, Any]:
    """Status, tag and JSON of a signed read."""
    url = f"http://127.0.0.1:{node.http_port}{path}"
    nonce = b64u(next(_nonces).to_bytes(16))
    bus_id = bus or node.state.cache.directory.bus
    assert bus_id is not None
    headers = httpsig.sign(identity(by).signing, "GET", url, b"", bus=bus_id, created=int(time.time()), nonce=nonce)
    if tag:
        headers["If-None-Match"] = tag
    async with aiohttp.ClientSession() as session, session.get(url, headers=headers) as response:
        body = await response.read()
        return response.status, response.headers.get("ETag", ""), json.loads(body) if body else None


async def create_bus(node: Node, tmp_path: Path) -> BusEndpoint:
    endpoint = BusEndpoint(f"http://127.0.0.1:{node.http_port}", tmp_path / "data")
    await endpoint.bootstrap("bob")
    return endpoint


async def test_etag_changes_with_content(node: Node, tmp_path: Path) -> None:
    endpoint = await create_bus(node, tmp_path)
    async with endpoint.connect_as("ada") as ada:
        room = (await ada.create_room("plans")).id

        async def rename(client: Client) -> None:
            await (await client.room(room)).rename("other plans")

        async def add_user(client: Client) -> None:
            await client.add_user("carol", identity("carol").card())

        async def create_room(client: Client) -> None:
            await client.create_room("more")

        for path, change in [
            ("/v1/directory/records", add_user),
            (f"/v1/rooms/{room}/records", rename),
            ("/v1/rooms", create_room),
        ]:
            status, tag, before = await signed_get(node, path)
            assert status == 200
            assert await signed_get(node, path, tag) == (304, tag, None)
            await change(ada)
            status, new_tag, after = await signed_get(node, path, tag)
            assert (status, new_tag != tag, after != before) == (200, True, True)


async def test_records_match_their_model(node: Node, tmp_path: Path) -> None:
    endpoint = await create_bus(node, tmp_path)
    async with endpoint.connect_as("ada") as ada:
        await ada.add_user("carol", identity("carol").card())
    for path, record_count in (("", 3), ("?after=2", 1), ("?after=3", 0)):
        status, _, page = await signed_get(node, f"/v1/directory/records{path}")
        assert status == 200
        assert RecordsPage.model_validate(page).model_dump() == page
        assert (len(page["records"]), page["head"]["sequence"]) == (record_count, 3)


async def test_etag_does_not_bypass_authorization(node: Node, tmp_path: Path) -> None:
    endpoint = await create_bus(node, tmp_path)
    async with endpoint.connect_as("ada") as ada:
        room = (await ada.create_room("plans")).id
    for path in ("/v1/directory/records", f"/v1/rooms/{room}/records"):
        tag = (await signed_get(node, path))[1]
        assert (await signed_get(node, path, tag, by="mallory"))[0] == 403
        assert (await signed_get(node, path, tag, bus=b64u(bytes(32))))[0] == 403
        async with (
            aiohttp.ClientSession() as session,
            session.get(f"{endpoint.url}{path}", headers={"If-None-Match": tag}) as response,
        ):
            assert response.status == 401
    assert (await signed_get(node, f"/v1/rooms/{room}/records", "*", by="bob"))[0] == 404
