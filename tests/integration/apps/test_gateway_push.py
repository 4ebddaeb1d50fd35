"""Web Push from the gateway process to a push service on loopback."""

import asyncio
import shutil
from collections.abc import AsyncIterator
from contextlib import AbstractContextManager
from copy import copy
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from tests.support.gateway import AppBus, populate, run_gateway
from tests.support.push_service import PushService, Subscriber, run_push_service
from tests.support.ui import run_node
from unibus import Room
from unibus.apps.gateway.push.protocol import is_public

URGENT = {"priority": "5"}


@dataclass(frozen=True)
class Site:
    bus: AppBus
    service: PushService
    http: aiohttp.ClientSession

    def gateway(self) -> AbstractContextManager[str]:
        user = copy(self.bus.app)
        user.environment = user.environment | {"SSL_CERT_FILE": str(self.service.ca)}
        return run_gateway(user, "--push-service", self.service.url)

    def add(self, *flags: str) -> str:
        command = ("gateway", "push", "add", "phone", "--read", "ops", "--public-url", "https://alerts.example", *flags)
        return str(self.bus.app.run_json(*command)[0]["code"])

    async def subscribe(self, url: str) -> Subscriber:
        async with self.http.get(f"{url}/v1/push/key") as response:
            return self.service.subscribe((await response.json())["key"])

    async def submit(self, url: str, code: str, subscriber: Subscriber) -> tuple[int, Any]:
        body = {"code": code, "subscription": subscriber.to_json()}
        async with self.http.post(f"{url}/v1/push/pair", json=body) as response:
            return response.status, await response.json()

    async def pair(self, url: str, *flags: str) -> Subscriber:
        code = self.add(*flags)
        subscriber = await self.subscribe(url)
        assert (await self.submit(url, code, subscriber))[0] == 200
        assert (await subscriber.receive())["body"] == "Notifications are on."
        return subscriber


@pytest.fixture
async def site(app_bus: AppBus, tmp_path: Path) -> AsyncIterator[Site]:
    async with run_push_service(tmp_path) as service, aiohttp.ClientSession() as http:
        yield Site(app_bus, service, http)
    app_bus.app.run("gateway", "push", "revoke", "phone")


async def test_pairing_needs_a_fresh_code_and_a_safe_endpoint(site: Site) -> None:
    code, port = site.add(), site.service.url.rpartition(":")[2]
    with site.gateway() as url:
        subscriber = await site.subscribe(url)
        assert (await site.submit(url, "0000-0000-0000", subscriber))[0] == 401
        for origin in (
            *(f"https://localhost:{port}", f"http://127.0.0.1:{port}", f"https://user@127.0.0.1:{port}", "file://"),
            *(
                "https://localhost",
                "https://127.0.0.1",
                "https://[::1]",
                "https://[::ffff:127.0.0.1]",
                "https://0.0.0.0",
            ),
        ):
            hostile = replace(subscriber, endpoint=subscriber.endpoint.replace(site.service.url, origin))
            status, body = await site.submit(url, code, hostile)
            assert (status, "not allowed" in body["error"]) == (400, True), (origin, body)
        assert (await site.submit(url, code, site.service.subscribe("another key")))[0] == 503
        site.service.status = 307
        assert "307" in (await site.submit(url, code, subscriber))[1]["error"]
        site.service.status = None
        assert subscriber.inbox.empty()
        assert await site.submit(url, code.lower().replace("-", " "), subscriber) == (
            200,
            {"devices": [{"name": "phone", "rooms": ["ops"], "min_priority": 1}]},
        )
        assert (await site.submit(url, code, await site.subscribe(url)))[0] == 401


@pytest.mark.system
async def test_an_invalid_link_neither_blocks_nor_hides_an_alert(site: Site, ops: Room) -> None:
    links = ("https://xn--", "//a][@", "http://1.2.3.999/", "http://a b/", "javascript:alert(1)")
    with site.gateway() as url:
        phone = await site.pair(url)
        for link in links:
            await ops.send(link, headers=URGENT | {"click": link})
        notices = [await phone.receive() for _ in links]
    assert [(notice["body"], notice["navigate"]) for notice in notices] == [(link, f"{url}/") for link in links]


