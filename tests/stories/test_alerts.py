"""Monitoring posts an alert to the gateway, and a phone buzzes until someone acknowledges it.

The phone is an HTTP client, and its push service runs on loopback.
"""

import asyncio
import re
import ssl
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest
from aiohttp import ClientSession

from tests.stories.helpers import create_admin, load_profile, start_gateway
from tests.support.bus import run_bus
from tests.support.cli import CliUser
from tests.support.cli_devices import succeed
from tests.support.phones import ReminderClock, serve_phones, subscribe
from tests.support.push_service import Subscriber, run_push_service
from tests.support.ui import wait_state
from unibus.apps.ui.session.account import Account


@dataclass
class Pager:
    """alice's gateway and phone. `page` is the web interface on that phone."""

    alice: CliUser
    gateway: ClientSession
    page: ClientSession
    phone: Subscriber

    async def assert_quiet(self) -> None:
        """Send an ordinary alert, and check that it is the next push. An urgent one that was due would come first."""
        await self.gateway.post("/ops", data="marker", headers={"Title": "Marker", "Sequence-ID": uuid4().hex})
        notification = await self.phone.receive()
        assert notification["title"] == "Marker"


@pytest.fixture
async def pager(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Pager]:
    async with run_bus(tmp_path / "data", process=True) as bus, run_push_service(tmp_path / "push") as service:
        monkeypatch.setattr("aiohttp.connector._SSL_CONTEXT_VERIFIED", ssl.create_default_context(cafile=service.ca))
        alice = create_admin(bus, tmp_path)
        succeed(alice, "recovery", "new", "--file", "recovery-code")
        async with (
            start_gateway(alice, "ops") as gateway,
            serve_phones(Account(load_profile(alice)), service.url) as interface,
        ):
            page = await interface.pair("phone")
            phone = await subscribe(page, service)
            yield Pager(alice, gateway, page, phone)


def is_ops_loaded(state: Any) -> bool:
    return any(room["name"] == "ops" and not room["loading_items"] for room in state["rooms"])


async def test_urgent_alert_buzzes_until_it_is_acknowledged(pager: Pager, monkeypatch: pytest.MonkeyPatch) -> None:
    # An alert's reminders count from when its room is loaded, so the clock must not jump before that.
    await wait_state(pager.page, is_ops_loaded)
    clock = ReminderClock(monkeypatch)
    alert = {"Title": "Disk full", "Priority": "urgent", "Sequence-ID": "disk"}

    await pager.gateway.post("/ops", data="2% left", headers=alert | {"Status": "firing"})
    notification = await pager.phone.receive()
    assert notification["title"] == "Disk full"
    assert "2% left" in notification["body"]
    await pager.assert_quiet()

    clock.minutes = 5
    reminder = await pager.phone.receive_message()
    assert reminder["notification"]["title"] == "Still open: Disk full"
    assert not reminder["notification"]["silent"]

    # alice presses the notification's button, Acknowledge.
    async with pager.page.post(f"/api/{reminder['button']['path']}") as response:
        assert response.ok
    await pager.assert_quiet()
    clock.minutes = 15  # the time of the second reminder
    await pager.assert_quiet()

    await pager.gateway.post("/ops", data="40% left", headers=alert | {"Status": "resolved"})
    notification = await pager.phone.receive()
    assert notification["title"] == "Resolved: Disk full"
    assert notification["silent"]


async def test_job_that_stays_silent_pages(pager: Pager) -> None:
    ping = ("send", "ops", "--resolved", "backup", "--expect", "1s")
    await asyncio.to_thread(pager.alice.run_ok, *ping)

    notification = await pager.phone.receive()
    assert notification["title"] == "backup is overdue"


async def test_ping_url_pages_when_it_is_overdue(pager: Pager) -> None:
    add_check = ("gateway", "token", "add", "backup", "--write=ops", "--kind=cron", "--expect=1s")
    printed = await asyncio.to_thread(pager.alice.run_json, *add_check)
    ping_path = re.findall(r"/v1/ping/[\w-]+", str(printed))[0]

    await pager.gateway.get(ping_path)

    notification = await pager.phone.receive()
    assert "backup" in notification["title"]
    assert "overdue" in notification["title"]
    assert notification["requireInteraction"]
