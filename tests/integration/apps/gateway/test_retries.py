"""A retried request stores its message once, wherever the first attempt was lost."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from typing import Any
from unittest.mock import patch

import aiohttp
import pytest
from yarl import URL

from tests.integration.bus.faults.frame_proxy import FrameAction, FrameProxy, intercept_frames
from tests.support.gateway import AppBus, serve_gateway
from tests.support.polling import eventually
from tests.support.proxies import ProxyState
from unibus import IdempotentSender, Room


@pytest.fixture(scope="module")
def token(app_bus: AppBus) -> Iterator[str]:
    yield app_bus.add_token("retries", "--write", "ops")
    app_bus.app.run_ok("gateway", "token", "revoke", "retries")


class Link:
    """A gateway whose frames meet the fate in `action`."""

    http: aiohttp.ClientSession
    proxy: FrameProxy
    action: FrameAction = "pass"

    async def post(self, data: str | bytes, **options: Any) -> int:
        async with self.http.post("/ops", data=data, **options) as response:
            return response.status

    async def retry(self, data: str | bytes, **options: Any) -> None:
        while (status := await self.post(data, **options)) != 200:
            assert status == 503


@asynccontextmanager
async def open_link(bus: AppBus, token: str, send_timeout: float = 60) -> AsyncIterator[Link]:
    link = Link()
    async with (
        intercept_frames(URL(bus.url).port or 0, bus.nats_port, lambda _: link.action) as (url, link.proxy),
        serve_gateway(bus, token, url=url, timeout=0.5, send_timeout=send_timeout) as link.http,
    ):
        await link.retry("connected")
        yield link


async def texts_since_connected(room: Room) -> list[str]:
    texts = [message.text for message in reversed(await room.history())]
    return texts[: texts.index("connected")][::-1]


async def test_failed_request_is_withdrawn(app_bus: AppBus, token: str, ops: Room) -> None:
    async with open_link(app_bus, token) as link:
        await link.proxy.set_state(ProxyState.DISCONNECTED)
        statuses = [await link.post(text) for text in ("retried", "abandoned", "retried", "retried")]
        await link.proxy.set_state(ProxyState.OPEN)
        await link.retry("retried")
    assert (set(statuses), await texts_since_connected(ops)) == ({503}, ["retried"])


@pytest.mark.parametrize("action", ["drop", "drop-ack"])
@pytest.mark.parametrize("send_timeout", [60, 1], ids=["client keeps trying", "client gives up"])
async def test_retries_of_an_unknown_outcome_are_merged(
    app_bus: AppBus, token: str, ops: Room, action: FrameAction, send_timeout: float
) -> None:
    async with open_link(app_bus, token, send_timeout) as link:
        link.action = action
        assert await link.post("alert") == 503
        await asyncio.sleep(1)
        link.action = "pass"
        await link.retry("alert")
        assert await texts_since_connected(ops) == ["alert"]
        await link.retry("alert")
    assert await texts_since_connected(ops) == ["alert", "alert"]


async def test_same_failure_after_a_recovery_is_no_retry(app_bus: AppBus, token: str, ops: Room) -> None:
    firing = {"Sequence-Id": "site", "Status": "firing"}
    async with open_link(app_bus, token) as link:
        link.action = "drop-ack"
        while not await texts_since_connected(ops):  # a request that times out before it is sent is withdrawn
            assert await link.post("down", headers=firing) == 503
        link.action = "pass"
        await link.retry("up", headers=firing | {"Status": "resolved"})
        await link.retry("down", headers=firing)
        assert await texts_since_connected(ops) == ["down", "up", "down"]
        await link.retry("up", headers=firing | {"Status": "resolved"})


async def test_retry_after_the_sender_hangs_up_reuses_its_file(app_bus: AppBus, token: str, ops: Room) -> None:
    blobs = len(await ops.blobs())
    async with open_link(app_bus, token) as link:
        link.action, frames = "drop-ack", link.proxy.frames
        request = asyncio.create_task(link.post(b"\xff\x00"))
        await eventually(lambda: link.proxy.frames != frames)
        request.cancel()
        link.action = "pass"
        await asyncio.sleep(0.6)
        await link.retry(b"\xff\x00")
    assert (await texts_since_connected(ops), len(await ops.blobs())) == (["attachment.bin"], blobs + 1)


async def test_idempotency_key_survives_a_restart(app_bus: AppBus, token: str, ops: Room) -> None:
    await ops.send("connected")
    ids = set()

    async def post(http: aiohttp.ClientSession, text: str, key: str) -> tuple[int, str | None]:
        async with http.post("/ops", data=text, headers={"Idempotency-Key": key}) as response:
            return response.status, (await response.json()).get("id")

    for _ in range(2):
        async with serve_gateway(app_bus, token) as http:
            ids |= set(await asyncio.gather(*(post(http, "once", "first") for _ in range(5))))
            assert await post(http, "another text", "first") == (422, None)
            assert (await post(http, "once", "second"))[0] == 200
    assert (len(ids), await texts_since_connected(ops)) == (1, ["once", "once"])


async def test_gateway_reads_the_room_only_for_its_first_key(app_bus: AppBus, token: str, ops: Room) -> None:
    await ops.send("connected")
    async with serve_gateway(app_bus, token) as http:
        async with http.post("/ops", data="first", headers={"Idempotency-Key": "read-1"}) as response:
            assert response.status == 200
        with patch.object(IdempotentSender, "_load") as read_room:
            for headers in ({"Idempotency-Key": "read-2"}, {}):
                async with http.post("/ops", data="later", headers=headers) as response:
                    assert response.status == 200
        read_room.assert_not_called()
    assert await texts_since_connected(ops) == ["first", "later", "later"]


async def test_idempotency_key_tells_files_apart(app_bus: AppBus, token: str, ops: Room) -> None:
    blobs, responses = len(await ops.blobs()), []
    async with serve_gateway(app_bus, token) as http:
        for data in (b"\xff\x01", b"\xff\x01", b"\xff\x02"):
            async with http.post("/ops", data=data, headers={"Idempotency-Key": "file"}) as response:
                responses.append((response.status, (await response.json()).get("attachment", {}).get("size")))
    assert (responses, len(await ops.blobs())) == ([(200, 2), (200, 2), (422, None)], blobs + 1)
