"""A node has handled a request, but the connection closes before the response, as when the node restarts."""

import asyncio
import io
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest
from yarl import URL

from tests.support.builders import identity
from tests.support.bus import run_bus
from tests.support.proxies import Proxy, StreamPair
from unibus import Client, connect


class ResponseDropper(Proxy):
    """Disconnects instead of forwarding the response to the next request that starts with `method`."""

    method: bytes | None = None

    async def relay(self, client: StreamPair, node: StreamPair) -> None:
        is_dropping = False

        async def forward_requests() -> None:
            nonlocal is_dropping
            while data := await client[0].read(2**16):
                if self.method is not None and data.startswith(self.method):
                    self.method = None
                    is_dropping = True
                node[1].write(data)
            node[1].transport.abort()

        async def forward_responses() -> None:
            while (data := await node[0].read(2**16)) and not is_dropping:
                client[1].write(data)
            client[1].transport.abort()

        await asyncio.gather(forward_requests(), forward_responses())


@pytest.fixture
async def proxied(data_dir: Path) -> AsyncIterator[tuple[Client, ResponseDropper]]:
    """Yield ada's client. The node must not take any of her requests for a replay."""
    async with run_bus(data_dir, users=["ada"]) as bus, ResponseDropper(URL(bus.url).port or 0) as proxy:
        async with connect(proxy.url, identity("ada")) as client:
            yield client, proxy
        assert proxy.method is None
        async with aiohttp.request("GET", f"{bus.url}/metrics") as response:
            metrics = await response.text()
        assert "unibus_http_auth_total" in metrics
        assert "nonce-replayed" not in metrics


async def test_a_read_is_signed_again(proxied: tuple[Client, ResponseDropper]) -> None:
    client, proxy = proxied
    proxy.method = b"GET"
    assert [user.handle for user in await client.users()] == ["ada"]


@pytest.mark.parametrize("method", [b"POST", b"PUT", b"DELETE"])
async def test_a_change_takes_effect_once(proxied: tuple[Client, ResponseDropper], method: bytes) -> None:
    client, proxy = proxied
    proxy.method = method
    room = await client.create_room("files")
    blob = await room.put_blob(io.BytesIO(bytes(10 * 2**20)), "large")
    assert len(await client.rooms()) == len(await room.blobs()) == 1
    await room.delete_blob(blob)
    assert await room.blobs() == []