def test_public_addresses() -> None:
    private = "10.0.0.1 169.254.169.254 100.64.0.1 224.0.0.1 fe80::1 fd00::1 64:ff9b::a00:1 2002:a00:1:: ::10.0.0.1"
    assert [host for host in private.split() if is_public(host)] == []
    assert all(map(is_public, ("8.8.8.8", "2606:4700::1", "64:ff9b::808:808")))


@pytest.mark.system
async def test_bursts_are_merged_but_urgent_alerts_overtake_them(site: Site, ops: Room) -> None:
    await ops.send("before pairing")
    with site.gateway() as url:
        phone = await site.pair(url, "--min-priority", "default")
        await ops.send("too low", headers={"priority": "2"})
        await ops.send("é" * 50_000, headers={"title": "Disk", "click": "https://a.example/disk"})
        first = await phone.receive()
        futures = [ops.send_nowait(f"n{number}") for number in range(500)]
        futures += [ops.send_nowait("high", headers={"priority": "4"})]
        futures += [ops.send_nowait(f"urgent {number}", headers=URGENT) for number in range(3)]
        await asyncio.gather(*futures)
        *urgent, digest = [await phone.receive() for _ in range(4)]
    assert (first["title"], first["body"][-2:], first["navigate"]) == ("ops: Disk", "é…", "https://a.example/disk")
    assert [notice["body"] for notice in urgent] == ["urgent 0", "urgent 1", "urgent 2"]
    lines = digest["body"].splitlines()
    assert (digest["title"], lines[0], lines[-1]) == ("ops: 501 messages", "ada: high", "and 493 more")
    assert site.service.sizes == {2048}


@pytest.mark.system
async def test_delivery_resumes_after_an_outage_and_a_restart(site: Site, ops: Room) -> None:
    with site.gateway() as url:
        phone = await site.pair(url)
        await ops.send("delivered", headers=URGENT)
        assert (await phone.receive())["body"] == "delivered"
        site.service.status = 503
        await ops.send("refused", headers=URGENT)
        await ops.send("refused too")
        await site.service.refused.wait()
    site.service.status = None
    await ops.send("while stopped", headers=URGENT)
    with site.gateway():
        assert {(await phone.receive())["body"] for _ in range(3)} == {"refused", "refused too", "while stopped"}
        site.bus.app.run_ok("gateway", "push", "revoke", "phone")
        await ops.send("revoked", headers=URGENT)
        await asyncio.sleep(1)
    assert phone.inbox.empty()
    assert site.bus.app.run_json("gateway", "push", "list") == []


@pytest.mark.system
async def test_phones_and_subscribers_get_alerts_after_a_disk_snapshot(tmp_path: Path) -> None:
    data_dir = tmp_path / "data"
    async with run_node(data_dir) as node, run_push_service(tmp_path) as service, aiohttp.ClientSession() as http:
        site = Site(await populate(node.bus.url, data_dir, tmp_path), service, http)
        token = site.bus.add_token("reader", "--read", "ops", "--read", "private")
        await node.kill()
        shutil.copytree(data_dir, tmp_path / "snapshot")
        await node.start()
        with site.gateway() as url:
            phone = await site.pair(url)
            async with site.bus.room() as ops, http.get(f"{url}/ops,private/raw?token={token}") as stream:
                assert await stream.content.readline() == b"\n"
                for text in ("lost", "restored"):
                    await ops.send(text)
                    assert await stream.content.readline() == f"{text}\n".encode()
                    assert (await phone.receive())["body"] == text
                    if text == "lost":
                        await node.kill()
                        shutil.rmtree(data_dir)
                        shutil.copytree(tmp_path / "snapshot", data_dir)
                        await node.start()
