"""The whole Web Push path: curl's alert, the gateway, a push service on loopback, and a notification in Firefox."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import aiohttp
import pytest

from tests.support.firefox import Firefox, launch_firefox
from tests.support.gateway import AppBus, run_bus, run_gateway
from tests.support.push_service import run_push_service

PREFERENCES = {
    "dom.push.connection.enabled": True,
    "dom.push.testing.allowInsecureServerURL": True,
    "permissions.default.desktop-notification": 1,
    "alerts.useSystemBackend": False,
}


@pytest.fixture
def bus(tmp_path: Path) -> Iterator[AppBus]:
    with run_bus(tmp_path) as bus:
        yield bus


async def wait_for_notification(firefox: Firefox, body: str) -> str:
    shown = "(await (await navigator.serviceWorker.ready).getNotifications())"
    return str(await firefox.wait_for(f"{shown}.find((notification) => notification.body === {body!r})?.title"))


async def wait_for_state(bus: AppBus, state: str) -> None:
    while bus.app.run_json("gateway", "push", "list")[0]["state"] != state:  # noqa: ASYNC110
        await asyncio.sleep(0.2)


@pytest.mark.timeout(240)
async def test_alert_reaches_firefox(bus: AppBus, tmp_path: Path) -> None:
    token = bus.add_token("cron", "--write", "ops")
    async with (
        run_push_service(tmp_path / "pki") as service,
        launch_firefox(tmp_path / "pki", PREFERENCES | {"dom.push.serverURL": service.socket_url}) as firefox,
        aiohttp.ClientSession(headers={"Authorization": f"Bearer {token}"}, raise_for_status=True) as http,
    ):
        bus.app.environment["SSL_CERT_FILE"] = str(service.ca)

        async def pair() -> None:
            (device,) = bus.app.run("--json", "gateway", "push", "add", "phone", "--read", "ops").json
            await firefox.call("Navigate", url=device["url"])
            await firefox.click("#pair button")

        async def alert(text: str) -> None:
            (await http.post(f"{url}/ops?title=Größe&priority=5", data=text)).close()

        with run_gateway(bus.app):  # to this gateway, the endpoint that the browser submits is a private address
            await pair()
            assert "is not allowed" in await firefox.wait_for("document.getElementById('error').textContent")
        assert service.sizes == set()

        with run_gateway(bus.app, "--push-service", service.url) as url:
            await pair()
            assert await firefox.wait_for("document.getElementById('devices').textContent") == "phone: ops"
            await alert("disk full")
            assert await wait_for_notification(firefox, "disk full") == "ops: Größe"

            service.status = 503
            await alert("during the outage")
            await wait_for_state(bus, "failing")
            service.status = None
            await wait_for_notification(firefox, "during the outage")
            await wait_for_state(bus, "active")

            await firefox.click("#stop")
            await firefox.wait_for("document.getElementById('pair').checkVisibility()")
            service.status = 410
            await alert("after it expired")
            await wait_for_state(bus, "expired")
            service.status = None
            await pair()
            await wait_for_notification(firefox, "after it expired")
